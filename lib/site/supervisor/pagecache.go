package supervisor

import (
	"context"
	"time"

	"iwx/lib/sys/wait"
)

// WatchPageCache bypasses the page cache while Varnish does not answer, until ctx ends. iwx-cache.service does that itself
// when it exits, but cannot if it is killed or frozen.
func (s *Supervisor) WatchPageCache(ctx context.Context) error {
	for wait.Sleep(ctx, 500*time.Millisecond) == nil {
		active := s.CacheActive() // before the probe, because a stopping cache removes its control socket before the link
		probe := s.ProbeCache(ctx)
		if active == (probe == nil) || ctx.Err() != nil {
			continue
		}
		if active {
			s.Log.Warn("bypassing the page cache", "error", probe)
		}
		if err := s.UseCache(!active); err != nil {
			s.Log.Error("cannot switch the page cache", "error", err)
		}
	}
	return nil
}
