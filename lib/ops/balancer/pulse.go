package balancer

import (
	"cmp"
	"context"
	"slices"
	"time"

	"iwx/lib/lb"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/health"
	"iwx/lib/lb/pulse"
	"iwx/lib/site/running"
)

// staleAfter is how long a pulse is valid: more than three times the interval between two of them.
// Without a valid pulse, only the checks count.
const staleAfter = 20 * time.Second

// timedPulse is a pulse with its time of arrival.
type timedPulse struct {
	pulse health.Pulse
	at    time.Time
}

// ReceivePulse implements control.Daemon. It handles a server's report on its listening sockets; server is
// the id. A service that no longer listens goes down at once, and one that accepts no connections gets a
// shorter timeout. After a new listener or a first report, all services of the server are probed at once.
func (b *balancer) ReceivePulse(server string, p health.Pulse) (out map[string]string) {
	w := b.wanted.Load()
	i := slices.IndexFunc(w.servers, func(s lb.Server) bool { return s.ID == server })
	if i < 0 {
		return nil
	}
	now := b.Now()
	b.mu.Lock()
	last, known := b.pulses[server]
	b.pulses[server] = timedPulse{pulse: p, at: now}
	b.mu.Unlock()
	var former *health.Pulse // nil if there is no recent one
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
		time.AfterFunc(lb.Settle+10*time.Millisecond, b.reconciler.Wake)
	}
	if !w.setup.External {
		return nil
	}
	view := b.view()
	return view.EndpointAnswers(server)
}

// view returns the input of the reconciler: the setup, the verdicts, and the servers. From each server's recent
// pulse it adds whether the server lacks a virtual IP, and which of its services are broken or fail the self-test.
func (b *balancer) view() lb.View {
	w := b.wanted.Load()
	b.mu.Lock()
	defer b.mu.Unlock()
	servers := slices.Clone(w.servers)
	var blocks map[string]map[string]lb.Block
	if !w.switching { // Services stop on purpose then.
		blocks = b.judged(servers)
	}
	for i := range servers {
		s := &servers[i]
		s.SelfTest = blocks[s.ID]
		last, known := b.pulses[s.ID]
		if known && b.Now().Sub(last.at) < staleAfter {
			s.Unfit = cmp.Or(s.Unfit, w.setup.MissingVIP(s, &last.pulse))
			s.Broken, s.Busy, s.Pulse = last.pulse.Broken, last.pulse.Busy, &last.pulse
			s.PulseAt = last.at
		}
	}
	return lb.View{Setup: w.setup, Sites: w.sites, Servers: servers, Verdicts: b.checker.Verdicts(), SharePorts: w.config.LB.SharePorts && !b.Sandboxed()}
}

// ownPulse watches the manager's own services, as nodes watch theirs.
func (b *balancer) ownPulse(ctx context.Context) error {
	w := pulse.Watcher{
		Watch: func(context.Context) (pulse.Watch, error) {
			ports, vips := b.wanted.Load().setup.Watched(lb.ManagerID)
			return pulse.Watch{Ports: ports, VIPs: vips}, nil
		},
		Broken:   func() map[string]string { return whyBroken(b.Root) },
		Drained:  endpoint.Files(b.Health).Drained,
		Busy:     running.On(b.Root).BusySites,
		SelfTest: func() *health.SelfTest { return pulse.SavedSelfTest(b.Paths) },
		Report: func(_ context.Context, p health.Pulse) error {
			pulse.SaveVerdict(b.Paths, b.ReceivePulse(lb.ManagerID, p))
			return nil
		},
		Alive: b.watchdog.Worker("pulse", stuckAfter).Alive, Now: b.Now, Log: b.log,
	}
	return w.Run(ctx)
}
