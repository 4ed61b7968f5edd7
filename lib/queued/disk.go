package queued

import (
	"context"
	"time"

	"iwx/lib/ops/sites/disk"
	"iwx/lib/sys/input"
)

// measureDisk keeps the disk usage in iwx-site list up to date, until ctx ends.
func (m *managerDaemon) measureDisk(ctx context.Context) error {
	const every = 5 * time.Minute // a new site waits this long at most; for the others, see disk.Figures.Due
	return m.repeat(ctx, "cannot measure the disk usage of sites", func(error) time.Duration { return every }, func(ctx context.Context) error {
		here := m.current()
		_, err := input.Wait(ctx, func() (none struct{}, _ error) { // the share may hang
			return none, disk.Measure(ctx, here, m.ctx.Now, disk.Read(here).Due(m.ctx.Now()))
		})
		return err
	})
}
