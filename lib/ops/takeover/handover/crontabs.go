package handover

import (
	"context"
	"encoding/json"
	"errors"
	"os"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
)

// Serving reports whether this manager has neither been replaced, nor is handing over.
func (r *Role) Serving() bool { return !r.Switching() && r.Successor() == nil }

// ServeCrontabs returns a connection on which the standby with this ID gets the users' crontabs.
func (r *Role) ServeCrontabs(ctx context.Context, id string) (*os.File, error) {
	set, err := crontabs.Collect(ctx, r.Server)
	if err != nil {
		return nil, cluster.Refuse(cluster.RefusedFailed, "", "the manager cannot read the users' crontabs: %s", fault.Message(err))
	}
	r.takesCrontabs.Store(&id)
	return standby.Converse(r.Lifetime, r.Log, "the users' crontabs", func(conn *os.File) error {
		return json.NewEncoder(conn).Encode(set)
	})
}

// checkCrontabs fails if there are crontabs, and the standby's version would not run them.
func (r *Role) checkCrontabs(ctx context.Context) error {
	saved, err := r.Server.Store.Standby(ctx)
	if err != nil {
		return err
	}
	if id := r.takesCrontabs.Load(); id != nil && *id == saved.Node {
		return nil
	}
	hasAny, err := crontabs.HasAny(ctx, r.Server)
	if err != nil || !hasAny {
		return err
	}
	return fault.Hint(errors.New("the standby has not copied the users' crontabs"), "upgrade iwx on the standby; see iwx-upgrade(7)")
}

// holdCrontabs stops the users' cron jobs on a manager that has booted, and may have been replaced meanwhile.
func (r *Role) holdCrontabs(ctx context.Context) {
	_ = daemon.Try(ctx, r.Log, "the users' cron jobs may run twice", func(ctx context.Context) error {
		return crontabs.Hold(ctx, r.Server)
	})
}

// retireCrontabs stops the users' cron jobs on a replaced manager.
func (r *Role) retireCrontabs(ctx context.Context) {
	_ = daemon.Try(ctx, r.Log, "the users' cron jobs may run twice", func(ctx context.Context) error {
		return crontabs.Retire(ctx, r.Server)
	})
}
