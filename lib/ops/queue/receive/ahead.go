package receive

import (
	"context"
	"io"
	"log/slog"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/tracked"
)

// Forerunner gets a new node past a command of the baseline that needs a file which was only pushed later. It installs
// the newest files, without their checks and reloads, and has the command tried again.
type Forerunner struct {
	Server *local.Server
	Log    *slog.Logger
	Status func() cluster.Status
	Retry  func(seq uint64) // makes the node try an entry again now, if it is halted there

	head uint64 // the end of the log at the last look
}

// Check does that if the node is halted at such a command, and has got new entries.
func (f *Forerunner) Check(ctx context.Context) error {
	status := f.Status()
	isHalted := status.State == cluster.StateHalted && status.Blocked != nil && status.Blocked.Attempts > 0
	if !isHalted || status.Blocked.Seq >= f.Server.Identity.Start || status.Head == f.head {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	hasChanged, err := f.installNewest(ctx, status.Blocked.Seq)
	if err != nil {
		return err
	}
	f.head = status.Head
	if hasChanged {
		f.Retry(status.Blocked.Seq)
	}
	return nil
}

func (f *Forerunner) installNewest(ctx context.Context, halt uint64) (hasChanged bool, err error) {
	record, err := f.Server.Store.Record(ctx, halt)
	if err != nil || record.IsPush() { // A push looks ahead by itself.
		return false, err
	}
	r, end, err := begin(ctx, f.Server, Delivery{Op: record.OpID, Out: io.Discard})
	if err != nil {
		return false, err
	}
	defer end()
	target := r.newestTarget()
	if target == r.ownTarget() || f.Status().Done >= halt {
		return false, nil
	}
	if r.scanner, err = tracked.NewScanner(ctx, f.Server); err != nil {
		return false, err
	}
	r.contents.Key = r.scanner.Key
	plan, err := r.plan(ctx, target, nil)
	if err != nil || len(plan.files) == 0 {
		return false, err
	}
	if err := plan.fill(ctx); err != nil {
		return false, err
	}
	f.Log.Info("installing the newest files for a command of the baseline", "entry", halt)
	job := plan.job()
	job.Rules, job.Mark.Reached = nil, r.mark.Reached
	return true, r.node.Install(ctx, job, nil, io.Discard)
}
