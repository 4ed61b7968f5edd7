// Package balancer is the daemon of load balancing, which runs on the manager: iwx-lb daemon. It
// checks the services of all servers, and has the engine send connections to those that work.
//
// The rules are in the packages lb and health. The daemon reads the setup from the state, and saves
// the verdicts there. The engine goes on when the daemon ends.
package balancer

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/converge/storage"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/haproxy"
	"iwx/lib/lb/health"
	"iwx/lib/lb/ipvs"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/control"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Times of the daemon.
const (
	pollEvery  = time.Second            // reads the state, in case a poke was lost
	saveAfter  = 300 * time.Millisecond // before verdicts are saved, so that many changes are one commit
	saveLimit  = 5 * time.Second
	stuckAfter = 45 * time.Second // longer than a pass of the engine may take
)

// retryWaits are the waits after a failed read or write of the state.
func retryWaits() wait.Backoff { return wait.Backoff{First: pollEvery, Max: 20 * time.Second} }

// balancer is the daemon.
type balancer struct {
	*local.Server
	log        *slog.Logger
	level      *slog.LevelVar
	lock       io.Closer
	waker      *daemon.Waker
	watchdog   *daemon.Watchdog
	panics     *panics.Counter
	checker    *health.Checker
	reconciler *lb.Reconciler
	proxy      *haproxy.Engine
	mounts     *storage.Watcher // this server's own
	wanted     atomic.Pointer[wanted]
	dirty      wait.Signal   // verdicts have changed
	followers  []wait.Signal // are set when wanted changes
	status     string        // the last one for systemd

	mu     sync.Mutex
	pulses map[string]timedPulse // the last ones, by server id
	judge  lb.Judge

	evictions evictions
}

// wanted has the setup in the state, and the servers and targets for it.
type wanted struct {
	setup   lb.Setup
	servers []lb.Server
	targets []health.Target
	config  conf.Config

	sites     *lb.Sites
	siteEntry uint64 // the last change that sites includes

	switching bool // the standby is taking over
}

// Run runs iwx-lb daemon until c ends: it loads the saved verdicts and the setup, and then runs the checker,
// the reconciler, the control socket and their helpers side by side. The server must be the manager. Run sets
// level, the level of log, from the settings.
func Run(c context.Context, s *local.Server, log *slog.Logger, level *slog.LevelVar) error {
	runtime.GOMAXPROCS(1) // The checks mostly wait. With more threads, waking them costs more than the checks do.
	b, err := begin(s, log, level)
	if err != nil {
		return err
	}
	defer b.end()
	return panics.Try(b.log, "the daemon itself", func() error {
		known, err := s.Store.Verdicts(c)
		if err != nil {
			return err
		}
		b.mounts.Once(c) // before this server may be added
		if err := b.refresh(c, known); err != nil {
			return b.emptyIfReplaced(c, err)
		}
		err = daemon.Run(c, b.log,
			b.watchdog.Member(),
			daemon.Member{Name: "state", Run: func(ctx context.Context) error { return s.KeepState(ctx, b.log, s.Now, local.NoRescue) }},
			daemon.Reloader(b.log, func(ctx context.Context) error {
				config, err := conf.Load(ctx, s.Paths.Config)
				if err == nil {
					err = b.level.UnmarshalText([]byte(config.Log.Level))
				}
				if err == nil {
					daemon.Poke(s.Balance)
				}
				return err
			}),
			daemon.Member{Name: "check", Run: b.checker.Run},
			daemon.Member{Name: "reconcile", Run: func(ctx context.Context) error {
				return b.reconciler.Run(ctx, b.watchdog.Worker("reconcile", stuckAfter).Alive)
			}},
			daemon.Member{Name: "mounts", Run: b.mounts.Run},
			daemon.Member{Name: "watch", Run: b.watch},
			b.repeat("path test", b.testPaths),
			b.repeat("diversion to HAProxy", b.divert),
			b.repeat("rules for IPVS", b.clearWayToIPVS),
			daemon.Member{Name: "save", Run: b.save},
			daemon.Member{Name: "pulse", Run: b.ownPulse},
			daemon.Member{Name: "control", Run: func(ctx context.Context) error {
				return control.Serve(ctx, s.Balance, b, b.log, daemon.Ready)
			}},
		)
		return b.emptyIfReplaced(c, err)
	})
}

// emptyIfReplaced returns err, with which the daemon ends. If another manager has replaced this one, it first
// empties the engines, which would go on balancing.
func (b *balancer) emptyIfReplaced(ctx context.Context, err error) error {
	successor, readErr := b.Store.Successor(ctx)
	if readErr != nil || successor == nil || successor.Switching() {
		return err
	}
	for name, engine := range UsableEngines(ctx, b.Server) {
		removed, engineErr := Empty(ctx, engine)
		if engineErr != nil {
			err = fault.WithCode(fmt.Errorf("%s; engine %s is still balancing: %w", successor, name, engineErr), fault.Failed)
			continue
		}
		b.log.Info("engine cleared: this manager was replaced", "engine", name, "services", removed)
	}
	return err
}

