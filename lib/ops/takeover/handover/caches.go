package handover

import (
	"context"
	"os"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/ops/caches"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
)

// forwardedCaches returns the caches that move with the manager's role.
func (r *Role) forwardedCaches() []caches.Cache {
	if r.Server.Sandboxed() {
		return nil
	}
	return caches.Parse(r.Server.LatestConfig().Database.LocalhostCaches...)
}

// stopCaches stops Redis, which then saves its data for the standby.
func (r *Role) stopCaches(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, caches.UnitLimit)
	defer cancel()
	began := r.Server.Now()
	if err := caches.Stop(ctx, r.forwardedCaches()); err != nil {
		return fault.Hint(err, "on the manager, check in its log whether it can save its data")
	}
	r.cachesStopped.Store(&began)
	return nil
}

// resumeCaches undoes stopCaches.
func (r *Role) resumeCaches(ctx context.Context) {
	r.cachesStopped.Store(nil)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), caches.UnitLimit)
	defer cancel()
	_ = daemon.Try(ctx, r.Log, "cannot start the caches again", func(ctx context.Context) error {
		return caches.Resume(ctx, r.forwardedCaches())
	})
}

// SendCaches returns a connection with the data that the caches have saved in this switchover.
func (r *Role) SendCaches() (*os.File, error) {
	stopped := r.cachesStopped.Load()
	if stopped == nil {
		return nil, cluster.Refuse(cluster.RefusedFailed, "", "the manager has cancelled the switchover")
	}
	return standby.Converse(r.Lifetime, r.Log, "the data of the caches", func(conn *os.File) error {
		err := caches.Send(conn, r.forwardedCaches(), *stopped)
		if err != nil {
			r.Log.Warn("cannot send the data of the caches to the standby", "error", err)
		}
		return err
	})
}
