package upkeep

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// UnitWatcher keeps the sites' PHP running in the cases that systemd does not cover.
type UnitWatcher struct {
	Server *local.Server
}

// Check starts iwx-sited on a server without systemd.
func (w *UnitWatcher) Check(ctx context.Context) error {
	units := unit.On(w.Server.Root, nil)
	if units.HasSystemd() || units.WhyStopped() == "" {
		return nil
	}
	return units.StartDaemon(ctx)
}

// PipeWatcher frees the workers of Apache that hang on a named pipe. A request for a pipe in a site blocks a worker for
// ever, so one customer could stop all sites with a few hundred requests.
type PipeWatcher struct {
	Root string
	Now  func() time.Time
	Log  *slog.Logger

	calls wait.Calls // A check hangs with the share, and a failover must not wait for it to stop the daemon.

	filesAtRest map[string]int // by PID: how many files a worker process has open while it has no connection
	searchedAll time.Time
}

// Check frees the workers that are stuck now. Examining hundreds of threads takes milliseconds, so it usually skips the
// processes that are at rest: a stuck thread keeps its visitor's connection open.
func (w *PipeWatcher) Check(ctx context.Context) error {
	free := func() (err error) {
		before, searchAll := w.filesAtRest, wait.Since(w.searchedAll, w.Now()) >= daemon.SafetyNet
		if searchAll {
			w.searchedAll = w.Now()
		}
		w.filesAtRest = map[string]int{}
		suspect := func(pid string) bool {
			open := countOpenFiles(pid)
			atRest := before[pid]
			if searchAll && open != atRest && !vhost.MayHaveConnections(pid) && countOpenFiles(pid) == open {
				atRest = open
			}
			w.filesAtRest[pid] = atRest
			return searchAll || atRest == 0 || open != atRest
		}
		for _, web := range vhost.Find(w.Root) {
			paths, failed := web.FreeWorkers(suspect)
			if len(paths) > 0 {
				w.Log.Warn("unblocked web server workers that were stuck on a named pipe", "program", web.Name, "path", paths[0], "workers", len(paths))
			}
			err = errors.Join(err, failed)
		}
		return err
	}
	_, err := w.calls.Do(ctx, "pipes", w.Now(), 0, func(context.Context) error { return panics.Catch(free) })
	return err
}

// countOpenFiles returns how many descriptors a process has, or 0 if it has ended.
func countOpenFiles(pid string) int {
	path := "/proc/" + pid + "/fd"
	info, err := os.Stat(path)
	if err == nil && info.Size() > 0 { // Since Linux 6.2, the size is that number.
		return int(info.Size())
	}
	names, _ := site.FileNames(path)
	return len(names)
}
