package replay

import (
	"cmp"
	"context"
	"log/slog"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// MountWatcher provides the health of the node's mounts. storage.Watcher implements it.
type MountWatcher interface {
	Changed() <-chan struct{}
	Checked() (health []converge.MountHealth, epoch uint64)
}

// Reporter sends the results of attempts to the manager as soon as they are in the journal. What
// fails is sent again, in order.
type Reporter struct {
	Manager  ManagerClient
	Replayer *Replayer
	Profile  Profile      // nil: the node has none
	Mounts   MountWatcher // of the shared storage; nil: not reported
	Facts    Facts        // nil: not reported
	Instance string
	Log      *slog.Logger
	Extend   func(*cluster.Status) // adds what other parts of the node report; may be nil

	known   *host.Facts // the facts that the manager has
	knownBy uint64      // the value of Replayer.managerReturns then: a manager that was away may have lost them
}

// Facts provides the facts about this server.
type Facts interface {
	Facts() *host.Facts       // another pointer when they have changed; nil: they cannot be read
	Changed() <-chan struct{} // receives when Facts has changed
}

// round reports once. If the manager is silent or refuses the node itself, the fetcher has a condition for that. So the
// round only counts as failed if the report is at fault.
func (r *Reporter) round(ctx context.Context) error {
	var sendErr error
	err := daemon.QuietRound(ctx, r.Log, "cannot report to the manager", func(ctx context.Context) error {
		sendErr = r.Once(ctx)
		if cluster.ReasonOf(sendErr) == cluster.RefusedMalformed {
			return sendErr
		}
		return nil
	})
	return cmp.Or(err, sendErr)
}

// Run reports until ctx is done.
func (r *Reporter) Run(ctx context.Context) error {
	if err := r.Replayer.WaitLoaded(ctx); err != nil {
		return nil // the daemon ends
	}
	// The channel of a part that the node does not have is nil, and never receives.
	var profile, mounts, facts <-chan struct{}
	if r.Profile != nil {
		profile = r.Profile.Changed()
	}
	if r.Mounts != nil {
		mounts = r.Mounts.Changed()
	}
	if r.Facts != nil {
		facts = r.Facts.Changed()
	}
	tries := newTries()
	for {
		began := r.Replayer.Now()
		err := r.round(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			// Fetcher logs why the manager does not answer, but not what is wrong with the
			// report.
			failing := tries.Failing()
			pause := tries.Failed(min(r.Replayer.Now().Sub(began), maxCost))
			if reason := cluster.ReasonOf(err); refusalLasts(reason) {
				pause = wait.Jitter(refusedWait)
				if reason == cluster.RefusedMalformed && !failing {
					r.Log.Error("the manager rejected this node's report", "error", err)
				}
			}
			_, _ = wait.For(ctx, r.Replayer.managerBack, pause)
			continue
		}
		tries.Reset()
		select {
		case <-ctx.Done():
			return nil
		case <-r.Replayer.Changed():
		case <-profile:
		case <-mounts:
		case <-facts:
		}
	}
}

// Once reports the status and the attempts that the manager does not have: all, unless the queue goes on.
func (r *Reporter) Once(ctx context.Context) error {
	for first := true; ; first = false {
		// ReportAfter has asked to repeat attempts.
		if after := r.Replayer.anew.Swap(nil); after != nil {
			r.Replayer.reported.Store(min(*after, r.Replayer.reported.Load()))
		}
		status := r.Replayer.Status() // first, so that the report has the attempts at the entries that are done
		attempts, last, err := r.Replayer.Journal.Unreported(ctx, r.Replayer.reported.Load(), cluster.MaxAttempts)
		// The first report is sent also without attempts, for the status.
		if err != nil || len(attempts) == 0 && !first {
			return err
		}
		report := &cluster.Report{Instance: r.Instance, Status: status, Attempts: attempts}
		returns := r.Replayer.managerReturns.Load()
		var facts *host.Facts
		if r.Facts != nil {
			facts = r.Facts.Facts()
		}
		if facts != r.known || returns != r.knownBy { // else the manager has them
			report.Facts = facts
		}
		if r.Profile != nil {
			profile := r.Profile.Status()
			report.Status.Profile = &profile
		}
		if r.Mounts != nil {
			report.Status.Mounts, report.Status.MountsEpoch = r.Mounts.Checked()
		}
		if r.Extend != nil {
			r.Extend(&report.Status)
		}
		if err := r.Manager.Report(ctx, report); err != nil {
			return err
		}
		r.known, r.knownBy = facts, returns
		r.Replayer.reported.Store(last)
		// Results that have come meanwhile wait for the next report, or a busy queue would send one for each.
		if n := len(attempts); n > 0 && attempts[n-1].Seq >= status.Done && r.Replayer.reportDue.Load() {
			return nil
		}
	}
}
