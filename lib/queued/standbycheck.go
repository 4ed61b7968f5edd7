package queued

import (
	"context"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/wait"
)

// recheckEvery is the shortest pause between two checks of a standby that has a problem.
const recheckEvery = 5 * time.Second

// lastCheck is when the standby last checked its replica and what it lacks.
type lastCheck struct {
	done  uint64               // the position of the queue at its start
	since func() time.Duration // its end
	took  time.Duration
}

// checkStandby checks the replica and what this standby lacks, and puts the results into status. The caller holds the
// lock of the mirror.
func (n *nodeDaemon) checkStandby(ctx context.Context, spec *standby.Spec, recipient string, thorough bool, status *cluster.MirrorStatus) {
	done, took := n.replayer.Status().Done, wait.Stopwatch()
	_ = n.tryLogged(ctx, "cannot check the database replica", func(ctx context.Context) error { return n.keepReplica(ctx, spec, status) })
	_ = n.tryLogged(ctx, "cannot check what this standby lacks", func(ctx context.Context) error {
		return n.surveyStandby(ctx, spec, recipient, thorough, status)
	})
	n.checked = lastCheck{done, wait.Stopwatch(), took()}
}

// recheckStandby repeats checkStandby between the runs of the mirror while there is a problem, so that the status clears
// soon after the repair. It waits for a running entry, which may be installing what is missing.
func (n *nodeDaemon) recheckStandby(ctx context.Context, spec *standby.Spec, recipient string) {
	last, queue := n.mirrored.Load(), n.replayer.Status()
	if last == nil || n.checked.since == nil || queue.Running != 0 {
		return
	}
	moved := queue.Done != n.checked.done
	broken, rest := last.Replica != nil && last.Replica.Error != "", 5*n.checked.took
	if broken || slices.ContainsFunc(last.Lacks, func(l cluster.Lack) bool { return l.Vital }) {
		rest = min(rest, 2*recheckEvery) // iwx-node edit --standby --wait gives up on a problem that lasts.
	}
	if since := n.checked.since(); since < recheckEvery || since < rest && !moved || !broken && len(last.Lacks) == 0 {
		return
	}
	lock, err := standby.Lock(spec.Directory)
	if err != nil {
		return // a promotion has it
	}
	defer lock.Close()
	if !setup.IsMissing(standby.RejoinFile(spec.Directory)) {
		return
	}
	status := *last
	n.checkStandby(ctx, spec, recipient, moved, &status)
	if ctx.Err() == nil {
		n.mirrored.Store(&status)
		n.replayer.WakeReporter()
	}
}
