package lb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"iwx/lib/lb/health"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

const (
	observeEvery = 3 * time.Second        // between two reads of what the engine has
	risingEvery  = 500 * time.Millisecond // between two passes during a slow start
	engineLimit  = 15 * time.Second       // for everything that a pass does
	failingGrace = 30 * time.Second       // until a web server that has failed loses the connections that it still has
)

// Reconciler keeps the engine at what is desired: at once when something changes, and
// every few seconds in case something else has changed the engine. It continues with what
// the engine has when it starts, and leaves that in place when it ends.
//
// The setup names the engine in use. When that changes, the new engine is configured
// first, and then the old one is emptied.
type Reconciler struct {
	engines map[string]Engine
	view    func() View // the present Setup, Servers and Verdicts
	now     func() time.Time
	log     *slog.Logger
	wake    wait.Signal

	mu       sync.Mutex // held while an engine is used
	engine   string     // in use
	shares   bool       // View.SharePorts in the last pass
	actual   Table      // what it has, as far as is known; nil: to be observed
	observed time.Time  // when actual was read
	emptied  map[string]bool
	ended    map[netip.AddrPort]bool      // dead servers whose connections were ended
	failing  map[netip.AddrPort]time.Time // since when web servers have been out of their pools for a fault
	rising   bool                         // a slow start is under way
	err      error                        // of the last pass
	tries    wait.Backoff                 // passes that failed
}

// NewReconciler returns a reconciler for the engines, by name. view returns the present
// Setup, Servers and Verdicts.
func NewReconciler(engines map[string]Engine, view func() View, now func() time.Time, log *slog.Logger) *Reconciler {
	return &Reconciler{
		engines: engines, view: view, now: now, log: log, wake: wait.NewSignal(),
		emptied: map[string]bool{}, ended: map[netip.AddrPort]bool{},
		// A pass may read a whole configuration, so a failed one is not repeated at once.
		tries: wait.Backoff{First: time.Second, Max: 20 * time.Second},
	}
}

// Wake starts a pass at once. It does not block.
func (r *Reconciler) Wake() { r.wake.Set() }

// Run reconciles until ctx is done, and calls alive before and after every pass. The engine
// keeps what it has.
func (r *Reconciler) Run(ctx context.Context, alive func()) error {
	for pause := time.Duration(0); ; {
		woken, err := wait.For(ctx, r.wake, pause)
		if err != nil {
			return nil
		}
		alive()
		pause = r.pass(ctx, woken)
		alive()
	}
}

// pass updates the engine once, logs errors, and returns the time until the next pass. woken is true if a
// change, not the timer, has started the pass.
func (r *Reconciler) pass(ctx context.Context, woken bool) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	limited, cancel := context.WithTimeout(ctx, engineLimit)
	defer cancel()
	began := r.now()
	err := panics.Try(r.log, "engine update", func() error { return r.converge(limited, woken) })
	if ctx.Err() != nil {
		return observeEvery
	}

	// Log an error once, and its end.
	switch {
	case err != nil && (r.err == nil || r.err.Error() != err.Error()):
		r.log.Error("the engine does not match the configuration", "engine", r.engine, "error", err)
	case err == nil && r.err != nil:
		r.log.Info("the engine matches the configuration", "engine", r.engine)
	}
	r.err = err

	// Plan the next pass: back off after an error, come back soon during a slow start, and otherwise when the
	// engine is due to be read again.
	took := r.now().Sub(began)
	if err != nil {
		r.actual = nil
		return r.tries.Failed(took)
	}
	r.tries.Reset()
	switch {
	case r.rising:
		return wait.PollInterval(risingEvery, took)
	case !woken:
		return wait.PollInterval(observeEvery, took)
	}
	return max(0, observeEvery-r.now().Sub(r.observed))
}

