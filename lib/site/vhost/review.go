package vhost

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"iwx/lib/site"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// Review is the result of looking for the virtual hosts that a balancer's visitors cannot reach.
type Review struct {
	Faults   []site.BlockFault
	Rejected bool     // the configuration cannot be read, so there is no result
	Sources  []string // Unless Rejected is set, only a change of these files and directories can change the result.
}

// Review finds the virtual hosts that listen only at other addresses than those at which a balancer's visitors arrive.
// These visitors get another site. own is the server's address. It changes nothing. If IsChanging is true before or
// afterwards, the result may describe files that the server never loads.
func (s *Server) Review(ctx context.Context, own netip.Addr, arrivals []netip.AddrPort) Review {
	l, err := s.readLayout(ctx)
	review := Review{Rejected: err != nil, Sources: l.sources}
	if err != nil {
		return review
	}
	ours, stock := s.ours(), s.stock()
	for _, at := range arrivals {
		if at.Addr().Is4() != own.Is4() && l.serving(at.Addr(), at.Port()) == nil { // The relay then changes the IP version.
			at = netip.AddrPortFrom(own, at.Port())
		}
		reached := lists.Set(lists.Map(l.serving(at.Addr(), at.Port()), func(h *webconf.VirtualHost) string { return h.Name }))
		for _, h := range l.hosts {
			isAuxiliary := ours(h.File) && !s.isSiteFile(h.File) || stock != "" && h.File == stock
			if reached[h.Name] || isAuxiliary || !isForVisitors(h, own, at.Port()) {
				continue
			}
			review.Faults = append(review.Faults, site.BlockFault{
				Block:  blockName(h),
				State:  "visitors reach the wrong one",
				Detail: fmt.Sprintf("the balancer's visitors arrive at %s, where it does not answer", at),
				Change: s.listenHint(h, at),
			})
		}
	}
	return review
}

// isForVisitors reports whether a virtual host has a port at the server's own address, or at one that the world can reach.
// One that is bound to another private address, such as that of a VPN, is meant to be hidden.
func isForVisitors(h *webconf.VirtualHost, own netip.Addr, port uint16) bool {
	return slices.ContainsFunc(h.Listens, func(at netip.AddrPort) bool {
		isHidden := at.Addr().IsPrivate() || at.Addr().IsLoopback() || !at.Addr().IsValid()
		return at.Port() == port && (!isHidden || at.Addr() == own)
	})
}

// listenHint says how a virtual host gets the visitors who arrive at an address.
func (s *Server) listenHint(h *webconf.VirtualHost, at netip.AddrPort) string {
	wildcard := webconf.WildcardAddr(at)
	isShadowed := slices.Contains(h.Listens, wildcard) // Another one names the address, and gets all its visitors.
	isPublic := func(listen netip.AddrPort) bool { return listen.Port() == at.Port() && !listen.Addr().IsPrivate() }
	switch {
	case !slices.ContainsFunc(h.Listens, isPublic):
		return fmt.Sprintf("if it is for visitors, add the address %s; if it is private, give it another port", at)
	case s.Syntax == "nginx" && isShadowed:
		return fmt.Sprintf("add a listen directive for %s, or remove that address from the other server blocks", at)
	case s.Syntax == "nginx":
		return fmt.Sprintf("add a listen directive for %s", wildcard)
	case isShadowed:
		return fmt.Sprintf("add %s to its <VirtualHost>, or write * for that address in the others", at)
	}
	return fmt.Sprintf("write <VirtualHost *:%d>", at.Port())
}

// IsChanging reports whether a Put is running, or was killed.
func (s *Server) IsChanging() bool { return atomicfile.Exists(s.undo) }
