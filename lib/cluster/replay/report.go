package replay

import (
	"context"
	"log/slog"

	"iwx/lib/cluster"
	"iwx/lib/converge/nfs"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Reporter sends the results of attempts to the manager as soon as they are in the journal. What
// fails is sent again, in order.
type Reporter struct {
	Manager  ManagerClient
	Replayer *Replayer
	Profile  Profile      // nil: the node has none
	Mounts   *nfs.Watcher // of the shared storage; nil: not reported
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

// Run reports until ctx is done.
func (p *Reporter) Run(ctx context.Context) error {
	if err := p.Replayer.WaitLoaded(ctx); err != nil {
		return nil // the daemon ends
	}
	// The channel of a part that the node does not have is nil, and never receives.
	var profile, mounts, facts <-chan struct{}
	if p.Profile != nil {
		profile = p.Profile.Changed()
	}
	if p.Mounts != nil {
		mounts = p.Mounts.Changed()
	}
	if p.Facts != nil {
		facts = p.Facts.Changed()
	}
	tries := newTries()
	for {
		began := p.Replayer.Now()
		err := panics.Try(p.Log, "report to the manager", func() error { return p.Once(ctx) })
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			// Fetcher logs why the manager does not answer, but not what is wrong with the
			// report.
			failing := tries.Failing()
			pause := tries.Failed(min(p.Replayer.Now().Sub(began), maxCost))
			if reason := cluster.ReasonOf(err); lasts(reason) {
				pause = wait.Jitter(refusedWait)
				if reason == cluster.RefusedMalformed && !failing {
					p.Log.Error("the manager refuses this node's report", "error", err)
				}
			}
			_ = wait.Sleep(ctx, pause)
			continue
		}
		tries.Reset()
		select {
		case <-ctx.Done():
			return nil
		case <-p.Replayer.Changed():
		case <-profile:
		case <-mounts:
		case <-facts:
		}
	}
}

// Once reports the status and all attempts that the manager does not have.
func (p *Reporter) Once(ctx context.Context) error {
	for first := true; ; first = false {
		if after := p.Replayer.anew.Swap(nil); after != nil {
			p.Replayer.reported.Store(min(*after, p.Replayer.reported.Load()))
		}
		attempts, last, err := p.Replayer.Journal.Unreported(ctx, p.Replayer.reported.Load(), cluster.MaxAttempts)
		if err != nil || len(attempts) == 0 && !first {
			return err
		}
		report := &cluster.Report{Instance: p.Instance, Attempts: attempts}
		by := p.Replayer.managerReturns.Load()
		var facts *host.Facts
		if p.Facts != nil {
			facts = p.Facts.Facts()
		}
		if facts != p.known || by != p.knownBy { // else the manager has them
			report.Facts = facts
		}
		report.Status = p.Replayer.Status()
		if p.Profile != nil {
			profile := p.Profile.Status()
			report.Status.Profile = &profile
		}
		if p.Mounts != nil {
			report.Status.Mounts = p.Mounts.Health()
		}
		if p.Extend != nil {
			p.Extend(&report.Status)
		}
		if err := p.Manager.Report(ctx, report); err != nil {
			return err
		}
		p.known, p.knownBy = facts, by
		p.Replayer.reported.Store(last)
	}
}
