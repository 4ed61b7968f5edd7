package vhost

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"iwx/lib/sys/lists"
)

// forwardedFile is the name of the file of Forwarded. It has no dot, so that no domain can clash with it.
const forwardedFile = "clients"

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

// stock returns the file of the package's virtual host at port 443, "" if there is none or it serves a site.
func (s *Server) stock() string {
	path := s.belowRoot(s.family.Stock)
	text, err := os.ReadFile(path)
	if s.family.Stock == "" || err != nil || regexp.MustCompile(`(?im)^\s*(ServerName|DocumentRoot)\s`).Match(text) {
		return ""
	}
	return path
}
