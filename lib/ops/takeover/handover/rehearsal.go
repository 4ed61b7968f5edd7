package handover

import (
	"context"
	"errors"
	"os"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/database/replication"
	"iwx/lib/ops/balancer"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// cannotSwitch turns the reason against a switchover into a refusal.
func cannotSwitch(err error) error {
	return cluster.Refuse(cluster.RefusedFailed, fault.HintOf(err), "the manager cannot be replaced now: %s", fault.Message(err))
}

// CheckReplaceable returns a refusal if this manager cannot be replaced now.
func (r *Role) CheckReplaceable(ctx context.Context) error {
	if err := r.Server.Store.MayAppend(ctx); err != nil {
		return cannotSwitch(err)
	}
	if err := r.checkCrontabs(ctx); err != nil {
		return cannotSwitch(err)
	}

	// Without iwx-lb daemon, nothing would empty the engine, or fill it again after a failed switchover.
	switch err := balancer.CheckStopped(ctx, r.Server); {
	case err != nil && !r.Server.Balancer().Runs():
		return cannotSwitch(fault.Hint(fault.Errorf("%w, and iwx-lb daemon is not running", err), "on the manager: %s", r.Server.Balancer().Hint()))
	case err != nil && r.Server.Balancer().Hangs():
		return cannotSwitch(fault.Hint(errors.New("iwx-lb daemon is not responding"), "on the manager: %s", r.Server.Balancer().HungHint()))
	}
	return nil
}

// checkWrites fails if a long write would keep MariaDB from becoming read-only.
func (r *Role) checkWrites(ctx context.Context) error {
	here, err := r.Server.Reread(ctx)
	if err != nil {
		return err
	}
	return replication.CheckWrites(ctx, here)
}

// A rehearsal gives a long write this long to finish, and checks seldom, because each check delays the other writes.
const (
	writePatience = 10 * time.Second
	writeCheck    = 5 * time.Second
)

// Rehearse returns a connection on which this manager begins a switchover, but stops nothing. It sends a real backup,
// so both servers find out whether they can do their part.
func (r *Role) Rehearse() (*os.File, error) {
	return standby.Converse(r.Lifetime, r.Log, "the rehearsal of a switchover", func(conn *os.File) error {
		r.handing.Lock()
		defer r.handing.Unlock()
		file := r.switchBackup()
		defer os.Remove(file)
		_ = conn.SetDeadline(r.Server.Now().Add(switchLimit))
		return standby.Yield(conn, func() (string, error) {
			if err := r.writeBackup(r.Lifetime, file, stopLimit); err != nil {
				return "", err
			}
			if err := r.Profiles.UpdateOwn(r.Lifetime); err != nil { // releaseItems depends on it
				return "", fault.Hint(err, "on the manager: iwx-cluster-setup profile")
			}
			for took := wait.Stopwatch(); ; {
				if err := r.checkWrites(r.Lifetime); err == nil || took() > writePatience || wait.Sleep(r.Lifetime, writeCheck) != nil {
					return file, err
				}
			}
		}, func() error { return errors.New("this is only a rehearsal") })
	})
}
