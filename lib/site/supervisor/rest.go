package supervisor

import (
	"context"
	"slices"
	"time"

	"iwx/lib/site/unit"
	"iwx/lib/sys/wait"
)

// safetyNet is the longest time for which a loop relies on its events.
const safetyNet = 30 * time.Second

// sleeper is a loop that has nothing to look after.
type sleeper struct {
	needed func() bool
	wake   wait.Signal
}

// rest blocks until a loop is needed, but no longer than limit. It reports whether it had to wait. needed is called at
// the end of every locked section, so it has to be cheap. If ctx ends first, rest returns its error.
func (s *Supervisor) rest(ctx context.Context, limit time.Duration, needed func() bool) (rested bool, err error) {
	loop := &sleeper{needed, wait.NewSignal()}
	s.locked("rest", func() {
		rested = !needed()
		if rested {
			s.sleepers[loop] = true
		}
	})
	if !rested {
		return false, ctx.Err()
	}
	defer s.locked("end a rest", func() { delete(s.sleepers, loop) })
	_, err = wait.For(ctx, loop.wake, wait.Beat(limit))
	return true, err
}

// pause waits for the next round of a loop: for the interval while it is needed, and otherwise like rest.
func (s *Supervisor) pause(ctx context.Context, interval, limit time.Duration, needed func() bool) error {
	rested, err := s.rest(ctx, limit, needed)
	if rested || err != nil {
		return err
	}
	return wait.Sleep(ctx, wait.Beat(interval))
}

// wakeSleepers ends the rest of the loops that are needed again. The caller holds the lock.
func (s *Supervisor) wakeSleepers() {
	for loop := range s.sleepers {
		if loop.needed() {
			loop.wake.Set()
		}
	}
}

// census counts the loaded sites that need a loop even while none of their services runs.
type census struct {
	withWorkers  int
	withReleases int // see WatchReleases
}

// add counts a site n times. site may be nil.
func (c *census) add(site *unit.Site, n int) {
	if site == nil {
		return
	}
	if len(site.Workers) > 0 {
		c.withWorkers += n
	}
	if site.Cache > 0 || slices.ContainsFunc(site.Services, func(svc unit.Service) bool { return svc.Own != nil }) {
		c.withReleases += n
	}
}
