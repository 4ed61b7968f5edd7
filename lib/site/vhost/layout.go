package vhost

import (
	"cmp"
	"context"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/site/webconf"
)

// layout has the virtual hosts of a server, with the addresses at which each listens.
type layout struct {
	hosts   []*webconf.VirtualHost
	lists   map[netip.AddrPort][]*webconf.VirtualHost // by address
	sources []string                                  // the files and directories that were read
}

// readLayout returns the layout of the server. It has its sources even if there is an error.
func (s *Server) readLayout(ctx context.Context) (*layout, error) {
	// Apache lists its virtual hosts itself, and it would take long to read those of the sites.
	skip := func(file string) bool { return s.Syntax != "nginx" && s.isSiteFile(file) }
	source := webconf.Source{Syntax: s.Syntax, File: s.belowRoot(s.config), Base: s.belowRoot(s.family.Base), Ours: skip}
	hosts, sources, err := webconf.VirtualHosts(source)
	l := &layout{lists: map[netip.AddrPort][]*webconf.VirtualHost{}, sources: slices.DeleteFunc(sources, s.isSiteFile)}
	if s.Syntax == "nginx" {
		l.addNginx(hosts)
		return l, err
	}

	// Apache has the last word, so a file that only Apache understands is no error.
	dump, err := s.queryConfig(ctx, "", "-t", "-D", "DUMP_VHOSTS")
	if err != nil {
		return l, err
	}
	l.addApache(dump)
	return l, nil
}

// isSiteFile reports whether a file has the virtual host of a site.
func (s *Server) isSiteFile(file string) bool {
	return domainOf(filepath.Base(file)) != "" && filepath.Dir(file) == s.belowRoot(s.sites)
}

// addNginx adds the server blocks of nginx.
func (l *layout) addNginx(hosts []*webconf.VirtualHost) {
	l.hosts = hosts
	for _, h := range hosts {
		for _, at := range h.Listens {
			l.lists[at] = append(l.lists[at], h)
		}
	}
}

// addApache adds the virtual hosts in the list that httpd -S prints.
func (l *layout) addApache(dump string) {
	hosts := map[string]*webconf.VirtualHost{}
	var at netip.AddrPort
	for line := range strings.Lines(dump) {
		// A line without indentation begins an address, "*:443". It has its only virtual host, or indented
		// lines follow: "port 443 namevhost NAME (FILE:LINE)".
		fields := strings.Fields(line)
		var described []string
		switch {
		case len(fields) >= 5 && fields[0] == "port" && fields[2] == "namevhost":
			described = fields[3:]
		case len(fields) >= 3 && !strings.HasPrefix(line, " ") && strings.Contains(fields[0], ":"):
			at, described = webconf.ParseListen(fields[0]), fields[1:]
		}
		if len(described) == 0 || !strings.HasPrefix(described[1], "(") {
			continue
		}
		key := strings.Join(described, " ")
		h := hosts[key]
		if h == nil {
			place := strings.TrimSuffix(strings.Join(described[1:], " ")[1:], ")")
			h = &webconf.VirtualHost{Name: described[0], Place: place, File: place[:max(0, strings.LastIndex(place, ":"))]}
			hosts[key], l.hosts = h, append(l.hosts, h)
		}
		h.Listens = append(h.Listens, at)
		l.lists[at] = append(l.lists[at], h)
	}
}

// serving returns the virtual hosts that get the connections to a port of addr. If any names the address,
// those for all addresses get none.
func (l *layout) serving(addr netip.Addr, port uint16) []*webconf.VirtualHost {
	at := netip.AddrPortFrom(addr, port)
	const anyPort = 0
	candidates := []netip.AddrPort{at, netip.AddrPortFrom(addr, anyPort), webconf.WildcardAddr(at),
		netip.AddrPortFrom(netip.IPv4Unspecified(), port), netip.AddrPortFrom(netip.IPv4Unspecified(), anyPort)}
	for _, candidate := range candidates { // Apache's * is for IPv6 too.
		if len(l.lists[candidate]) > 0 {
			return l.lists[candidate]
		}
	}
	return nil
}

// blockName names a virtual host for messages.
func blockName(h *webconf.VirtualHost) string {
	return cmp.Or(h.Name, "server") + " (" + h.Place + ")"
}
