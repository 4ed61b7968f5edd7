package reload

import (
	"context"
	"errors"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/wait"
)

// KnowsWebServer reports whether iwx reloads a web server here, and so looks after its old processes.
func (r *Reloader) KnowsWebServer() bool { return r.knowsWeb.Load() }

// workerWatch finds out when a web server may have old processes, without examining any.
type workerWatch struct {
	workers         []string
	changed, looked time.Time
}

// isLookDue reports whether the processes have to be examined now. Every reload, also one that iwx knows nothing about,
// starts new workers, and the former ones become old a moment before or after that.
func (w *workerWatch) isLookDue(servers []*vhost.Server, now time.Time) bool {
	const moment = 5 * time.Second
	var workers []string
	for _, web := range servers {
		workers = append(workers, web.Workers()...)
	}
	if !slices.Equal(workers, w.workers) {
		w.workers, w.changed = workers, now
	}
	due := wait.Since(w.changed, now) < moment || wait.Since(w.looked, now) >= daemon.SafetyNet ||
		slices.ContainsFunc(servers, (*vhost.Server).HadOld)
	if due {
		w.looked = now
	}
	return due
}

// EndOld ends the web servers' old processes that have reached a limit. The daemon calls it every second.
func (r *Reloader) EndOld(ctx context.Context) error {
	if !r.workers.isLookDue(vhost.Find(r.Server.Root), r.Server.Now()) {
		return nil
	}
	return r.Limiter().endOld(ctx, func(program string, e vhost.Ending) {
		r.Log.Warn("cut the open requests of an old web server process", "program", program, "pid", e.PID,
			"connections", e.Connections, "age", e.Age.Round(time.Second), "reason", e.Reason)
	})
}

// endOld calls vhost.Server.EndOld for the web servers that iwx has ever reloaded, and ended for each process.
func (l Limiter) endOld(ctx context.Context, ended func(program string, e vhost.Ending)) error {
	list, err := l.Server.Store.Reloads(ctx)
	for _, r := range list {
		web := l.webServer(&r)
		if web == nil {
			continue
		}
		waits := r.Pending() && r.Waits == state.WaitOld
		endings, failed := web.EndOld(vhost.Pressure{Now: l.Now(), Grace: l.Server.Config.Site.ReloadGrace, ReloadWaits: waits})
		for _, e := range endings {
			ended(r.Name, e)
		}
		err = errors.Join(err, failed)
	}
	return err
}

// lacksRoom reports whether a reload has to wait until old processes have ended, and saves that as the reason.
func (l Limiter) lacksRoom(ctx context.Context, r *state.Reload) (bool, error) {
	web := l.webServer(r)
	if web == nil || !web.IsCrowded() {
		return false, nil
	}
	if r.Waits == state.WaitOld {
		return true, nil
	}
	return true, l.Server.Store.SaveReloadWait(ctx, r, state.WaitOld)
}

// reloadAlone does the daemon's work for a reload that is due: it makes room, and reloads if there is enough.
func (l Limiter) reloadAlone(ctx context.Context, r *state.Reload) error {
	// A server whose processes cannot be examined is reloaded anyway.
	_ = l.endOld(ctx, func(program string, e vhost.Ending) {
		l.Server.Warnf("cut the open requests of the old %s process %d: %s", program, e.PID, e.Reason)
	})
	if crowded, err := l.lacksRoom(ctx, r); crowded {
		return err
	}
	_, err := l.reload(ctx, r)
	return err
}

// webServer returns the web server that r is about, or nil if it is another program or no longer installed.
func (l Limiter) webServer(r *state.Reload) *vhost.Server {
	servers := vhost.Find(l.Server.Root)
	i := slices.IndexFunc(servers, func(web *vhost.Server) bool { return web.Name == r.Name })
	if r.Kind != cluster.KindWeb || i < 0 {
		return nil
	}
	return servers[i]
}