// Empty removes all of iwx's virtual services from an engine, and returns how many there were. Repeating it is safe.
func Empty(ctx context.Context, engine lb.Engine) (removed int, err error) {
	table, err := engine.Observe(ctx)
	if err != nil {
		return 0, err
	}
	return len(table), engine.Apply(ctx, lb.Diff(lb.Table{}, table))
}

// CheckStopped returns an error while an engine still has virtual services on ports other than except, or does not
// answer. The daemon removes them during a switchover, those for mail last.
func CheckStopped(ctx context.Context, s *local.Server, except ...uint16) error {
	for name, engine := range UsableEngines(ctx, s) {
		table, err := engine.Observe(ctx)
		if err != nil {
			return fmt.Errorf("engine %s may still be balancing: %w", name, err)
		}
		for key := range table {
			if !slices.Contains(except, key.Port()) {
				return fmt.Errorf("engine %s is still balancing", name)
			}
		}
	}
	return nil
}

// begin creates the daemon with its logger, checker and reconciler, and takes the lock that keeps a second
// daemon from starting. The caller has to call end.
func begin(s *local.Server, log *slog.Logger, level *slog.LevelVar) (*balancer, error) {
	b := &balancer{Server: s, level: level, dirty: wait.NewSignal(), pulses: map[string]timedPulse{}}
	b.panics = panics.NewCounter(s.Panics, "iwx-lb", s.Now) // the name of the unit
	b.log = b.panics.Logger(log)
	b.watchdog = daemon.NewWatchdog(b.log, s.Now)
	if err := b.level.UnmarshalText([]byte(s.Config.Log.Level)); err != nil {
		return nil, err
	}
	if err := atomicfile.MkdirAll(s.Balance, 0o700); err != nil {
		return nil, err
	}
	var err error
	if b.lock, err = daemon.Lock(s.BalanceLock, local.BalanceUnit); err != nil {
		return nil, err
	}
	if b.waker, err = daemon.Listen(s.Balance); err != nil {
		b.lock.Close()
		return nil, err
	}
	prober := &health.Prober{Now: s.Now}
	b.checker = &health.Checker{Probe: prober.Probe, Now: s.Now, Log: b.log, Changed: func(string, health.Verdict, health.Verdict) {
		b.reconciler.Wake()
		b.dirty.Set()
	}}
	b.mounts = desired.NewWatcher(s.Store, s.Now, b.log)
	engines := Engines(s)
	b.proxy = engines["haproxy"].(*haproxy.Engine)
	b.reconciler = lb.NewReconciler(engines, b.view, s.Now, b.log)
	return b, nil
}

func (b *balancer) end() {
	if err := b.panics.Close(); err != nil {
		b.log.Error("cannot count the panics", "error", err)
	}
	b.waker.Close()
	b.lock.Close()
}

// refresh reads the setup and the servers from the state, and passes changes to the checker and the
// reconciler. known has the saved verdicts with which new targets begin; it may be nil. If another manager
// has replaced this one, the error has the code fault.Unhealthy.
func (b *balancer) refresh(ctx context.Context, known map[string]health.Verdict) error {
	successor, err := b.Store.Successor(ctx)
	if err != nil {
		return err
	}
	if successor != nil && !successor.Switching() {
		return successor.Err(fault.Unhealthy) // ends the daemon, which is not started again with this exit code
	}
	setup, err := b.Store.Balancing(ctx)
	if err != nil {
		return err
	}

	// The nodes' profiles follow the present settings. If those cannot be read, use the settings from the
	// start of the daemon.
	current := *b.Server
	if config, err := conf.Load(ctx, b.Paths.Config); err == nil {
		current.Config = config
	}
	servers, err := Servers(ctx, &current, b.mounts.Health())
	if err != nil {
		return err
	}
	if successor.Switching() { // only mail continues, and the servers no longer report their readiness
		setup.Policies = slices.DeleteFunc(setup.Policies, func(p lb.Policy) bool { return !slices.Contains(lb.MailPorts(), p.Port) })
		if former := b.wanted.Load(); former != nil {
			servers = former.servers
		}
	}
	next := &wanted{setup: setup, servers: servers, targets: lb.Targets(setup, servers), config: current.Config, switching: successor.Switching()}
	if setup.RoutesBySite() {
		if next.siteEntry, err = b.Store.LastSiteEntry(ctx); err != nil {
			return err
		}
		if former := b.wanted.Load(); former != nil && former.sites != nil && former.siteEntry == next.siteEntry {
			next.sites = former.sites
		} else if next.sites, err = b.Store.RoutedSites(ctx, &setup); err != nil {
			return err
		}
	}
	if former := b.wanted.Swap(next); former == nil || !reflect.DeepEqual(former, next) {
		b.checker.Set(next.targets, known)
		b.reconciler.Wake()
		for _, changed := range b.followers {
			changed.Set()
		}
	}

	// Set the line that systemctl status shows.
	text := fmt.Sprintf("%s across %s, engine %s", human.Count(len(setup.Policies), "service", "services"),
		human.Count(len(servers), "server", "servers"), setup.Engine)
	switch {
	case setup.External:
		text = "an external balancer is in use; only running health checks"
	case len(setup.Policies) == 0:
		text = "nothing to balance"
	case setup.Stopped:
		text = "stopped: the manager handles all connections itself"
	}
	if text != b.status {
		daemon.Status(text)
		b.status = text
	}
	return nil
}

