package export

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"iwx/lib/lb"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// openLimit is how long a port for the PROXY protocol may take to open after a server has reloaded the service.
const openLimit = 5 * time.Second

// PassClientAddresses prepares the plan for a balancer that opens its own connections. It moves each named service to
// its port for the PROXY protocol if that is open on all members, and adds a warning for each service whose servers will
// see the balancer's address instead. trusted says whether the servers believe an external balancer's reports at all.
// At the first closed port, it calls settle, which waits until the servers have applied the current settings.
func (p *Plan) PassClientAddresses(ctx context.Context, trusted bool, settle func()) {
	if !trusted {
		p.Warnings = append(p.Warnings, "the servers will see the balancer's address instead of the clients'; set lb.proxies, run iwx-lb external on, and export again")
		return
	}
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	patience := sync.OnceValue(func() context.Context {
		settle()
		time.AfterFunc(openLimit, cancel)
		return waiting
	})
	for i := range p.Services {
		s := &p.Services[i]
		known := slices.IndexFunc(lb.Proxiable(), func(service lb.Service) bool { return service.Port == s.Policy.Port })
		if known < 0 || s.Policy.Check.Proxy || lb.Proxiable()[known].ProxyPort() == 0 {
			continue
		}
		port, why := lb.Proxiable()[known].ProxyPort(), "it has a --server-port, but no --proxy-protocol"
		if s.Policy.ServerPort == s.Policy.Port {
			for why = p.service(s).closed(ctx, port); why != "" && patience().Err() == nil; why = p.service(s).closed(ctx, port) {
				_ = wait.Sleep(ctx, 200*time.Millisecond) // patience ends with ctx
			}
		}
		if why != "" {
			p.Warnings = append(p.Warnings, fmt.Sprintf("%s: the servers will see the balancer's address instead of the clients', because %s; see CLIENT ADDRESSES in iwx-balancing(7)", &s.Policy, why))
			continue
		}
		s.Policy.ServerPort, s.Policy.Check.Proxy = port, true
		for j, m := range s.Members {
			s.Members[j].Addr = netip.AddrPortFrom(m.Addr.Addr(), port)
		}
	}
}

// closed names the first server of the service, its fallback included, that accepts no connection at a port. It returns
// "" if all do.
func (s virtualService) closed(ctx context.Context, port uint16) string {
	servers := s.Members
	if s.AtManager.IsValid() {
		servers = append(servers, realServer{Name: "the manager", Address: s.AtManager.Addr()})
	}
	for _, m := range servers {
		if sockets.TryDial(ctx, "tcp", netip.AddrPortFrom(m.Address, port).String(), 2*time.Second) != nil {
			return fmt.Sprintf("port %d of %s is closed", port, m.Name)
		}
	}
	return ""
}
