package export

import (
	"fmt"
	"net/netip"
	"slices"

	"iwx/lib/lb"
	"iwx/lib/lb/health"
)

// PassClientAddresses prepares the plan for a balancer that opens its own connections, so that it uses the servers'
// relays. It adds a warning for each service whose servers will see the balancer's address instead. trusted says whether
// the servers believe an external balancer's reports at all.
//
// HTTP keeps its port and relies on X-Forwarded-For if the balancer cannot send the PROXY protocol with it, as nginx
// cannot. So it does behind a CDN, which the balancer may be itself: the web server has to tell the two apart.
func (p *Plan) PassClientAddresses(format string, trusted, hasCDN bool) {
	if !trusted {
		p.Warnings = append(p.Warnings, "the servers will see the balancer's address instead of the clients'; set lb.proxies, run iwx-lb external on, and export again")
		return
	}
	for i := range p.Services {
		s := &p.Services[i]
		known := slices.IndexFunc(lb.Proxiable(), func(service lb.Service) bool { return service.Port == s.Policy.Port })
		if known < 0 || s.Policy.Check.Proxy {
			continue
		}
		service := lb.Proxiable()[known]
		isMoved := s.Policy.ServerPort != service.Port
		if service.Kind == health.HTTP && (format == "nginx" || hasCDN || isMoved) {
			continue
		}
		if isMoved {
			p.Warnings = append(p.Warnings, fmt.Sprintf("%s: the servers will see the balancer's address instead of the clients', "+
				"because it has a --server-port, but no --proxy-protocol; see CLIENT ADDRESSES in iwx-balancing(7)", &s.Policy))
			continue
		}
		s.Policy.ServerPort, s.Policy.Check.Proxy = service.ProxyPort(), true
		for j, m := range s.Members {
			s.Members[j].Addr = netip.AddrPortFrom(m.Addr.Addr(), service.ProxyPort())
		}
	}
}
