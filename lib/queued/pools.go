package queued

import (
	"context"
	"reflect"
	"sync"
	"time"

	"iwx/lib/lb"
	"iwx/lib/ops/balancer/control"
	"iwx/lib/sys/wait"
)

// Times of pools.
const (
	askEvery = 200 * time.Millisecond // asks iwx-lb daemon, while there is a rolling entry
	staleAt  = 2 * time.Second        // an older report is ignored
	idleAt   = 15 * time.Second       // after that time without an answer, nodes are not drained
)

// pools implements cluster.Balancer for rolling entries. It has the last report of iwx-lb daemon,
// and asks that only while there is a rolling entry.
type pools struct {
	manager    *managerDaemon
	mu         sync.Mutex
	report     lb.Report
	reportedAt time.Time // of the report; zero: none since asking began
	since      time.Time // of the last answer, or of the first question; zero: nobody asks
	warned     bool      // it is logged that nodes are not drained
}

// Limit implements cluster.Balancer.
func (p *pools) Limit() time.Duration { return p.manager.config.Load().Queue.DrainLimit }

// Poke implements cluster.Balancer.
func (p *pools) Poke() { p.manager.PokeBalance() }

// Participation returns each node's part in load balancing, by the last report of iwx-lb daemon; it implements
// cluster.Balancer. The bool is false while that is unknown. After idleAt without a report, it returns true
// and no nodes, so that the rolling entry goes on without draining.
func (p *pools) Participation(ctx context.Context) (map[string]lb.Participation, bool, error) {
	setup, err := p.manager.Store.Balancing(ctx)
	if err != nil || len(setup.Policies) == 0 {
		return nil, err == nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.manager.ctx.Now()
	if !p.reportedAt.IsZero() && now.Sub(p.reportedAt) < staleAt {
		p.warned = false
		return setup.Participation(&p.report), true, nil
	}
	idle := !p.since.IsZero() && now.Sub(p.since) >= idleAt
	if idle && !p.warned {
		p.warned = true
		p.manager.log.Warn("iwx-lb daemon is not responding; nodes will not be drained before their turn", "since", p.since)
	}
	return nil, idle, nil
}

// run polls iwx-lb daemon while there is a rolling entry, until ctx ends. It refreshes the manager's rules
// when the report changes, so that the entry goes on as soon as a node is drained.
func (p *pools) run(ctx context.Context) error {
	worker := p.manager.watchdog.Worker("pools", stuckAfter)
	var refreshed time.Time
	for wait.Sleep(ctx, askEvery) == nil {
		worker.Alive()
		if !p.manager.rules.Rolling() {
			p.mu.Lock()
			p.reportedAt, p.since = time.Time{}, time.Time{}
			p.mu.Unlock()
			continue
		}
		// Refresh now and then without a change too: a time limit may be over.
		_ = p.manager.tryLogged(ctx, "cannot advance the rolling entry", func(ctx context.Context) error {
			if now := p.manager.ctx.Now(); p.ask(ctx, now) || now.Sub(refreshed) >= pollEvery {
				refreshed = now
				return p.manager.rules.Refresh(ctx)
			}
			return nil
		})
	}
	return nil
}

// ask gets a report from iwx-lb daemon and saves it. It returns true if it is the first report, or its
// services have changed.
func (p *pools) ask(ctx context.Context, now time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, staleAt)
	defer cancel()
	report, err := control.Status(ctx, p.manager.Balance)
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
