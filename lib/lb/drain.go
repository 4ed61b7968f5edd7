package lb

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"iwx/lib/lb/health"
)

// DrainNotice returns how long an external balancer with this check may take to notice a drain.
func DrainNotice(c health.Check) time.Duration {
	return max(10*time.Second, time.Duration(c.Fall+1)*c.Interval+time.Second)
}

// DrainNotice returns how long the balancer may take to notice a drain of all services.
func (s *Setup) DrainNotice() (longest time.Duration) {
	for i := range s.Policies {
		if s.External {
			longest = max(longest, DrainNotice(s.Policies[i].Check))
		}
	}
	return longest
}

// reportExternalDrain adds what a drained server knows about its connections, since there is no engine to ask.
func (v *View) reportExternalDrain(p *Policy, m *member, r *MemberReport) {
	noticed := slices.ContainsFunc(v.Setup.Drains, func(d Drain) bool {
		return d.Covers(p, m.ID) && v.Now.Sub(d.Since).Abs() >= DrainNotice(p.Check)
	})
	pulse := cmp.Or(m.Pulse, &health.Pulse{})
	open, counted := pulse.Drained[p.Name()]
	r.Active, r.Unnoticed = open, !noticed || pulse.Drained != nil && !counted && m.used.addr.IsValid()
	r.Uncounted = pulse.Drained == nil && !(m.verdict.State == health.Down && m.verdict.Last.Silent())
	r.Unasked = slices.Contains(pulse.Unasked, p.Name()) && !v.refuses(p, m)
}

// refuses reports whether a server is known to accept no connections for a policy. A manager that is not a member may
// have no check, so only its listening sockets tell.
func (v *View) refuses(p *Policy, m *member) bool {
	return m == nil || m.Pulse != nil && (m.grade == dead || !p.HasMember(m.ID)) &&
		!m.Pulse.ListensAt(m.used.addr) && !(v.Setup.KeepsVIP(p) && m.Pulse.ListensAt(p.Key()))
}

// drainPending reports whether the balancer may still send new connections to a member that should be drained.
func (m *MemberReport) drainPending() bool { return !m.Draining || m.Unnoticed || m.In && m.Weight > 0 }

// HasDrains reports whether r reflects the drains that s has for a server.
func (r *Report) HasDrains(s *Setup, id string) bool {
	return !slices.ContainsFunc(r.Services, func(seen ServiceReport) bool {
		return slices.ContainsFunc(seen.Members, func(m MemberReport) bool { return m.Server == id && m.Draining != s.drains(&seen.Policy, id) })
	})
}

// DrainProgress says how far the drain of a server has come.
type DrainProgress struct {
	Pending   bool     // the balancer may not have stopped sending it new connections yet
	Uncounted bool     // see MemberReport
	Open      []string // its connections: "http on 192.0.2.10: 3"
	Unasked   []string // the services for which an external balancer may ignore the drain
	Serves    []string // the services that it keeps serving as their fallback
	Emptied   []string // its other services that have no member left
}

// DrainProgress returns the progress of a server's drain for the named services, or for all if there are none.
func (r *Report) DrainProgress(id string, services []string) DrainProgress {
	d := DrainProgress{Pending: r.EngineUnreadable && !r.External}
	for i := range r.Services {
		s := &r.Services[i]
		j := slices.IndexFunc(s.Members, func(m MemberReport) bool { return m.Server == id })
		name := fmt.Sprintf("%s on %s", s.Policy.Name(), s.Policy.VIP)
		fallback := id == ManagerID && s.InForce == string(ToManager)
		switch {
		case len(services) > 0 && !slices.Contains(services, s.Policy.Name()):
		case fallback && !s.Refused:
			d.Serves = append(d.Serves, name)
		case j >= 0:
			m := &s.Members[j]
			d.Pending, d.Uncounted = d.Pending || m.drainPending() && (!fallback || r.External), d.Uncounted || m.Uncounted
			if m.Unasked {
				d.Unasked = append(d.Unasked, name)
			}
			if m.Active > 0 {
				d.Open = append(d.Open, fmt.Sprintf("%s: %d", name, m.Active))
			}
			if s.InForce != "" && !r.Stopped {
				d.Emptied = append(d.Emptied, name)
			}
		}
	}
	return d
}
