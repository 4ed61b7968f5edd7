package vhost

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// The files of Forwarded and Passthrough have names without a dot, so that no domain can clash with them.
const forwardedFile, passthroughFile = "clients", "passthrough"

// clientsNotice is the first line of the files that belong to no site.
const clientsNotice = "# Made by iwx-queued(8), see iwx-lb(8): changes are overwritten.\n"

// Forwarded returns the change with which the server reads a client's address from X-Forwarded-For if the
// request comes from a balancer. It uses only the address that the balancer has appended, not what the
// client wrote. Without balancers, the change removes the file.
func (s *Server) Forwarded(balancers []netip.Prefix) Change {
	switch {
	case len(balancers) == 0:
		return Change{Domain: forwardedFile}
	case s.Syntax == "nginx":
		return Change{Domain: forwardedFile, Text: clientsNotice + eachNetwork(realIPFrom, balancers) + "real_ip_header X-Forwarded-For;\n"}
	}
	return Change{Domain: forwardedFile, Text: clientsNotice + s.remoteIP() +
		"RemoteIPHeader X-Forwarded-For\nRemoteIPInternalProxy " + strings.Join(Addresses(balancers), " ") + "\n"}
}

// Passthrough returns the change with which TLS virtual hosts ignore X-Forwarded-For. A balancer that does not decrypt
// cannot add to that header, so all of it is the visitor's. No request has a header named ":", or a broadcast source.
func (s *Server) Passthrough(on bool) Change {
	c := Change{Domain: passthroughFile}
	if on {
		c.Text = clientsNotice + map[string]string{"apache": "RemoteIPHeader :\n", "nginx": "set_real_ip_from 255.255.255.255;\n"}[s.Syntax]
	}
	return c
}

// realIPFrom is the line for a balancer in ngx_http_realip_module.
const realIPFrom = "set_real_ip_from %s;\n"

// eachNetwork repeats a format for each of the networks.
func eachNetwork(format string, list []netip.Prefix) string {
	return lists.Join(Addresses(list), "", func(network string) string { return fmt.Sprintf(format, network) })
}

// remoteIP returns directives that load mod_remoteip, unless a2enmod(8) has enabled it.
func (s *Server) remoteIP() string {
	return "<IfModule !remoteip_module>\n\tLoadModule remoteip_module " + filepath.Join(s.family.Modules, "mod_remoteip.so") + "\n</IfModule>\n"
}

// Addresses returns addresses and networks in the form that other programs read: a single address has no
// mask.
func Addresses(list []netip.Prefix) []string {
	text := make([]string, len(list))
	for i, p := range list {
		text[i] = p.String()
		if p.IsSingleIP() {
			text[i] = p.Addr().String()
		}
	}
	return text
}

// proxiedFile is the name of the file of Proxied.
const proxiedFile = "proxied"

// Proxied returns the change with which the server also serves its sites of port 443 at addr, where it
// accepts the PROXY protocol from the balancers alone. PlanProxied checks that all virtual hosts are there. If
// addr is not valid, the change removes the file.
//
// In Apache, one virtual host sets the protocol for the whole port. It comes last, so that it never answers.
// Its exceptions are all addresses but the balancers': Apache serves those as ordinary clients
// (mod_remoteip).
func (s *Server) Proxied(addr netip.AddrPort, balancers []netip.Prefix) Change {
	return s.proxied(addr, balancers, likeness{http2: addr.IsValid() && s.sitesNeedHTTP2Flag()})
}

// sitesNeedHTTP2Flag reports whether iwx's sites get HTTP/2 by a flag of nginx's listen directive.
func (s *Server) sitesNeedHTTP2Flag() bool {
	if s.Syntax != "nginx" {
		return false
	}
	_, flag := s.http2()
	return flag != ""
}

// proxied is Proxied with what the server blocks of nginx need in addition.
func (s *Server) proxied(addr netip.AddrPort, balancers []netip.Prefix, like likeness) Change {
	switch {
	case !addr.IsValid():
		return Change{Domain: proxiedFile}
	case s.Syntax == "nginx":
		http2 := ""
		if like.http2 {
			http2 = " http2"
		}
		text := fmt.Sprintf("listen %s ssl%s proxy_protocol;\n", addr, http2) + eachNetwork(realIPFrom, balancers) + "real_ip_header proxy_protocol;\n"
		if like.hidePort {
			text += "port_in_redirect off;\n"
		}
		return Change{Domain: proxiedFile, Text: clientsNotice + text}
	}
	return Change{Domain: proxiedFile, Text: clientsNotice + s.remoteIP() + fmt.Sprintf(`Listen %s
<VirtualHost *:%d>
	ServerName proxied.iwx.invalid
	RemoteIPProxyProtocol On
	RemoteIPProxyProtocolExceptions %s
	<Location "/">
		Require all denied
	</Location>
</VirtualHost>
`, addr, addr.Port(), strings.Join(Addresses(allBut(balancers)), " "))}
}

// Unproxied returns the change for a server that has nothing at port 443. It does not listen for the PROXY
// protocol.
func (s *Server) Unproxied() Change {
	return Change{Domain: proxiedFile, Text: clientsNotice + "# Nothing is at port 443.\n"}
}

// HasProxied reports whether the server has the file of any Proxied.
func (s *Server) HasProxied() bool {
	return s.Difference(proxiedFile, "") != "" && s.Difference(proxiedFile, s.Unproxied().Text) != ""
}

// allBut returns networks with all addresses except those of the list.
func allBut(list []netip.Prefix) (rest []netip.Prefix) {
	for _, half := range []string{"0.0.0.0/1", "128.0.0.0/1", "::/1", "8000::/1"} {
		rest = append(rest, host.Subtract(netip.MustParsePrefix(half), list)...)
	}
	return rest
}

// stock returns the file of the package's virtual host at port 443, "" if there is none or it serves a site.
func (s *Server) stock() string {
	path := s.belowRoot(s.family.Stock)
	text, err := os.ReadFile(path)
	if s.family.Stock == "" || err != nil || regexp.MustCompile(`(?im)^\s*(ServerName|DocumentRoot)\s`).Match(text) {
		return ""
	}
	return path
}

// RecordCovered records that PlanProxied has succeeded for the current virtual hosts. The file of Proxied gets
// the time of the newest one.
func (s *Server) RecordCovered() error {
	newest, err := s.lastChange()
	if err != nil {
		return err
	}
	return os.Chtimes(s.File(proxiedFile), newest, newest)
}

// ChangedSinceCovered reports whether a virtual host has changed since RecordCovered.
func (s *Server) ChangedSinceCovered() bool {
	info, err := os.Stat(s.File(proxiedFile))
	if err != nil {
		return true
	}
	newest, err := s.lastChange()
	return err != nil || !newest.Equal(info.ModTime())
}

// lastChange returns when a virtual host was last written, added or removed: the newest modification time of
// their files and directories. It ignores the file of Proxied, in which RecordCovered stores this time.
func (s *Server) lastChange() (last time.Time, err error) {
	for _, dir := range []string{s.belowRoot(s.sites), filepath.Join(filepath.Dir(s.belowRoot(s.config)), "sites-enabled")} {
		names, err := filepath.Glob(filepath.Join(dir, "*"))
		if err != nil {
			return last, err
		}
		for _, name := range append(names, dir) {
			info, err := os.Stat(name)
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			if err != nil {
				return last, err
			}
			if name != s.File(proxiedFile) && (last.IsZero() || wait.FileOlder(last, info.ModTime())) {
				last = info.ModTime()
			}
		}
	}
	return last, nil
}
