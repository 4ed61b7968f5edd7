package takeover

import (
	"context"
	"path/filepath"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/database/replication"
	"iwx/lib/local"
	"iwx/lib/site/job"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// This file has the standby's side of replacing a manager that answers, but is broken. monitor.go has the manager's.

// acceptLoss is the hint for a standby that would be no complete replacement.
const acceptLoss = "repair the manager, or accept that, on the standby: iwx-standby promote --force"

// CheckSuccessor fails unless the standby s works, and has all commits of a broken manager. It waits up to limit for
// the replica to apply them.
func CheckSuccessor(ctx context.Context, s *local.Server, spec standby.Spec, end failover.LogEnd, limit time.Duration) error {
	if readOnly, full := checkDisks(s, []string{spec.Directory}); readOnly != "" {
		return fault.Hint(fault.New(fault.Failed, "the standby's disk with %s is read-only", readOnly), "on the standby: dmesg")
	} else if full != "" {
		return fault.Hint(fault.New(fault.Failed, "the standby's disk is full"), "on the standby: df -h %s", full)
	}
	mirror, err := standby.ReadState(filepath.Join("/", s.Root, spec.Directory))
	for _, lack := range mirror.Lacks {
		if lack.Vital {
			return fault.Hint(fault.New(fault.Failed, "the standby is not ready: %s: %s", lack.Name, lack.Detail), "on the standby: %s", lack.Hint)
		}
	}
	if err != nil || !mirror.Databases {
		return err
	}
	if err = replication.ReplicaOf(s).HasAll(ctx, end, limit); fault.HintOf(err) == "" {
		return fault.Hint(err, acceptLoss)
	}
	return err
}

// LastWorked returns the time that the standby's copies are measured against: the manager's last answer, or its last
// test write if that was earlier. A manager whose disk hangs may keep answering, but has nothing more to copy.
func LastWorked(answered time.Time, unwritten time.Duration, now time.Time) time.Time {
	if wait.Since(answered, now) < unwritten {
		return now.Add(-unwritten)
	}
	return answered
}

// readReports updates the facts with what the manager has just told this server's daemon. In an automatic failover, it
// also finds out whether the manager's test writes are still overdue here and at the witness.
func (p *promotion) readReports() error {
	saved, err := p.Store.Profile().Load(p.Ctx)
	if err != nil {
		return err
	}
	spec := failover.Of(saved.Desired.Items)
	observed := failover.ReadObserved(p.Run, spec.RingID())
	p.known.Health, p.known.Unwritten = observed.Current(job.Clock()), false
	views := failover.Facts{Unseen: observed.Unwritten(job.Clock())}
	if !p.known.Automatic || views.Unseen < failover.WriteSuspect {
		return nil
	}
	views.Witness, _ = spec.Call(p.Ctx, failover.Witness, failover.Ask) // Without its word, nothing is overdue.
	p.known.Unwritten = views.Unwritten() >= failover.WriteLimit
	p.known.Seen = LastWorked(p.known.Seen, views.Unwritten(), p.Now())
	return nil
}

// sealPatience is how long a failover waits for the seal of a manager whose test writes are overdue.
const sealPatience = 15 * time.Second

// errRecovering is the error for a broken manager that may work again.
func errRecovering() error {
	return fault.New(fault.Failed, "the manager has not stopped its MariaDB, and may be recovering")
}

// awaitSeal waits until the manager has sealed its MariaDB, which it does when it learns of the failover. If its test
// writes are overdue, it may be unable to, and is then treated like a lost manager.
func (p *promotion) awaitSeal() error {
	if err := p.announce(); err != nil {
		return err
	}
	took := wait.Stopwatch()
	return wait.Until(p.Ctx, wait.Every(250*time.Millisecond), func() (done bool, err error) {
		if err := p.readReports(); err != nil {
			return false, err
		}
		health := p.known.Health
		switch {
		case !p.known.fencesBroken():
			return false, errRecovering()
		case health.Sealed:
			return true, nil
		case p.known.Unwritten && (!health.Writes.Regular || took() > sealPatience):
			p.Notef("the manager cannot stop its MariaDB, so it is treated like a lost one")
			return true, nil
		case took() > time.Minute:
			return false, errRecovering()
		}
		return false, nil
	})
}

// compare fails if fencing the broken manager could lose commits, or if it has recovered. With Force, it only warns.
func (p *promotion) compare() error {
	if p.known.Unwritten && !p.known.Health.Comparable() {
		if err := p.checkAsIfLost(); err != nil {
			return fault.Errorf("%s, but %w", p.known.Health.Cause(), err)
		}
	} else if err := p.compareWithLog(); err != nil {
		return err
	}
	if !p.known.Unwritten || p.known.Health.Sealed {
		return nil
	}
	// Nothing keeps this manager from resuming its work, so take a last look before the fence.
	if err := p.readReports(); err != nil {
		return err
	}
	if !p.known.Unwritten {
		return errRecovering()
	}
	return nil
}

// checkAsIfLost checks the replica of a manager that cannot read its binary log. The daemon has verified that it was
// connected until the manager's last test write.
func (p *promotion) checkAsIfLost() error {
	if !p.known.Mirror.Databases {
		return nil
	}
	health := p.known.Health
	return replication.ReplicaOf(p.Server).Intact(p.Ctx, health.Writes.Commits && !health.Sealed)
}

// compareWithLog fails if the replica lacks commits that are in the manager's binary log. With Force, it only warns.
func (p *promotion) compareWithLog() error {
	defer p.AnnounceIfSlow("wait for the database replica to catch up")()
	spec := p.known.Spec
	spec.Directory, _ = filepath.Rel(filepath.Join("/", p.Root), spec.Directory)
	err := CheckSuccessor(p.Ctx, p.Server, spec, p.known.Health.Log, replication.CatchUp)
	final := p.known.Health.Sealed || !p.known.Health.Serving
	if err == nil && p.known.Mirror.Databases && !final { // Another disk may be the broken one, so commits continue until the fence.
		err = replication.ReplicaOf(p.Server).Intact(p.Ctx, true)
	}
	switch {
	case err == nil && p.known.Mirror.Databases && final && !p.known.DryRun:
		p.noteInterrupted(p.known.Health.Log)
		p.replica, p.known.Mirror.Replica = true, p.Now()
		return p.known.Mirror.Write(p.known.Spec.Directory)
	case err == nil:
		return nil
	case p.known.Force && p.Ctx.Err() == nil:
		p.Warnf("%s", fault.Message(err))
		return nil
	}
	return fault.Errorf("%s, but %w", p.known.Health.Cause(), err)
}

// noteInterrupted says so if the replica lacks transactions that were committing when MariaDB failed.
func (p *promotion) noteInterrupted(end failover.LogEnd) {
	if replication.ReplicaOf(p.Server).Lacks(p.Ctx, end) {
		p.Notef("the failure has interrupted the last commits, up to GTID %s; they are left out", end.Position)
	}
}
