package lb

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/lb/health"
)

// TargetID identifies a server's service in the checker and among the saved verdicts. A
// server that moves to another address gets a new one.
func TargetID(policy netip.AddrPort, server string, addr netip.AddrPort) string {
	return policy.String() + " " + server + " " + addr.String()
}

// Targets returns everything to check: each service on its policy's members and
// fallback, in the order of the policies. It leaves out a server without an address that the
// policy can use.
func Targets(setup Setup, servers []Server) []health.Target {
	var list []health.Target
	for i := range setup.Policies {
		p := &setup.Policies[i]
		for j := range servers {
			s := &servers[j]
			d := s.destination(p, setup.Forwarding(p))
			if !p.MayUse(s.ID) || !d.addr.IsValid() {
				continue
			}
			check := p.Check
			check.Proxy = check.Proxy || d.relayed
			target := health.Target{ID: TargetID(p.Key(), s.ID, d.addr), Host: s.ID, Name: s.Name + " " + p.Name(), Addr: d.addr, Check: check}
			if d.relayed {
				target.RelayKey, target.AsksRelay = s.Relay.Key, true
				target.OnlyAsks = check.WithDefaults().Level == health.Connect
				target.Awaited = s.relayFault(d) != ""
			}
			// A target that changes is probed at once, so the end of a drain has all ports checked.
			if program := check.Program(); program != "" && !setup.drains(p, s.ID) {
				target.Program = p.VIP.String() + " " + s.ID + " " + program
			}
			list = append(list, target)
		}
	}
	return list
}

// destination is the address at which a policy reaches a server.
type destination struct {
	addr    netip.AddrPort
	relayed bool // it is the relay's, and expects the PROXY protocol
}

// destination returns where the policy reaches the server, or the zero value if the server has no address that the policy
// can use. A server with a relay is never reached at its ordinary port, where every stranger would be the manager.
func (s *Server) destination(p *Policy, f Forwarding) destination {
	// Use the address of the same family as the virtual one. Only a proxy can reach the other family.
	i := slices.IndexFunc(s.Addrs, func(a netip.Addr) bool { return a.Is4() == p.VIP.Is4() })
	if i < 0 && f == Proxy && len(s.Addrs) > 0 {
		i = 0
	}
	if i < 0 {
		return destination{}
	}
	service := p.proxiable()
	if f != Proxy || p.Check.Proxy || p.ServerPort != service.Port || !slices.Contains(s.Relay.Ports, service.Port) {
		return destination{addr: netip.AddrPortFrom(s.Addrs[i], p.ServerPort)}
	}
	return destination{addr: netip.AddrPortFrom(s.Addrs[i], service.ProxyPort()), relayed: true}
}

// relayFault returns why a destination must not get its first clients: any program may be listening there.
func (s *Server) relayFault(d destination) string {
	if !d.relayed {
		return ""
	}
	return s.Relay.Fault
}

// Watched returns what the server with this id watches for its pulse: the ports of its
// services, and the virtual addresses that it should hold.
func (s *Setup) Watched(id string) (ports []uint16, vips []netip.Addr) {
	for i := range s.Policies {
		p := &s.Policies[i]
		if !p.MayUse(id) {
			continue
		}
		ports = append(ports, p.ServerPort)
		if s.KeepsVIP(p) && id != ManagerID {
			vips = append(vips, p.VIP)
		}
	}
	if !s.External {
		ports = append(ports, ProxyPorts(s.ProxiedServices(id))...)
	}
	slices.Sort(ports)
	slices.SortFunc(vips, netip.Addr.Compare)
	return slices.Compact(ports), slices.Compact(vips)
}

// PulseChange is the effect of a server's new pulse on its targets.
type PulseChange struct {
	Lost    map[string]health.Result // by TargetID: nothing listens there any more
	Stalled []string                 // TargetIDs: the service accepts no connections, whether that is new or not
	Recheck bool                     // something else has changed: check the server now
}

// ComparePulses compares two reports of a server about its listening sockets, and returns the consequences for
// its checks. before is nil if there is no earlier report. It is a pure function.
//
// Only a listener that disappears counts as refused. A listener that was never seen may be in a container
// behind NAT: the probes find out whether it answers.
func ComparePulses(setup Setup, s Server, before, after *health.Pulse, now time.Time) PulseChange {
	change := PulseChange{Lost: map[string]health.Result{}}
	for i := range setup.Policies {
		p := &setup.Policies[i]
		d := s.destination(p, setup.Forwarding(p))
		if !p.MayUse(s.ID) || !d.addr.IsValid() {
			continue
		}
		listeners := []netip.AddrPort{d.addr}
		if setup.KeepsVIP(p) {
			listeners[0] = netip.AddrPortFrom(p.VIP, p.ServerPort)
		}
		if d.relayed {
			listeners = append(listeners, netip.AddrPortFrom(d.addr.Addr(), p.ServerPort))
		}
		for _, listener := range listeners {
			change.add(TargetID(p.Key(), s.ID, d.addr), listener, before, after, now)
		}
	}
	return change
}

// add adds what follows for a target from one of the sockets on which it depends.
func (c *PulseChange) add(target string, listener netip.AddrPort, before, after *health.Pulse, now time.Time) {
	listened, listens := before != nil && before.ListensAt(listener), after.ListensAt(listener)
	switch {
	case listened && !listens:
		reason := fmt.Sprintf("nothing is listening on port %d", listener.Port())
		c.Lost[target] = health.Result{Outcome: health.Refused, Reason: reason, At: now}
	case listened != listens, before == nil:
		c.Recheck = true
	}
	if listens && slices.Contains(after.Stalled, listener.Port()) {
		c.Stalled = append(c.Stalled, target)
	}
}

// MissingVIP returns why a node cannot take packets for the virtual addresses, by its
// pulse: it does not hold one, or it answers ARP for one and so takes clients away from
// the manager. "" if it can, or need not. It is meant for Server.Unfit.
func (s *Setup) MissingVIP(server *Server, pulse *health.Pulse) string {
	for i := range s.Policies {
		p := &s.Policies[i]
		switch {
		case server.Manager || !s.KeepsVIP(p) || !p.HasMember(server.ID):
		case slices.Contains(pulse.AnswersARP, p.VIP):
			return fmt.Sprintf("it answers ARP or neighbour requests for %s", p.VIP)
		case !slices.Contains(pulse.OnLo, p.VIP):
			return fmt.Sprintf("it does not hold %s", p.VIP)
		}
	}
	return ""
}
