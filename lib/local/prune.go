package local

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"iwx/lib/queue/install"
	"iwx/lib/sys/daemon"
)

// PruneEvery is the pause between two rounds of a Pruner.
const PruneEvery = time.Hour

// Pruner removes history beyond the age and the number of attempts that the settings allow.
type Pruner struct {
	Server *Server
	Log    *slog.Logger
}

// Prune removes old attempts. It also trims old entries, replaced files and traffic counts, but only logs their errors.
func (p *Pruner) Prune(ctx context.Context) error {
	q, now := p.Server.LatestConfig().Queue, p.now()
	before := now.AddDate(0, 0, -q.HistoryDays)
	n, err := p.Server.Store.Prune(ctx, before, q.HistoryMax)
	if err == nil && n > 0 {
		p.Log.Info("removed old history", "attempts", n)
	}
	daemon.Round(ctx, p.Log, "cannot remove the contents of old entries", func(ctx context.Context) error {
		n, err := p.Server.Store.Forget(ctx, now.Sub(before), now)
		if err == nil && n > 0 {
			p.Log.Info("removed the contents of old entries", "entries", n)
		}
		return err
	})
	daemon.Round(ctx, p.Log, "cannot remove old copies of replaced files", func(context.Context) error {
		return install.Node{Paths: p.Server.Paths}.Prune(now.Sub(before), now)
	})
	daemon.Round(ctx, p.Log, "cannot aggregate old traffic counts", func(ctx context.Context) error { return p.Server.Store.PruneTraffic(ctx, now) })
	return err
}

// now returns the time by which history ages. From one round to the next, even across a boot, it advances by at most
// two pauses. So a clock that is set ahead erases nothing early, and a server that was switched off still catches up.
func (p *Pruner) now() time.Time {
	file, now := filepath.Join(p.Server.Replaced, "pruned"), p.Server.Now()
	var last time.Time
	// A clock that has been years behind would never be caught up with.
	if install.ReadGob(file, &last) == nil && now.Sub(last) > 2*PruneEvery && now.Sub(last) < 10*365*24*time.Hour {
		now = last.Add(2 * PruneEvery)
	}
	_ = install.WriteGob(file, now) // On a full disk, the earlier time stays and only delays the next rounds.
	return now
}
