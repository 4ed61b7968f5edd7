package services

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/packages"
	"iwx/lib/sys/systemd"
)

// Profile is the part of converge.Keeper that a Watcher reads.
type Profile interface {
	Desired() []converge.Item
	Status() converge.Status
}

// Watcher keeps the services that have failed in the file Paths.Services.
type Watcher struct {
	Server    *local.Server
	Log       *slog.Logger
	Profile   Profile
	Switching func() bool // reports a switchover, which stops services on purpose; may be nil
	Changed   func()      // is called when the file has changed; may be nil

	// These are systemd.Look and systemd.LastError, except in tests.
	Look      func(ctx context.Context, units ...string) (*systemd.Snapshot, error)
	LastError func(ctx context.Context, unit string) string

	started time.Time
	outages map[string]*outage      // by unit
	noted   []cluster.FailedService // the content of the file
}

// outage is what is known about one unit.
type outage struct {
	systemd.Outage
	how, why string // a failure in words, and its last error
}

// Pause returns the time until the next Check. That comes sooner while a service is down, to notice its return.
func (w *Watcher) Pause(error) time.Duration {
	restart := w.Server.LatestConfig().Cluster.RestartTime
	for _, o := range w.outages {
		if !o.Since.IsZero() {
			return max(restart/8, time.Second)
		}
	}
	return restart / 2
}

// Check looks at the services once. It starts a program only to read the journal of a newly failed unit.
func (w *Watcher) Check(ctx context.Context) error {
	if w.started.IsZero() {
		w.resume()
	}
	if w.Server.Now().Sub(w.started) >= systemd.LoopMemory {
		_ = os.Remove(w.Server.DaemonAlerted) // It usually does not exist.
	}
	here := server{w.Server.Latest(), w.Profile.Desired()}
	list := here.services()
	var units []string
	for _, s := range list {
		units = append(units, s.units...)
	}
	if units == nil {
		clear(w.outages)
		return w.note(nil)
	}
	snapshot, err := w.Look(ctx, units...)
	if err != nil {
		return err
	}
	if snapshot.ShuttingDown || w.Switching != nil && w.Switching() {
		w.forgetUnreported()
		return nil
	}

	outages := map[string]*outage{}
	var failed []cluster.FailedService
	for i := range list {
		s := &list[i]
		w.observe(ctx, s, snapshot, outages)
		at := slices.IndexFunc(s.units, func(unit string) bool { return outages[unit] != nil && outages[unit].Failed })
		if at >= 0 {
			failed = append(failed, w.describe(ctx, s, snapshot.Units[s.units[at]], outages[s.units[at]]))
		}
	}
	w.outages = outages
	return w.note(failed[:min(len(failed), cluster.MaxFailedServices)])
}

// resume takes over the failures that the previous daemon has noted. Otherwise each would end, and be reported again.
func (w *Watcher) resume() {
	w.started, w.outages = w.Server.Now(), map[string]*outage{}
	_ = atomicfile.ReadJSON(w.Server.Services, &w.noted) // The file usually does not exist.
	for _, f := range w.noted {
		w.outages[f.Unit] = &outage{Outage: systemd.Outage{Since: cluster.TimeFromMillis(f.Since), Failed: true}}
	}
}

// forgetUnreported gives each service its full time again.
func (w *Watcher) forgetUnreported() {
	for unit, o := range w.outages {
		if !o.Failed {
			delete(w.outages, unit)
		}
	}
}

// observe adds the units of a service to outages, unless it is down and not needed.
func (w *Watcher) observe(ctx context.Context, s *service, snapshot *systemd.Snapshot, outages map[string]*outage) {
	for _, name := range s.units {
		unit := snapshot.Units[name]
		idle := s.onDemand && unit.Stopped() && strings.HasSuffix(name, ".service")
		if unit.Load == "not-found" || idle {
			continue
		}
		o := cmp.Or(w.outages[name], &outage{})
		busy := !unit.Runs() && w.isBusy(snapshot)
		o.Observe(unit, w.Server.Now(), w.Server.LatestConfig().Cluster.RestartTime, busy)
		if !o.Failed {
			o.how = ""
		}
		if o.Since.IsZero() || s.needed == nil || s.needed(ctx) {
			outages[name] = o
		}
	}
}

// isBusy reports whether something is under way that stops services, or has yet to start them.
func (w *Watcher) isBusy(snapshot *systemd.Snapshot) bool {
	return snapshot.Booting || packages.Installing(w.Server.Root) || w.Profile.Status().State() == converge.StatePending
}

// longestError keeps the hint of an alert in sight.
const longestError = 300

// describe returns the report about a unit of a service that has failed.
func (w *Watcher) describe(ctx context.Context, s *service, unit systemd.Unit, o *outage) cluster.FailedService {
	how := howItFails(unit, o)
	if how != o.how {
		o.how, o.why = how, ""
		if !unit.Stopped() {
			o.why = fault.Shorten(w.LastError(ctx, unit.Name), longestError)
		}
	}
	return cluster.FailedService{
		Name: s.name(), Unit: unit.Name, Since: o.Since.UnixMilli(), Loss: s.loss, Minor: s.minor,
		How: o.how, Error: o.why, Masked: unit.Load == "masked",
	}
}

// howItFails returns a few words that stay the same while systemd or iwx keeps trying to start a unit.
func howItFails(unit systemd.Unit, o *outage) string {
	switch {
	case unit.Load == "masked":
		return "is masked"
	case unit.Stopped():
		return "is stopped"
	case unit.GaveUp():
		return "has failed"
	case o.Looping():
		return "keeps restarting"
	}
	return cmp.Or(o.how, "has not come up")
}

// note writes the file if its content has changed.
func (w *Watcher) note(failed []cluster.FailedService) error {
	if slices.Equal(failed, w.noted) {
		return nil
	}
	var err error
	if len(failed) == 0 {
		err = atomicfile.Remove(w.Server.Services)
	} else {
		err = atomicfile.WriteJSON(w.Server.Services, failed)
	}
	if err != nil {
		return err
	}
	for _, f := range missingFrom(w.noted, failed) {
		w.Log.Error("a service is down", "unit", f.Unit, "state", f.How, "error", f.Error)
	}
	for _, f := range missingFrom(failed, w.noted) {
		w.Log.Info("a service is no longer down", "unit", f.Unit)
	}
	w.noted = failed
	if w.Changed != nil {
		w.Changed()
	}
	return nil
}

// missingFrom returns the services of list that known lacks.
func missingFrom(known, list []cluster.FailedService) []cluster.FailedService {
	return slices.DeleteFunc(slices.Clone(list), func(f cluster.FailedService) bool {
		return slices.ContainsFunc(known, func(other cluster.FailedService) bool { return other.Name == f.Name })
	})
}
