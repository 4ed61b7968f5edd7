package queued

import (
	"context"
	"time"

	"iwx/lib/ops/sites/disk"
	"iwx/lib/ops/takeover"
	"iwx/lib/site"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// measureDisk keeps the disk usage in iwx-site list up to date, until ctx ends.
func (m *managerDaemon) measureDisk(ctx context.Context) error {
	const every = 5 * time.Minute // a new site waits this long at most; for the others, see disk.Figures.Due
	if stored, _ := m.Store.Takeover(ctx); stored != nil && stored.Node != "" && takeover.Phase(stored.Phase) != takeover.Done {
		_ = wait.Sleep(ctx, every) // the clients that a promotion has kept waiting need the disk first
	}
	var last host.Filesystem
	for filled := false; ctx.Err() == nil; filled = disk.Await(ctx, m.current(), &last, every) {
		_ = m.tryLogged(ctx, "cannot measure the disk usage of sites", func(ctx context.Context) error {
			here := m.current()
			due := disk.Read(here).Due(m.ctx.Now())
			_, err := input.Wait(ctx, func() (none struct{}, _ error) { // the share may hang
				return none, disk.Measure(ctx, here, m.ctx.Now, func(s *site.Site) bool { return filled || due(s) })
			})
			return err
		})
	}
	return nil
}
