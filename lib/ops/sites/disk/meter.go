package disk

import (
	"context"
	"log/slog"
	"time"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// Meter keeps the disk usage in iwx-site list up to date.
type Meter struct {
	Server    *local.Server
	Log       *slog.Logger
	Promoting func(context.Context, *local.Server) bool // whether this manager is still taking over
}

// Run measures the sites that are due, until ctx ends.
func (m *Meter) Run(ctx context.Context) error {
	const every = 5 * time.Minute // a new site waits this long at most; for the others, see Figures.Due
	if m.Promoting(ctx, m.Server) {
		_ = wait.Sleep(ctx, every) // the clients that a promotion has kept waiting need the disk first
	}
	var last host.Filesystem
	for filled := false; ctx.Err() == nil; filled = Await(ctx, m.Server.Latest(), &last, every) {
		_ = daemon.Round(ctx, m.Log, "cannot measure the disk usage of sites", func(ctx context.Context) error {
			here := m.Server.Latest()
			due := Read(here).Due(m.Server.Now())
			_, err := input.Wait(ctx, func() (none struct{}, _ error) { // the share may hang
				return none, Measure(ctx, here, m.Server.Now, func(s *site.Site) bool { return filled || due(s) })
			})
			return err
		})
	}
	return nil
}
