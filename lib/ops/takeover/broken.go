package takeover

import (
	"context"
	"path/filepath"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/database"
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
	if err = database.ReplicaOf(s).HasAll(ctx, end, limit); fault.HintOf(err) == "" {
		return fault.Hint(err, acceptLoss)
	}
	return err
}

// reportedHealth returns what the manager has just told this server's daemon.
func (p *promotion) reportedHealth() (failover.Health, error) {
	saved, err := p.Store.Profile().Load(p.Ctx)
	if err != nil {
		return failover.Health{}, err
	}
	spec := failover.Of(saved.Desired.Items)
	return failover.ReadObserved(p.Run, spec.RingID()).Current(job.Clock()), nil
}

// awaitSeal waits until the manager has sealed its MariaDB, which it does when it learns of the failover.
func (p *promotion) awaitSeal() error {
	if err := p.announce(); err != nil {
		return err
	}
	took := wait.Stopwatch()
	return wait.Until(p.Ctx, wait.Every(250*time.Millisecond), func() (sealed bool, err error) {
		if p.known.Health, err = p.reportedHealth(); err == nil && (p.known.Health.Fault == "" || took() > time.Minute) {
			err = fault.New(fault.Failed, "the manager has not stopped its MariaDB, and may be recovering")
		}
		return p.known.Health.Sealed, err
	})
}

// compare fails if fencing the broken manager could lose commits. With Force, it only warns.
func (p *promotion) compare() error {
	defer p.AnnounceIfSlow("wait for the database replica to catch up")()
	spec := p.known.Spec
	spec.Directory, _ = filepath.Rel(filepath.Join("/", p.Root), spec.Directory)
	err := CheckSuccessor(p.Ctx, p.Server, spec, p.known.Health.Log, database.CatchUp)
	final := p.known.Health.Sealed || !p.known.Health.Serving
	if err == nil && p.known.Mirror.Databases && !final { // Another disk may be the broken one, so commits continue until the fence.
		err = database.ReplicaOf(p.Server).Intact(p.Ctx, true)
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
	return fault.Errorf("%s, but %w", p.known.Health.Fault, err)
}

// noteInterrupted says so if the replica lacks transactions that were committing when MariaDB failed.
func (p *promotion) noteInterrupted(end failover.LogEnd) {
	if database.ReplicaOf(p.Server).Lacks(p.Ctx, end) {
		p.Notef("the failure has interrupted the last commits, up to GTID %s; they are left out", end.Position)
	}
}
