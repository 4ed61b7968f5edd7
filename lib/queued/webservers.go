package queued

import (
	"context"
	"errors"
	"time"

	"iwx/lib/desired"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// watchUnits keeps the PHP of sites available where nothing else does, until ctx ends: it starts iwx-sited on a server
// without systemd, and moves sites whose shared PHP-FPM was removed. After an upgrade, it brings the units up to date.
func (d *daemonBase) watchUnits(ctx context.Context) error {
	pause := func(err error) time.Duration {
		if err != nil {
			return time.Minute
		}
		return time.Second
	}
	round, refreshed := 0, false
	return d.repeat(ctx, "cannot run the PHP of sites", pause, func(ctx context.Context) error {
		if units := unit.On(d.Root, nil); !units.HasSystemd() && units.WhyStopped() != "" {
			if err := units.StartDaemon(ctx); err != nil {
				return err
			}
		}
		if round++; round%5 != 1 {
			return nil
		}
		sites, err := desired.RescueSharedPools(ctx, d.Server)
		if sites > 0 {
			d.log.Info("switched sites whose PHP version was removed to a newer version", "sites", sites)
		}
		if !refreshed {
			n, failed := desired.RefreshUnits(ctx, d.Server)
			if n > 0 && failed == nil && unit.On(d.Root, nil).HasSystemd() { // An upgrade leaves the old page cache running.
				failed = systemd.Do(ctx, "try-restart", unit.CacheUnit)
			}
			refreshed, err = failed == nil, errors.Join(err, failed)
		}
		return err
	})
}

// pipesPause is the time for which a customer can block workers of Apache with a named pipe. A
// check takes about a millisecond.
const pipesPause = time.Second

// watchPipes frees workers of Apache that hang on a named pipe, until ctx ends. A request for a named pipe in
// a site blocks a worker for ever, so one customer could stop all sites with some hundred requests.
func (d *daemonBase) watchPipes(ctx context.Context) error {
	free := func() (err error) {
		for _, web := range vhost.Find(d.Root) {
			paths, failed := web.FreeWorkers()
			if len(paths) > 0 {
				d.log.Warn("unblocked web server workers that were stuck on a named pipe", "program", web.Name, "path", paths[0], "workers", len(paths))
			}
			err = errors.Join(err, failed)
		}
		return err
	}
	var calls wait.Calls // A check hangs with the share, and a failover must not wait for it to stop this daemon.
	return d.repeat(ctx, "cannot unblock web server workers", func(error) time.Duration { return pipesPause }, func(ctx context.Context) error {
		_, err := calls.Do(ctx, "pipes", d.ctx.Now(), 0, func(context.Context) error { return panics.Catch(free) })
		return err
	})
}
