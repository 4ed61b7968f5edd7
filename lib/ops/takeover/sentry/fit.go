package sentry

import (
	"cmp"
	"context"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/ops/takeover"
	"iwx/lib/site/job"
	"iwx/lib/sys/fault"
)

// findObstacle returns why this server could not replace the manager, which last answered at heard, by job.Clock.
func (d *decider) findObstacle(ctx context.Context, spec *failover.Spec, f failover.Facts, heard time.Duration) failover.Problem {
	mirror := standby.Of(d.Keeper.Desired())
	if mirror == nil {
		return failover.ProblemOf(fault.New(fault.Failed, "this server is no longer the standby"))
	}
	if !f.Answers {
		// The fence cannot be tested any more, and a replica that had lost touch looks like any other now.
		return cmp.Or(failover.ProblemOf(d.checkFit(ctx, spec, *mirror, false, heard)), d.saved.Unfit)
	}

	// The copies cannot be more recent than the manager's last write.
	wrote := f.Now - f.Unwritten()
	overdue := f.Unwritten() >= failover.WriteLimit
	if overdue && !f.Health.Comparable() {
		return d.obstacleAsIfLost(ctx, spec, *mirror, f.Health, wrote)
	}
	unfit := failover.ProblemOf(d.checkFit(ctx, spec, *mirror, true, wrote))
	d.remember(unfit, f.Now)
	report := d.Report()
	if f.Health.Comparable() || f.Health.Lasting && f.Health.Veto.Reason == "" {
		// A broken manager's log says more than the replica's connection.
		lacking := failover.ProblemOf(d.checkSuccessor(ctx, *mirror, f))
		if f.Health.Comparable() || f.Unwritten() == 0 {
			d.remember(cmp.Or(lacking, unfit), f.Now)
		}
		return cmp.Or(lacking, report.Fence)
	}
	if report.Tested == "" && spec.Fence.Check() == nil {
		report.Fence.Reason = "the fence has not been tested yet"
	}
	return cmp.Or(report.Fence, unfit)
}

// remember keeps the result of a check for the time when the manager cannot be asked any more.
func (d *decider) remember(unfit failover.Problem, now time.Duration) {
	if d.saved.Unfit.Reason == "" {
		d.saved.UnfitSince = now
	}
	d.saved.Unfit = unfit
}

// obstacleAsIfLost applies the rules for a lost manager to one that cannot tell what it has committed. Its last test
// write, at wrote, takes the place of its last answer. What went wrong after that follows from the manager's fault.
func (d *decider) obstacleAsIfLost(ctx context.Context, spec *failover.Spec, mirror standby.Spec, h failover.Health, wrote time.Duration) failover.Problem {
	if d.saved.UnfitSince > wrote {
		d.saved.Unfit = failover.Problem{}
	}
	return cmp.Or(failover.ProblemOf(d.checkFit(ctx, spec, mirror, h.Writes.Commits, wrote)), d.saved.Unfit)
}

// checkFit fails unless this server could replace a manager that last worked at worked, by job.Clock. running says that
// its MariaDB may still accept writes.
func (d *decider) checkFit(ctx context.Context, spec *failover.Spec, mirror standby.Spec, running bool, worked time.Duration) error {
	if err := spec.Fence.Check(); err != nil {
		return err
	}
	now, clock := d.Server.Now(), job.Clock()
	ran := worked
	if d.outage.Covers(d.saved.Connected, worked) {
		running, ran = false, d.saved.Connected
	}
	err := takeover.CheckReplicaFit(ctx, d.Server, mirror, running, now.Add(ran-clock), now)
	if err == nil && running {
		d.saved.Connected = clock
	}
	return cmp.Or(takeover.CheckFit(d.Server, mirror, now.Add(worked-clock), now), err)
}

// checkSuccessor fails unless this server could replace a broken manager without losing anything.
func (d *decider) checkSuccessor(ctx context.Context, mirror standby.Spec, f failover.Facts) error {
	contact, err := d.Server.Store.Contact(ctx)
	if err != nil {
		return err
	}
	now := d.Server.Now()
	worked := takeover.LastWorked(contact.AnsweredAt, f.Unwritten(), now)
	return cmp.Or(takeover.CheckSuccessor(ctx, d.Server, mirror, f.Health.Log, checkOften), takeover.CheckFit(d.Server, mirror, worked, now))
}
