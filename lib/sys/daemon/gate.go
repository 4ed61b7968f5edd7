package daemon

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// SafetyNet is the interval of a poll that only makes up for a lost event.
const SafetyNet = 10 * time.Second

// Need reports whether a duty has anything to look after at present. It has to be cheap.
type Need func() bool

// Gate keeps duties asleep while they are not needed. The zero value is ready to use, by several goroutines.
type Gate struct {
	mu      sync.Mutex
	changed chan struct{} // is closed by Notify; nil while nobody waits
}

// Notify has the sleeping duties ask their needs again. It never blocks.
func (g *Gate) Notify() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.changed != nil {
		close(g.changed)
		g.changed = nil
	}
}

func (g *Gate) nextChange() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.changed == nil {
		g.changed = make(chan struct{})
	}
	return g.changed
}

// await returns nil as soon as needed reports true, or the error of ctx.
func (g *Gate) await(ctx context.Context, needed Need) error {
	for ctx.Err() == nil {
		changed := g.nextChange() // This comes first, so that no change after the question is lost.
		if needed() {
			return nil
		}
		_, _ = wait.For(ctx, changed, wait.Beat(SafetyNet))
	}
	return ctx.Err()
}

// Run calls run whenever it is needed, until ctx ends or run fails. run returns nil when it has nothing left to do.
func (g *Gate) Run(ctx context.Context, needed Need, run func(context.Context) error) error {
	for g.await(ctx, needed) == nil {
		if err := run(ctx); err != nil {
			return err
		}
		_ = wait.Sleep(ctx, wait.Beat(time.Second))
	}
	return nil
}

// While is Run for a loop that never returns by itself: its context ends when it is no longer needed.
func (g *Gate) While(ctx context.Context, needed Need, run func(context.Context) error) error {
	return g.Run(ctx, needed, func(ctx context.Context) error {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		watched := panics.Start(func() error {
			defer stop()
			_ = g.await(ctx, func() bool { return !needed() }) // It also returns when run has.
			return nil
		})
		err := run(ctx)
		if ctx.Err() != nil {
			err = nil // Being stopped is no failure.
		}
		stop()
		return errors.Join(err, <-watched)
	})
}

// Repeat is like the function Repeat, but sleeps while do is not needed. So that do can clean up, it also runs at the
// start and after the need has ended, until it succeeds.
func (g *Gate) Repeat(ctx context.Context, log *slog.Logger, failure string, needed Need, pause Pause, do func(context.Context) error) error {
	for ctx.Err() == nil {
		wasNeeded := needed()
		err := Round(ctx, log, failure, do)
		if !wasNeeded && err == nil {
			_ = g.await(ctx, needed)
			continue
		}
		_ = wait.Sleep(ctx, pause(err))
	}
	return nil
}
