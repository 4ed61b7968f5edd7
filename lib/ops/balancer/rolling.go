package balancer

import (
	"context"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/control"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/wait"
)

// Times of RollingPools.
const (
	askEvery = 200 * time.Millisecond // asks iwx-lb daemon, while there is a rolling entry
	staleAt  = 2 * time.Second        // an older report is ignored
	idleAt   = 15 * time.Second       // after that time without an answer, nodes are not drained
)

// RollingPools tells a rolling entry which nodes are drained. It implements cluster.Balancer.
type RollingPools struct {
	Server   *local.Server
	Log      *slog.Logger
	Rules    *cluster.Manager
	Watchdog *daemon.Watchdog

	mu         sync.Mutex
	report     lb.Report
	reportedAt time.Time // of the report; zero: none since asking began
	since      time.Time // of the last answer, or of the first question; zero: nobody asks
	warned     bool      // it is logged that nodes are not drained
}

// Limit implements cluster.Balancer.
func (p *RollingPools) Limit() time.Duration { return p.Server.LatestConfig().Queue.DrainLimit }

// Poke implements cluster.Balancer.
func (p *RollingPools) Poke() { p.Server.PokeBalance() }

// Participation returns each node's part in load balancing, by the last report of iwx-lb daemon; it implements
// cluster.Balancer. The bool is false while that is unknown. After idleAt without a report, it returns true
// and no nodes, so that the rolling entry goes on without draining.
func (p *RollingPools) Participation(ctx context.Context) (map[string]lb.Participation, bool, error) {
	setup, err := p.Server.Store.Balancing(ctx)
	if err != nil || len(setup.Policies) == 0 {
		return nil, err == nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.Server.Now()
	if !p.reportedAt.IsZero() && now.Sub(p.reportedAt) < staleAt {
		p.warned = false
		return setup.Participation(&p.report), true, nil
	}
	idle := !p.since.IsZero() && now.Sub(p.since) >= idleAt
	if idle && !p.warned {
		p.warned = true
		p.Log.Warn("iwx-lb daemon is not responding; nodes will not be drained before their turn", "since", p.since)
	}
	return nil, idle, nil
}

// Run polls iwx-lb daemon while there is a rolling entry, until ctx ends. It refreshes the manager's rules
// when the report changes, so that the entry goes on as soon as a node is drained.
func (p *RollingPools) Run(ctx context.Context) error {
	worker := p.Watchdog.Worker("pools", 30*time.Second)
	var refreshed time.Time // the last time that it succeeded
	for wait.Sleep(ctx, askEvery) == nil {
		worker.Alive()
		changed, isRolling := p.Rules.Changed(), p.Rules.Rolling()
		_ = daemon.Round(ctx, p.Log, "cannot advance the rolling entry", func(ctx context.Context) error {
			if !isRolling {
				return nil // This ends an earlier failure.
			}
			// Refresh now and then without a change too: a time limit may be over.
			now := p.Server.Now()
			if !p.ask(ctx, now) && now.Sub(refreshed) < time.Second {
				return nil
			}
			if err := p.Rules.Refresh(ctx); err != nil {
				return err
			}
			refreshed = now
			return nil
		})
		if !isRolling {
			p.mu.Lock()
			p.reportedAt, p.since = time.Time{}, time.Time{}
			p.mu.Unlock()
			_, _ = wait.For(ctx, changed, wait.Beat(daemon.SafetyNet))
		}
	}
	return nil
}

// ask gets a report from iwx-lb daemon and saves it. It returns true if it is the first report, or its
// services have changed.
func (p *RollingPools) ask(ctx context.Context, now time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, staleAt)
	defer cancel()
	report, err := control.Status(ctx, p.Server.Balance)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.since.IsZero() {
		p.since = now
	}
	if err != nil {
		return false
	}
	previous, first := p.report.Services, p.reportedAt.IsZero()
	p.report, p.reportedAt, p.since = report, now, now
	return first || !reflect.DeepEqual(previous, report.Services)
}
