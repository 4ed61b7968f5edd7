package balancer

import (
	"context"
	"log/slog"
	"maps"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/health"
	"iwx/lib/lb/pulse"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/control"
	"iwx/lib/site/running"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// NodePulse returns the watcher that sends the state of a node's listening sockets to the manager. The caller sets its
// Log, Alive and SelfTest.
func NodePulse(s *local.Server, keeper *converge.Keeper, manager *api.Client, instance string, exit *Exit) *pulse.Watcher {
	var version string
	var watch pulse.Watch // the sockets in the profile of that version
	return &pulse.Watcher{
		Now: s.Now,
		Watch: func(ctx context.Context) (pulse.Watch, error) {
			if version != "" && version == keeper.Version() {
				return watch, nil
			}
			saved, err := s.Store.Profile().Load(ctx)
			if err != nil {
				return pulse.Watch{}, err
			}
			watched, err := desired.Watched(saved.Desired.Document)
			if err != nil {
				return pulse.Watch{}, err
			}
			// The journal may be a moment behind the keeper. The next call then reads it again.
			version, watch = saved.Desired.Version, watched
			exit.ports.Store(&watched.Ports)
			return watch, nil
		},
		Leaving: exit.leaving.Load,
		Broken:  func() map[string]string { return whyBroken(s.Root) },
		Drained: endpoint.Files(s.Health).Drained,
		Busy:    running.On(s.Root).BusySites,
		Report: func(ctx context.Context, p health.Pulse) error {
			answer, err := manager.Pulse(ctx, &cluster.PulseRequest{Instance: instance, Pulse: p})
			if err == nil {
				pulse.SaveVerdict(s.Paths, answer.Out)
				exit.grace.Store(answer.Grace)
			}
			return err
		},
	}
}

// ForwardPulse returns the manager's handler for pulses, which passes them on to iwx-lb daemon if that runs. A pulse may
// get lost, since the node repeats it within seconds.
func ForwardPulse(s *local.Server, log *slog.Logger) func(context.Context, string, health.Pulse) cluster.PulseAnswer {
	return func(ctx context.Context, id string, p health.Pulse) cluster.PulseAnswer {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		out, err := control.SendPulse(ctx, s.Balance, control.Pulse{Server: id, Pulse: p})
		if err != nil && fault.CodeOf(err) != fault.Busy {
			log.Warn("cannot forward a node's report of its listening sockets", "node", id, "error", err)
		}
		answer := cluster.PulseAnswer{Out: out}
		if p.Leaving && err == nil {
			answer.Grace = graceOf(ctx, s)
		}
		return answer
	}
}

// Readiness tells the health endpoint whether this server may take traffic.
type Readiness struct {
	Server      *local.Server
	Log         *slog.Logger
	Keeper      *converge.Keeper
	Mounts      func() []converge.MountHealth
	HasBaseline func() bool // whether the node has replayed the baseline; nil on the manager
}

// Run updates the endpoint every second for as long as there is one, and logs when the result changes.
func (r *Readiness) Run(ctx context.Context) error {
	lastLogged := ""
	for endpoint.Files(r.Server.Health).Wanted() {
		began := r.Server.Now()
		var readiness endpoint.Readiness
		err := daemon.QuietRound(ctx, r.Log, "cannot update the health endpoint", func(context.Context) (err error) {
			readiness, err = r.save()
			return err
		})
		took := r.Server.Now().Sub(began)
		switch {
		case err != nil && err.Error() != lastLogged:
			lastLogged = err.Error()
			r.Log.Error("cannot update the health endpoint", "error", err)
		case err == nil && readiness.Reason != lastLogged:
			lastLogged = readiness.Reason
			r.Log.Info("updated the health endpoint", "unready", lastLogged)
		}
		if wait.Sleep(ctx, wait.PollInterval(wait.Beat(time.Second), took)) != nil {
			break
		}
	}
	return nil
}

// save decides whether this server may take traffic, by its profile, its mounts and the baseline,
// and writes that to the file of the health endpoint. Without an endpoint it does nothing.
func (r *Readiness) save() (readiness endpoint.Readiness, err error) {
	files := endpoint.Files(r.Server.Health)
	if !files.Wanted() {
		return readiness, nil
	}
	former, err := files.Readiness()
	if err != nil {
		return readiness, err
	}
	var baseline *cluster.Progress
	if r.HasBaseline != nil && !r.HasBaseline() {
		baseline = &cluster.Progress{}
	}
	status := r.Keeper.Status()
	eligibility := desired.Eligible(r.Keeper.Desired(), &status, r.Mounts(), baseline)
	readiness = former.Next(eligibility.Unready, eligibility.Unfit)
	readiness.Broken = map[string]string{}
	maps.Copy(readiness.Broken, whyBroken(r.Server.Root))
	maps.Copy(readiness.Broken, pulse.SavedVerdict(r.Server.Paths)) // The manager has compared this server with the others.
	return readiness, files.WriteReadiness(readiness)
}
