package local

import (
	"context"
	"log/slog"

	"iwx/lib/sys/daemon"
	"iwx/lib/sys/wait"
)

// Pruner removes history beyond the age and the number of attempts that the settings allow.
type Pruner struct {
	Server *Server
	Log    *slog.Logger

	clock wait.Steady // ignores a clock that is set ahead while the daemon runs
}

// Prune removes old attempts. It also trims old entries and traffic counts, but only logs their errors.
func (p *Pruner) Prune(ctx context.Context) error {
	q, now := p.Server.LatestConfig().Queue, p.clock.At(p.Server.Now())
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
	daemon.Round(ctx, p.Log, "cannot aggregate old traffic counts", func(ctx context.Context) error { return p.Server.Store.PruneTraffic(ctx, now) })
	return err
}