// converge applies the difference between the desired and the actual table to the engine in use, ends the
// connections to dead servers, and empties the other engines. If woken by a change, it relies on the cached
// table, so that the change takes effect sooner. The caller holds r.mu.
func (r *Reconciler) converge(ctx context.Context, woken bool) error {
	view := r.view()
	view.Now = r.now()
	r.shares = view.SharePorts
	if view.Setup.Engine != r.engine {
		r.engine, r.actual = view.Setup.Engine, nil
		delete(r.emptied, r.engine)
	}
	if r.engine == "" {
		return nil
	}
	engine := r.engines[r.engine]
	if engine == nil {
		if _, err := AbilityOf(r.engine); err != nil {
			return err
		}
		return fmt.Errorf("engine %s cannot be used here", r.engine)
	}

	// Read the engine's table if none is cached, or the cached one is old.
	observe := r.actual == nil || !woken && view.Now.Sub(r.observed) >= observeEvery
	if observe {
		actual, err := engine.Observe(ctx)
		r.actual = actual
		if err != nil {
			return err
		}
		r.observed = view.Now
	}

	// Apply the difference.
	view.Actual = r.actual
	desired, reports := view.Desired()
	r.rising = slices.ContainsFunc(reports, func(s ServiceReport) bool {
		return slices.ContainsFunc(s.Members, func(m MemberReport) bool { return m.Verdict.State == health.Starting })
	})
	ops := Diff(desired, r.actual)
	Explain(ops, reports)
	unrouted := view.Route(ctx, engine, desired) // A failure must not keep a dead server in its pool.
	if err := r.apply(ctx, engine, ops); err != nil {
		return errors.Join(unrouted, err)
	}

	err := errors.Join(unrouted, r.endConnections(ctx, engine, &view, desired, reports))
	if !observe {
		return err
	}

	// Delete what iwx has set up in the engines that are not in use.
	for _, name := range slices.Sorted(maps.Keys(r.engines)) {
		if name == r.engine || r.emptied[name] {
			continue
		}
		table, observeErr := r.engines[name].Observe(ctx)
		if observeErr != nil {
			continue // it may not exist here; the next pass tries again
		}
		if applyErr := r.engines[name].Apply(ctx, Diff(Table{}, table)); applyErr != nil {
			err = errors.Join(err, fmt.Errorf("engine %s, which is no longer in use: %w", name, applyErr))
			continue
		}
		if len(table) > 0 {
			r.log.Info("engine cleared: it is no longer in use", "engine", name, "services", len(table))
		}
		r.emptied[name] = true
	}
	return err
}

// apply has the engine do the operations. If that fails, it tries each service on its own,
// so that a service that the engine refuses does not block the others. After a failed
// pass it calls the engine even without operations, to complete what is left over.
func (r *Reconciler) apply(ctx context.Context, engine Engine, ops []Operation) error {
	if len(ops) == 0 && r.err == nil {
		return nil
	}
	err := engine.Apply(ctx, ops)
	if err == nil || len(ops) == 0 {
		r.recordApplied(ops)
		return err
	}
	if errors.Is(err, ErrSystemd) { // no service is the cause
		return err
	}
	var faults []error
	for len(ops) > 0 {
		n := 1 // the operations on the first service
		for n < len(ops) && ops[n].Key == ops[0].Key {
			n++
		}
		if err := engine.Apply(ctx, ops[:n]); err != nil {
			faults = append(faults, err)
		} else {
			r.recordApplied(ops[:n])
		}
		ops = ops[n:]
	}
	return errors.Join(faults...)
}

// recordApplied applies operations that the engine has carried out to the cached table, and logs them.
func (r *Reconciler) recordApplied(ops []Operation) {
	for i := range ops {
		op := &ops[i]
		r.actual.Apply(*op)
		args := []any{"service", op.Virtual.Name}
		if op.Addr.IsValid() {
			args = append(args, "server", op.Real.Name, "addr", op.Addr, "weight", op.Real.Weight)
		}
		if op.Why != "" {
			args = append(args, "why", op.Why)
		}
		r.log.Info(string(op.Verb), args...)
	}
}

