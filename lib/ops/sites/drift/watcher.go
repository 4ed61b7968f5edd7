package drift

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Times at which a node checks its sites by itself.
const (
	inspectEvery = time.Hour        // on average
	inspectAgain = 10 * time.Second // after a new fault, if the queue has gone on, and after the first errors
	inspectRetry = time.Minute      // after further errors
)

// quickRetries is how many failed checks in a row are repeated after inspectAgain. They span the delay of an alert, so
// that a check that is slow only while the server boots does not raise one.
const quickRetries = 5

// Watcher checks the sites on a node, at intervals and when the manager asks.
type Watcher struct {
	Server   *local.Server
	Log      *slog.Logger
	Replayer *replay.Replayer
	Mounts   func() []converge.MountHealth

	inspector *Inspector
	wake      wait.Signal
	asked     atomic.Uint64 // the number of the last request
	report    atomic.Pointer[site.Report]
	cache     atomic.Value // site.CacheCounts
	failures  int          // the number of checks in a row that have failed
	since     time.Time    // when the number of faults last changed

	hasFailingSite bool // the last check has found a site whose program fails
}

// Init prepares the watcher for use, and returns it.
func (w *Watcher) Init() *Watcher {
	w.inspector = &Inspector{Server: w.Server, Now: w.Server.Now, Done: func() uint64 { return w.Replayer.Status().Done }}
	w.wake = wait.NewSignal()
	w.report.Store(&site.Report{})
	return w
}

// Request starts a check unless this request or a later one has arrived before, and reports whether it has. It implements
// cluster.SiteCheckService.
func (w *Watcher) Request(_ context.Context, number uint64) bool {
	for last := w.asked.Load(); last < number; last = w.asked.Load() {
		if w.asked.CompareAndSwap(last, number) {
			w.wake.Set()
			return true
		}
	}
	return false
}

// Extend adds the report to the node's status. It is empty before the first check.
func (w *Watcher) Extend(s *cluster.Status) {
	s.Sites = w.report.Load()
	s.Cache, _ = w.cache.Load().(site.CacheCounts)
}

// Run checks the sites until ctx is done.
func (w *Watcher) Run(ctx context.Context) error {
	if err := w.Replayer.WaitLoaded(ctx); err != nil {
		return nil // the daemon ends
	}
	for {
		before := w.signs()
		w.Once(ctx)
		if !w.wait(ctx, before) {
			return nil
		}
	}
}

// signs summarizes what can change without an order or a queue entry, and calls for a new check.
type signs struct {
	notices int // from iwx-sited
	caching bool
	mounted bool // all shares are known to be healthy
}

func (w *Watcher) signs() signs {
	units, mounts := unit.On(w.Server.Root, nil), w.Mounts()
	return signs{len(units.Notices()), units.CacheActive(), len(mounts) > 0 && converge.WorstMount(mounts) == nil}
}

// outdate reports whether the changes since before outdate a report. A share that fails has an alert of its own. A
// share that comes up, as after a boot, may have ended the report's faults.
func (s signs) outdate(r *site.Report, before signs) bool {
	return s.notices != before.notices || s.caching != before.caching || s.mounted && !before.mounted && r.Count() > 0
}

// Once checks the sites, and puts the result into the node's status. A check that is cut short reports
// nothing.
func (w *Watcher) Once(ctx context.Context) {
	select {
	case <-w.wake: // this check answers all orders until now
	default:
	}
	asked := w.asked.Load()
	var report *site.Report
	var warnings []condition.Condition
	err := panics.Try(w.Log, "site check", func() error {
		report, warnings = w.inspector.Inspect(ctx)
		return nil
	})
	if err != nil {
		report = &site.Report{Error: err.Error()}
	}
	if ctx.Err() != nil {
		return
	}
	// The warnings go first, so that a status which answers a request has them.
	w.Server.Board.Set("sites", warnings)
	w.hasFailingSite = slices.ContainsFunc(warnings, func(c condition.Condition) bool { return c.State == stateFailing })
	report.Seen = asked
	previous, current := w.report.Swap(report), report
	w.failures++
	if current.Error == "" {
		w.failures = 0
	}
	if current.Count() != previous.Count() {
		w.since = w.Server.Now()
	}
	w.Replayer.WakeReporter()

	// Log changes.
	switch {
	case current.Error != "" && current.Error != previous.Error:
		w.Log.Error("cannot check the sites", "error", current.Error)
	case current.Count() > 0 && current.Count() != previous.Count():
		w.Log.Warn("sites have drifted from their applied state", "faults", current.Count(), "first", current.Drifts[0].Description)
	case current.Count() == 0 && previous.Count() > 0:
		w.Log.Info("the sites match their applied state again")
	}
}

// wait waits until the next check of the sites is due, and returns true; it returns false when ctx ends. A
// check is due on an order, after about inspectEvery, or if its result may have changed. before has the
// signs from before the last check. Meanwhile, it keeps the counts of the page cache up to date.
func (w *Watcher) wait(ctx context.Context, before signs) bool {
	checkedAt := w.Server.Now()
	due, again := time.NewTimer(wait.Jitter(inspectEvery)), time.NewTicker(inspectAgain)
	defer due.Stop()
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-w.wake:
			return true
		case <-due.C:
			return true
		case <-again.C:
			counts := unit.On(w.Server.Root, nil).CacheReport(ctx).Total
			if reported, _ := w.cache.Swap(counts).(site.CacheCounts); reported != counts {
				w.Replayer.WakeReporter()
			}
			report, now := w.report.Load(), w.signs()
			ago := w.Server.Now().Sub(checkedAt)
			if isCheckDue(report, w.failures, w.Replayer.Status().Done, ago) || now.outdate(report, before) {
				return true
			}
			if isRecheckDue(report, checkedAt.Sub(w.since), ago) || w.hasFailingSite && ago >= inspectRetry {
				return true
			}
		}
	}
}

// isCheckDue reports whether the result may have changed since the check. failures counts the failed checks in a row,
// done is the last entry that the node has replayed, and ago the time since the check.
func isCheckDue(r *site.Report, failures int, done uint64, ago time.Duration) bool {
	if failures > 0 && failures <= quickRetries {
		return true
	}
	return r.Count() > 0 && r.Done != done || r.Error != "" && ago >= inspectRetry
}

// isRecheckDue reports whether faults should be checked again although nothing is known to have changed. Those that
// appear during a boot or a rejoin usually end within a minute, so the pauses start short and double. lasted is how
// long the faults had been known at the check, and ago the time since then.
func isRecheckDue(r *site.Report, lasted, ago time.Duration) bool {
	return r.Count() > 0 && ago >= lasted
}
