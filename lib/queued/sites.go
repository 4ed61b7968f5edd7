package queued

import (
	"context"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Times at which a node checks its sites by itself.
const (
	inspectEvery = time.Hour        // on average
	inspectAgain = 10 * time.Second // after a fault, if the queue has gone on, and after a first error
	inspectRetry = time.Minute      // after further errors
)

// inspection checks the sites on a node, when the manager orders it and now and then.
type inspection struct {
	*nodeDaemon
	inspector *desired.Inspector
	wake      wait.Signal
	asked     atomic.Uint64 // the last request, cluster.Orders.SiteCheck
	report    atomic.Pointer[site.Report]
	cache     atomic.Value // site.CacheCounts
	stumbled  bool         // only the last check has failed, as it may while the server boots; the next one precedes an alert
}

// handle handles the manager's order to check the sites. It does not wait for the check.
func (i *inspection) handle(orders cluster.Orders) {
	if i.asked.Swap(orders.SiteCheck) != orders.SiteCheck {
		i.wake.Set()
	}
}

// extend adds the report to the node's status. An empty report, before the first check, shows that
// this node can check its sites.
func (i *inspection) extend(s *cluster.Status) {
	s.Sites, s.SiteFormat = i.report.Load(), site.Format
	s.Cache, _ = i.cache.Load().(site.CacheCounts)
}

// run checks the sites until ctx is done.
func (i *inspection) run(ctx context.Context) error {
	if err := i.replayer.WaitLoaded(ctx); err != nil {
		return nil // the daemon ends
	}
	for {
		before := i.signs()
		i.once(ctx)
		if !i.wait(ctx, before) {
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

func (i *inspection) signs() signs {
	units, mounts := unit.On(i.Root, nil), i.mounts.Health()
	return signs{len(units.Notices()), units.CacheActive(), len(mounts) > 0 && converge.WorstMount(mounts) == nil}
}

// outdate reports whether the changes since before outdate a report. A share that fails has an alert of its own. A
// share that comes up, as after a boot, may have ended the report's faults.
func (s signs) outdate(r *site.Report, before signs) bool {
	return s.notices != before.notices || s.caching != before.caching || s.mounted && !before.mounted && r.Count() > 0
}

// once checks the sites, and puts the result into the node's status. A check that is cut short reports
// nothing.
func (i *inspection) once(ctx context.Context) {
	select {
	case <-i.wake: // this check answers all orders until now
	default:
	}
	asked := i.asked.Load()
	var report *site.Report
	err := panics.Try(i.log, "site check", func() error { report = i.inspector.Inspect(ctx); return nil })
	if err != nil {
		report = &site.Report{Error: err.Error()}
	}
	if ctx.Err() != nil {
		return
	}
	report.Seen = asked
	previous, current := i.report.Swap(report), report
	i.stumbled = current.Error != "" && previous.Error == ""
	i.replayer.WakeReporter()

	// Log changes.
	switch {
	case current.Error != "" && current.Error != previous.Error:
		i.log.Error("cannot check the sites", "error", current.Error)
	case current.Count() > 0 && current.Count() != previous.Count():
		i.log.Warn("sites have drifted from their applied state", "faults", current.Count(), "first", current.Drifts[0].Description)
	case current.Count() == 0 && previous.Count() > 0:
		i.log.Info("the sites match their applied state again")
	}
}

// wait waits until the next check of the sites is due, and returns true; it returns false when ctx ends. A
// check is due on an order, after about inspectEvery, or if its result may have changed. before has the
// signs from before the last check. Meanwhile, it keeps the counts of the page cache up to date.
func (i *inspection) wait(ctx context.Context, before signs) bool {
	checkedAt := i.ctx.Now()
	due, again := time.NewTimer(wait.Jitter(inspectEvery)), time.NewTicker(inspectAgain)
	defer due.Stop()
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-i.wake:
			return true
		case <-due.C:
			return true
		case <-again.C:
			counts := unit.On(i.Root, nil).CacheReport(ctx).Total
			if reported, _ := i.cache.Swap(counts).(site.CacheCounts); reported != counts {
				i.replayer.WakeReporter()
			}
			report, now := i.report.Load(), i.signs()
			if i.stumbled || isCheckDue(report, i.replayer.Status().Done, i.ctx.Now().Sub(checkedAt)) || now.outdate(report, before) {
				return true
			}
		}
	}
}

// isCheckDue reports whether the result may have changed since the check. done is the last entry
// that the node has replayed, and ago the time since the check.
func isCheckDue(r *site.Report, done uint64, ago time.Duration) bool {
	return r.Count() > 0 && r.Done != done || (r.Error != "" || len(r.Failing) > 0) && ago >= inspectRetry
}