// endConnections ends the connections to dead servers that were taken out: clients would
// wait for an answer that does not come. A server that gives wrong answers may still serve
// the connections that it has, so only a web server loses them, after failingGrace.
func (r *Reconciler) endConnections(ctx context.Context, engine Engine, view *View, desired Table, reports []ServiceReport) error {
	// A server is dead if it refuses connections or does not answer, and no service still uses it.
	dead := map[netip.AddrPort]bool{}
	for i := range reports {
		for _, m := range reports[i].Members {
			if m.Verdict.State == health.Down && (m.Verdict.Hard || m.Verdict.Last.Outcome == health.TimedOut) {
				dead[m.Addr] = true
			}
		}
	}
	for _, v := range desired {
		for addr := range v.Servers {
			delete(dead, addr)
		}
	}

	// A CDN keeps its connections open, and would get errors on them for as long as the server fails.
	failing := map[netip.AddrPort]time.Time{}
	for addr := range view.failingWebServers(desired, reports) {
		failing[addr] = cmp.Or(r.failing[addr], view.Now)
		if view.Now.Sub(failing[addr]) >= failingGrace {
			dead[addr] = true
		}
	}
	r.failing = failing

	// End the connections once for each outage: forget the servers that are back.
	maps.DeleteFunc(r.ended, func(addr netip.AddrPort, _ bool) bool { return !dead[addr] })
	var faults []error
	for _, addr := range sorted(dead) {
		if r.ended[addr] {
			continue
		}
		if err := engine.End(ctx, addr); err != nil {
			faults = append(faults, fmt.Errorf("close the connections to %s: %w", addr, err))
			continue
		}
		r.ended[addr] = true
	}
	return errors.Join(faults...)
}

// failingWebServers returns the addresses of the web servers that get no new connections because of a fault. It leaves
// out those that are drained, and those that another virtual service still uses.
func (v *View) failingWebServers(desired Table, reports []ServiceReport) map[netip.AddrPort]bool {
	servers := lists.ByKey(v.Servers, func(s Server) string { return s.ID })
	failing := map[netip.AddrPort]bool{}
	var inUse []netip.AddrPort
	for i := range reports {
		p := &reports[i].Policy
		for _, m := range reports[i].Members {
			server := servers[m.Server]
			hasFault := m.Verdict.State == health.Down || server.Unfit != "" || server.Broken[p.Service] != "" ||
				server.SelfTest[p.Service].Evict
			isDrained := m.Draining || p.Weight(m.Server) == 0
			if !p.Check.Kind.Web() || !hasFault || isDrained {
				inUse = append(inUse, m.Addr)
				continue
			}
			failing[m.Addr] = true
		}
	}
	for _, addr := range inUse {
		delete(failing, addr)
	}
	for _, virtual := range desired {
		for addr, real := range virtual.Servers {
			if real.Weight > 0 {
				delete(failing, addr)
			}
		}
	}
	return failing
}

// Report returns the present state of balancing, with what the engine has and its
// connections. It waits for a pass that is under way.
func (r *Reconciler) Report(ctx context.Context) Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	view := r.view()
	view.Now = r.now()
	report := Report{
		Engine: view.Setup.Engine, External: view.Setup.External, Stopped: view.Setup.Stopped, At: view.Now,
		SharePorts: r.shares,
	}

	// Read the engine.
	sessions := map[[2]netip.AddrPort]Sessions{}
	var err error
	if r.engine == view.Setup.Engine { // otherwise the last pass was for another engine
		err = r.err
	}
	if engine := r.engines[view.Setup.Engine]; engine != nil {
		var list []Sessions
		var failed error
		if view.Actual, failed = engine.Observe(ctx); failed == nil {
			list, failed = engine.Sessions(ctx)
		}
		for _, s := range list {
			sessions[[2]netip.AddrPort{s.Key, s.Addr}] = s
		}
		err, report.EngineUnreadable = cmp.Or(err, failed), failed != nil
	}
	if err != nil {
		report.Error = strings.ReplaceAll(err.Error(), "\n", "; ") // the tools print joined errors on one line
		report.Waits = errors.Is(err, ErrSystemd)
	}

	// Compare it with what is desired.
	desired, services := view.Desired()
	ops := Diff(desired, view.Actual)
	Explain(ops, services)
	report.Pending = lists.Map(ops, Operation.String)

	// Add the connections.
	for i := range services {
		for j := range services[i].Members {
			m := &services[i].Members[j]
			s := sessions[[2]netip.AddrPort{services[i].Policy.Key(), m.Addr}]
			m.Active += s.Active
			m.Other += s.Other
			m.Total += s.Total
		}
	}
	report.Services = services
	return report
}
