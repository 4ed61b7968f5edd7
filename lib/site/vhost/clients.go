package vhost

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/site/webconf"
	"iwx/lib/sys/fault"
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
// accepts the PROXY protocol from the balancers alone. CheckTLSHostsAt checks that all virtual hosts are there. If
// addr is not valid, the change removes the file.
//
// In Apache, one virtual host sets the protocol for the whole port. It comes last, so that it never answers.
// Its exceptions are all addresses but the balancers': Apache serves those as ordinary clients
// (mod_remoteip).
func (s *Server) Proxied(addr netip.AddrPort, balancers []netip.Prefix) Change {
	switch {
	case !addr.IsValid():
		return Change{Domain: proxiedFile}
	case s.Syntax == "nginx":
		_, http2 := s.http2()
		return Change{Domain: proxiedFile, Text: clientsNotice + fmt.Sprintf("listen %s ssl%s proxy_protocol;\n", addr, http2) +
			eachNetwork(realIPFrom, balancers) + "real_ip_header proxy_protocol;\n"}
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

// CheckTLSHostsAt fails unless each virtual host at port 443 is also at port, so that clients find the same sites at
// both. Those of iwx are. servesTLS is false if there is no virtual host at port 443. The unused one that
// comes with the package is ignored.
func (s *Server) CheckTLSHostsAt(ctx context.Context, port uint16) (servesTLS bool, err error) {
	args, parse, hint := []string{"-t", "-D", "DUMP_VHOSTS"}, apachePorts, fmt.Sprintf("write <VirtualHost *:443 *:%d> there", port)
	if s.Syntax == "nginx" {
		args, parse, hint = []string{"-T", "-q"}, webconf.NginxPorts, "add this to that server block: include conf.d/iwx-*.listen;"
	}
	out, err := s.queryConfig(ctx, "", args...)
	if err != nil {
		return false, err
	}
	secure, lacking, err := parse(out, port)
	if stock := s.stock(); stock != "" {
		found := len(lacking)
		lacking = slices.DeleteFunc(lacking, func(host string) bool { return strings.Contains(host, "("+stock+":") })
		secure -= found - len(lacking)
	}
	if err == nil && len(lacking) > 0 {
		err = fault.Hint(fault.New(fault.Failed, "%s: %s listens on port 443 but not on port %d", s.Name, lacking[0], port), "%s", hint)
	}
	return secure > 0, err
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

// apachePorts parses the list of virtual hosts that httpd -S prints. It returns the number of those at port
// 443, and those of them that are not also at port.
func apachePorts(list string, port uint16) (secure int, lacking []string, err error) {
	hosts := map[string][]string{} // by port: "name (file:line)"
	current := ""
	for line := range strings.Lines(list) {
		// A line without indentation begins an address, "*:443". It has its only virtual host, or indented
		// lines follow: "port 443 namevhost NAME (FILE:LINE)".
		fields := strings.Fields(line)
		switch {
		case len(fields) >= 3 && fields[0] == "port" && fields[2] == "namevhost":
			hosts[current] = append(hosts[current], strings.Join(fields[3:], " "))
		case len(fields) >= 3 && !strings.HasPrefix(line, " ") && strings.Contains(fields[0], ":"):
			current = fields[0][strings.LastIndex(fields[0], ":")+1:]
			if strings.HasPrefix(fields[2], "(") { // the only one there
				hosts[current] = append(hosts[current], strings.Join(fields[1:], " "))
			}
		}
	}
	lacking = lists.Filter(hosts["443"], func(host string) bool { return !slices.Contains(hosts[fmt.Sprint(port)], host) })
	return len(hosts["443"]), lacking, nil
}

// RecordCovered records that CheckTLSHostsAt has succeeded for the current virtual hosts. The file of Proxied gets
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
