package queued

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"reflect"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/health"
	"iwx/lib/lb/pulse"
	"iwx/lib/site/selftest"
	"iwx/lib/site/unit"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// newPulse returns the watcher that sends the state of this node's listening sockets to the
// manager.
func (n *nodeDaemon) newPulse(instance string) *pulse.Watcher {
	var version string
	var watch pulse.Watch // the sockets in the profile of that version
	return &pulse.Watcher{
		Now: n.ctx.Now, Log: n.log, Alive: n.watchdog.Worker("pulse", stuckAfter).Alive,
		Watch: func(ctx context.Context) (pulse.Watch, error) {
			if version != "" && version == n.keeper.Version() {
				return watch, nil
			}
			saved, err := n.Store.Profile().Load(ctx)
			if err != nil {
				return pulse.Watch{}, err
			}
			watched, err := desired.Watched(saved.Desired.Document)
			if err != nil {
				return pulse.Watch{}, err
			}
			// The journal may be a moment behind the keeper. The next call then reads it again.
			version, watch = saved.Desired.Version, watched
			return watch, nil
		},
		Broken:   func() map[string]string { return desired.WhyBroken(n.Root) },
		Drained:  endpoint.Files(n.Health).Drained,
		Busy:     unit.On(n.Root, nil).BusySites,
		SelfTest: n.selfTests.latest.Load,
		Report: func(ctx context.Context, p health.Pulse) error {
			answer, err := n.client.Pulse(ctx, &cluster.PulseRequest{Instance: instance, Pulse: p})
			if err == nil {
				selftest.SaveOut(n.Paths, answer.Out)
			}
			return err
		},
	}
}

// readinessEvery is the interval of reportReadiness.
const readinessEvery = time.Second

// reportReadiness calls saveReadiness every second until ctx ends, and logs when the result changes.
// hasBaseline reports whether the node has replayed the baseline; it is nil on the manager.
func (d *daemonBase) reportReadiness(ctx context.Context, mounts func() []converge.MountHealth, hasBaseline func() bool) error {
	lastLogged := ""
	for {
		began := d.ctx.Now()
		var readiness endpoint.Readiness
		err := panics.Try(d.log, "readiness check", func() (err error) { readiness, err = d.saveReadiness(mounts, hasBaseline); return err })
		took := d.ctx.Now().Sub(began)
		switch {
		case err != nil && err.Error() != lastLogged:
			lastLogged = err.Error()
			d.log.Error("cannot update the health endpoint", "error", err)
		case err == nil && readiness.Reason != lastLogged:
			lastLogged = readiness.Reason
			d.log.Info("updated the health endpoint", "unready", lastLogged)
		}
		if wait.Sleep(ctx, wait.PollInterval(readinessEvery, took)) != nil {
			return nil
		}
	}
}

// saveReadiness decides whether this server may take traffic, by its profile, its mounts and the baseline,
// and writes that to the file of the health endpoint. Without an endpoint it does nothing.
func (d *daemonBase) saveReadiness(mounts func() []converge.MountHealth, hasBaseline func() bool) (readiness endpoint.Readiness, err error) {
	files := endpoint.Files(d.Health)
	if !files.Wanted() {
		return readiness, nil
	}
	former, err := files.Readiness()
	if err != nil {
		return readiness, err
	}
	var baseline *cluster.Progress
	if hasBaseline != nil && !hasBaseline() {
		baseline = &cluster.Progress{}
	}
	status := d.keeper.Status()
	eligibility := desired.Eligible(d.keeper.Desired(), &status, mounts(), baseline)
	readiness = former.Next(eligibility.Unready, eligibility.Unfit)
	readiness.Broken = map[string]string{}
	maps.Copy(readiness.Broken, desired.WhyBroken(d.Root))
	maps.Copy(readiness.Broken, selftest.Out(d.Paths)) // The manager has compared this server with the others.
	return readiness, files.WriteReadiness(readiness)
}

// factsEvery is the interval at which a node checks for changes of its
// addresses, host name and release of the system.
const factsEvery = 10 * time.Second

// changingFacts holds the facts about this node; it implements replay.Facts.
type changingFacts struct {
	root  string
	given []netip.Addr // the address that was given at setup, if any; see host.Read
	log   *slog.Logger

	changed wait.Signal
	latest  atomic.Pointer[host.Facts]
	failed  string // the last logged error
}

// Facts implements replay.Facts.
func (f *changingFacts) Facts() *host.Facts { return f.latest.Load() }

// Changed implements replay.Facts.
func (f *changingFacts) Changed() <-chan struct{} { return f.changed }

// read reads the facts about this server, and sets f.changed if they differ from the last ones. It leaves out
// users and services, which only a join needs. It logs each error once.
func (f *changingFacts) read() {
	read, err := host.Read(f.root, f.given...)
	if err != nil {
		if err.Error() != f.failed {
			f.failed = err.Error()
			f.log.Warn("cannot read this server's system information", "error", err)
		}
		return
	}
	f.failed = ""
	read.Users, read.Services = nil, nil
	if !reflect.DeepEqual(f.latest.Load(), &read) {
		f.latest.Store(&read)
		f.changed.Set()
	}
}

// run calls read at intervals until ctx is done.
func (f *changingFacts) run(ctx context.Context) error {
	for wait.Sleep(ctx, factsEvery) == nil {
		f.read()
	}
	return nil
}
