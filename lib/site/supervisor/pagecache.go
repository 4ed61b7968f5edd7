package supervisor

import (
	"context"
	"time"

	"iwx/lib/site/unit"
	"iwx/lib/sys/panics"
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

// raiseShield tells the page cache that a service is overloaded, if its site has a shield. The caller holds the lock.
func (s *Supervisor) raiseShield(svc *service, perSecond int) {
	const every = 5 * time.Second
	if !svc.site.Shield || s.Now().Sub(svc.raised) < every {
		return
	}
	svc.raised = s.Now()
	s.note(unit.Overloaded, svc.site.Domain, "it cannot keep up with its requests, so its shield was raised")
	request := unit.CacheRequest{Overloaded: svc.site.Key, PerSecond: perSecond}
	go panics.Catch(func() error { s.AskCache(context.Background(), request); return nil }) // The status reports a cache that is down.
}
