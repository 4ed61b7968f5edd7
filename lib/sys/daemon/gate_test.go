package daemon

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// gatedDuty is a duty that runs every second while it is needed.
type gatedDuty struct {
	Gate
	needed, failing atomic.Bool
	rounds          atomic.Int32
}

func startGatedDuty(t *testing.T) *gatedDuty {
	d := &gatedDuty{}
	everySecond := func(error) time.Duration { return time.Second }
	go d.Repeat(t.Context(), slog.New(slog.DiscardHandler), "failed", d.needed.Load, everySecond, func(context.Context) error {
		d.rounds.Add(1)
		if d.failing.Load() {
			return errors.New("not now")
		}
		return nil
	})
	return d
}

// expect lets simulated time pass, and checks how often the duty has run meanwhile.
func (d *gatedDuty) expect(t *testing.T, passing time.Duration, want int32, when string) {
	t.Helper()
	<-time.After(passing)
	synctest.Wait()
	if got := d.rounds.Swap(0); got != want {
		t.Errorf("%s: %d rounds, want %d", when, got, want)
	}
}

func TestDutyRunsOnlyWhileNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := startGatedDuty(t)
		d.expect(t, time.Hour, 1, "at the start")
		d.Notify()
		d.expect(t, time.Minute, 0, "after another change")
		d.needed.Store(true)
		d.Notify()
		d.expect(t, 0, 1, "at the event")
		d.expect(t, time.Minute, 60, "while needed")
		d.needed.Store(false)
		d.failing.Store(true)
		d.expect(t, time.Minute, 60, "while the clean-up fails")
		d.failing.Store(false)
		d.expect(t, time.Hour, 1, "afterwards")
	})
}

func TestLostEventCostsOneSafetyNet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := startGatedDuty(t)
		d.expect(t, time.Millisecond, 1, "at the start")
		d.needed.Store(true)
		d.expect(t, SafetyNet, 1, "without the event")
	})
}

func TestLoopStartsAgainWhenNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &gatedDuty{}
		go d.Run(t.Context(), d.needed.Load, func(context.Context) error {
			d.rounds.Add(1)
			d.needed.Store(false)
			return nil
		})
		d.expect(t, time.Hour+time.Millisecond, 0, "at the start")
		d.needed.Store(true)
		d.Notify()
		d.expect(t, 0, 1, "at the event")
		d.expect(t, time.Minute, 0, "after it has returned")
		d.needed.Store(true)
		d.expect(t, SafetyNet, 1, "without the event")
	})
}

func TestLoopIsStoppedWhenNotNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gate Gate
		var needed, running atomic.Bool
		go gate.While(t.Context(), needed.Load, func(ctx context.Context) error {
			running.Store(true)
			defer running.Store(false)
			<-ctx.Done()
			return ctx.Err()
		})
		for _, want := range []bool{true, false, true, false} {
			needed.Store(want)
			<-time.After(SafetyNet + time.Second) // The event is lost.
			synctest.Wait()
			if running.Load() != want {
				t.Errorf("running: %t, want %t", !want, want)
			}
		}
	})
}
