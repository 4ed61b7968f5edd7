package services

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/packages"
	"iwx/lib/sys/systemd"
)

// Profile is the part of converge.Keeper that a Watcher reads.
type Profile interface {
	Desired() []converge.Item
	Status() converge.Status
}

// Watcher finds the services that have been down for longer than a restart takes, or keep crashing.
type Watcher struct {
	Server    *local.Server
	Profile   Profile
	Switching func() bool // reports a switchover, which stops services on purpose; may be nil

	// These are systemd.Look and systemd.LastError, except in tests.
	Look      func(ctx context.Context, units ...string) (*systemd.Snapshot, error)
	LastError func(ctx context.Context, unit string) string

	started time.Time
	outages map[string]*outage // by unit
}

// outage is what is known about one unit.
type outage struct {
	systemd.Outage
	how, why string // a failure in words, and its last error
}

// Pause returns the time until the next round. That comes sooner while a service is down, to notice its return.
func (w *Watcher) Pause(error) time.Duration {
	restart := w.Server.LatestConfig().Cluster.RestartTime
	for _, o := range w.outages {
		if !o.Since.IsZero() {
			return max(restart/8, time.Second)
		}
	}
	return restart / 2
}

// Find implements board.Find. It starts a program only to read the journal of a newly failed unit.
func (w *Watcher) Find(ctx context.Context, last []condition.Condition) ([]condition.Condition, error) {
	here := server{w.Server.Latest(), w.Profile.Desired()}
	list := here.services()
	if w.started.IsZero() {
		w.resume(list, last)
	}
	if w.Server.Now().Sub(w.started) >= systemd.LoopMemory {
		_ = os.Remove(w.Server.DaemonAlerted) // It usually does not exist.
	}
	var units []string
	for _, s := range list {
		units = append(units, s.units...)
	}
	if units == nil {
		clear(w.outages)
		return nil, nil
	}
	snapshot, err := w.Look(ctx, units...)
	if err != nil {
		return nil, err
	}
	if snapshot.ShuttingDown || w.Switching != nil && w.Switching() {
		w.forgetUnreported()
		return last, nil
	}

	outages := map[string]*outage{}
	var failed []condition.Condition
	for i := range list {
		s := &list[i]
		w.observe(ctx, s, snapshot, outages)
		at := slices.IndexFunc(s.units, func(unit string) bool { return outages[unit] != nil && outages[unit].Failed })
		if at >= 0 {
			failed = append(failed, w.describe(ctx, s, snapshot.Units[s.units[at]], outages[s.units[at]]))
		}
	}
	w.outages = outages
	return failed, nil
}

// resume takes over the failures that the previous daemon has found. Otherwise each would end, and be reported again.
func (w *Watcher) resume(list []service, last []condition.Condition) {
	w.started, w.outages = w.Server.Now(), map[string]*outage{}
	for i := range list {
		at := slices.IndexFunc(last, func(c condition.Condition) bool { return c.Item == list[i].name() })
		if at < 0 {
			continue
		}
		for _, unit := range list[i].units { // Those that run recover in this round.
			w.outages[unit] = &outage{Outage: systemd.Outage{Since: last[at].Since, Failed: true}}
		}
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

// describe returns the condition of a service with a unit that has failed.
func (w *Watcher) describe(ctx context.Context, s *service, unit systemd.Unit, o *outage) condition.Condition {
	how := howItFails(unit, o)
	if how != o.how {
		o.how, o.why = how, ""
		if !unit.Stopped() {
			o.why = fault.Shorten(w.LastError(ctx, unit.Name), longestError)
		}
	}
	name := strings.TrimSuffix(unit.Name, ".service")
	c := condition.Condition{
		Kind: condition.KindService, Item: s.name(), State: "down", Severity: condition.Failed, Since: o.Since,
		Detail: s.loss + "; " + unit.Name + " " + o.how, Hint: "on {nodes}: systemctl start " + name,
	}
	if s.minor {
		c.Severity = condition.Warning
	}
	if unit.Load == "masked" {
		c.Hint = "on {nodes}: systemctl unmask " + name + "; systemctl start " + name
	}
	if o.why != "" {
		c.Detail += ": " + o.why
		c.Hint += "\non {nodes}, for its log: journalctl -u " + name
	}
	return c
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
