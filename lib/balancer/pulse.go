package balancer

import (
	"cmp"
	"context"
	"slices"
	"time"

	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/lb/pulse"
)

// staleAfter is how long a pulse is valid: more than three times the interval between two of them.
// Without a valid pulse, only the checks count.
const staleAfter = 20 * time.Second

// timedPulse is a pulse with its time of arrival.
type timedPulse struct {
	pulse health.Pulse
	at    time.Time
}

// ReceivePulse implements control.Daemon. It takes out services that no longer listen at once. Services that
// accept no connections get less time to answer. After some other changes, it has all services of
// the server probed at once.
func (b *balancer) ReceivePulse(server string, p health.Pulse) {
	w := b.wanted.Load()
	i := slices.IndexFunc(w.servers, func(s lb.Server) bool { return s.ID == server })
	if i < 0 {
		return
	}
	now := b.ctx.Now()
	b.mu.Lock()
	last, known := b.pulses[server]
	b.pulses[server] = timedPulse{pulse: p, at: now}
	b.mu.Unlock()
	var former *health.Pulse // nil if none counts
	if known && now.Sub(last.at) < staleAfter {
		former = &last.pulse
	}
	changes := lb.ComparePulses(w.setup, w.servers[i], former, &p, now)
	for id, result := range changes.Lost {
		b.checker.Submit(id, result)
	}
	b.checker.SetStalled(server, changes.Stalled, now.Add(staleAfter))
	if changes.Recheck {
		b.checker.Recheck(server)
	}
	if former == nil || !pulse.Equal(former, &p) {
		b.reconciler.Wake()
	}
}

// view returns the input of the reconciler. By its pulse, a server can lack a virtual IP, and services can be
// broken.
func (b *balancer) view() lb.View {
	w := b.wanted.Load()
	b.mu.Lock()
	defer b.mu.Unlock()
	servers := slices.Clone(w.servers)
	for i := range servers {
		s := &servers[i]
		last, known := b.pulses[s.ID]
		if known && b.ctx.Now().Sub(last.at) < staleAfter {
			s.Unfit = cmp.Or(s.Unfit, w.setup.MissingVIP(s, &last.pulse))
			s.Broken = last.pulse.Broken
		}
	}
	return lb.View{Setup: w.setup, Servers: servers, Verdicts: b.checker.Verdicts()}
}

// ownPulse watches the manager's own services, as nodes watch theirs.
func (b *balancer) ownPulse(ctx context.Context) error {
	w := pulse.Watcher{
		Watch: func(context.Context) (pulse.Watch, error) {
			ports, vips := b.wanted.Load().setup.Watched(lb.ManagerID)
			return pulse.Watch{Ports: ports, VIPs: vips}, nil
		},
		Broken: func() map[string]string { return desired.WhyBroken(b.Root) },
		Report: func(_ context.Context, p health.Pulse) error {
			b.ReceivePulse(lb.ManagerID, p)
			return nil
		},
		Alive: b.watchdog.Worker("pulse", stuckAfter).Alive, Now: b.ctx.Now, Log: b.log,
	}
	return w.Run(ctx)
}