// watch calls refresh when a tool or iwx-queued wakes the daemon, a mount changes, or polling shows a new
// version of the state. It retries after errors, and returns one only if another manager has replaced this
// one.
func (b *balancer) watch(ctx context.Context) error {
	version, err := b.Store.Watch(ctx)
	if err != nil {
		return err
	}
	defer version.Close()
	worker := b.watchdog.Worker("watch", stuckAfter)
	poll := time.NewTimer(pollEvery)
	defer poll.Stop()
	backoff := retryWaits()
	var lastRead int64
	for {
		worker.Alive()
		woken := true
		select {
		case <-ctx.Done():
			return nil
		case <-b.waker.C:
		case <-b.mounts.Changed():
		case <-poll.C:
			woken = false
		}
		began := b.Now()
		current, err := version.Read(ctx)
		if err == nil && (woken || current != lastRead) {
			err = panics.Try(b.log, "state refresh", func() error { return b.refresh(ctx, nil) })
		}
		took := b.Now().Sub(began)
		worker.Alive()
		switch {
		case ctx.Err() != nil:
			return nil
		case fault.CodeOf(err) == fault.Unhealthy:
			return err
		case err != nil:
			b.log.Error("cannot read the state", "error", err)
			poll.Reset(backoff.Failed(took))
			continue
		}
		lastRead = current
		backoff.Reset()
		poll.Reset(wait.PollInterval(wait.Beat(pollEvery), took))
	}
}

// save writes the verdicts to the state shortly after they change, so that many changes are one commit, and
// once more when ctx ends. It retries after errors.
func (b *balancer) save(ctx context.Context) error {
	worker := b.watchdog.Worker("save", stuckAfter)
	tries := retryWaits()
	for pause := saveAfter; ; {
		worker.Alive()
		changed, ended := wait.For(ctx, b.dirty, wait.Beat(daemon.SafetyNet))
		if !changed && ended == nil {
			continue
		}
		if ended != nil || wait.Sleep(ctx, pause) != nil {
			return b.write(context.WithoutCancel(ctx))
		}
		began := b.Now()
		err := panics.Try(b.log, "health state update", func() error { return b.write(ctx) })
		took := b.Now().Sub(began)
		worker.Alive()
		pause = wait.PollInterval(saveAfter, took)
		if err == nil {
			tries.Reset()
		} else if ctx.Err() == nil {
			b.log.Error("cannot save the health check results", "error", err)
			b.dirty.Set()
			pause = tries.Failed(took)
		}
	}
}

func (b *balancer) write(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, saveLimit)
	defer cancel()
	return b.Store.SaveVerdicts(ctx, b.checker.Verdicts())
}

// Engines returns the engines that this server can use, by name, also those that are not installed.
// Below a root directory, the kernel's engine cannot be used.
func Engines(s *local.Server) map[string]lb.Engine {
	engines := map[string]lb.Engine{"haproxy": haproxy.New(s.Paths)}
	if !s.Sandboxed() {
		engines["ipvs"] = ipvs.New(func(ctx context.Context) ([]netip.Addr, error) {
			setup, err := s.Store.Balancing(ctx)
			return setup.Addrs(), err
		})
	}
	return engines
}

// UsableEngines returns Engines without ipvs if the kernel lacks it, so that any error of an engine is a real one. An
// HAProxy that is not installed or not running reports no services.
func UsableEngines(ctx context.Context, s *local.Server) map[string]lb.Engine {
	engines := Engines(s)
	if Usable(context.WithoutCancel(ctx), s, "ipvs") != nil {
		delete(engines, "ipvs")
	}
	return engines
}

// Usable returns an error if an engine cannot be used on this server: the kernel does not have it, or its
// program is not installed.
func Usable(ctx context.Context, s *local.Server, engine string) error {
	switch {
	case engine == "haproxy":
		return haproxy.Available(s.Paths, false)
	case s.Sandboxed():
		return fault.Hint(fault.New(fault.Failed, "engine %s runs in the kernel and cannot be used with an alternate root directory", engine), "iwx-lb engine haproxy")
	}
	return ipvs.Available(ctx)
}
