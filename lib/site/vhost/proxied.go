package vhost

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/site/webconf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// likeness says what nginx needs at the port for the PROXY protocol to behave as it does at port 443.
type likeness struct {
	hidePort bool // redirects, such as that from /dir to /dir/, must not name the port
	http2    bool // port 443 has HTTP/2 by a flag of listen
}

// PlanProxied returns the change with which the server serves its virtual hosts of port 443 at addr too, or Unproxied if
// it has none. It fails if one of them would be missing at addr, since its visitors would get another site.
func (s *Server) PlanProxied(ctx context.Context, addr netip.AddrPort, balancers []netip.Prefix) (Change, error) {
	l, err := s.readLayout(ctx, addr)
	if err != nil {
		return Change{}, err
	}
	for _, h := range s.missingAt(l, addr) {
		if stopsProxied(h, addr.Port()) {
			err := fault.New(fault.Failed, "%s: %s listens on port 443 but not on port %d", s.Name, blockName(h), addr.Port())
			return Change{}, fault.Hint(err, "%s", s.addPortHint(addr.Port()))
		}
	}
	stock := s.stock()
	servesTLS := slices.ContainsFunc(l.hosts, func(h *webconf.VirtualHost) bool {
		return listensOn(h, 443) && !isIn(h, stock) || hasPort(h, 443) && hasPort(h, addr.Port())
	})
	if !servesTLS {
		return s.Unproxied(), nil
	}
	return s.proxied(addr, balancers, s.likenessOf(l)), nil
}

// HasPlanned reports whether the server has a change that PlanProxied can return for these arguments.
func (s *Server) HasPlanned(addr netip.AddrPort, balancers []netip.Prefix) bool {
	if s.Difference(proxiedFile, s.Unproxied().Text) == "" {
		return true
	}
	variants := []likeness{{}, {hidePort: true}, {http2: true}, {hidePort: true, http2: true}}
	return slices.ContainsFunc(variants, func(like likeness) bool {
		return s.Difference(proxiedFile, s.proxied(addr, balancers, like).Text) == ""
	})
}

// missingAt returns the virtual hosts that visitors reach at port 443 but not at addr. It ignores the unused one that
// comes with the package.
func (s *Server) missingAt(l *layout, addr netip.AddrPort) []*webconf.VirtualHost {
	there, stock := lists.Set(l.serving(addr.Addr(), addr.Port())), s.stock()
	return lists.Filter(l.serving(addr.Addr(), 443), func(h *webconf.VirtualHost) bool { return !there[h] && !isIn(h, stock) })
}

// isIn reports whether a virtual host is in a file, which may be "".
func isIn(h *webconf.VirtualHost, file string) bool {
	return file != "" && strings.HasPrefix(h.Place, file+":")
}

// stopsProxied reports whether a missing virtual host keeps the server from using the port. One that gets port 443
// from an included file, or that has the port at another address, is only a fault for Review: earlier versions used
// the port despite it, and giving it up would hide the addresses of all other visitors.
func stopsProxied(h *webconf.VirtualHost, port uint16) bool {
	hasOwn443 := slices.ContainsFunc(h.Listens, func(listen webconf.Listen) bool { return listen.At.Port() == 443 && listen.File == h.File })
	return hasOwn443 && !hasPort(h, port)
}

// addPortHint says how a virtual host gets the port for the PROXY protocol.
func (s *Server) addPortHint(port uint16) string {
	if s.Syntax == "nginx" {
		return "add this to the server block: include conf.d/iwx-*.listen;"
	}
	return fmt.Sprintf("write <VirtualHost *:443 *:%d> there, and add this to it: %s", port, s.includePassthrough())
}

// includePassthrough returns the directive with which a virtual host of Apache reads the file of Passthrough.
func (s *Server) includePassthrough() string {
	return "IncludeOptional " + filepath.Join(filepath.Base(s.sites), filepath.Base(s.File(passthroughFile)))
}

// likenessOf returns what the server blocks need that include the file of Proxied. They all get the same file. So the
// port stays in redirects if one block has its own setting, which nginx would reject as a duplicate, or if one needs
// it for a port such as 8443.
func (s *Server) likenessOf(l *layout) (like likeness) {
	file, ours := s.File(proxiedFile), s.ours()
	keepPort := false
	for _, h := range l.hosts {
		if !h.Includes(file) {
			continue
		}
		needsPort := slices.ContainsFunc(h.Listens, func(listen webconf.Listen) bool {
			return listen.File != file && listen.At.Port() != 80 && listen.At.Port() != 443
		})
		hasOwn := slices.ContainsFunc(h.PortSettings, func(s webconf.Setting) bool { return !s.Inherited && s.File != file })
		keepPort = keepPort || needsPort || hasOwn
		if ours(h.File) && !s.isSiteFile(h.File) { // These never redirect.
			continue
		}
		hidden := slices.ContainsFunc(h.PortSettings, func(s webconf.Setting) bool { return s.File == file })
		if h.AbsoluteRedirect && (h.PortInRedirect || hidden) {
			like.hidePort = true
		}
	}
	like.hidePort = like.hidePort && !keepPort
	like.http2 = slices.ContainsFunc(l.hosts, func(h *webconf.VirtualHost) bool {
		return !h.HTTP2 && slices.ContainsFunc(h.Listens, func(listen webconf.Listen) bool { return listen.At.Port() == 443 && listen.HTTP2 })
	})
	hasSites := slices.ContainsFunc(l.hosts, func(h *webconf.VirtualHost) bool { return ours(h.File) && hasPort(h, 443) })
	like.http2 = like.http2 || hasSites && s.sitesNeedHTTP2Flag()
	return like
}
