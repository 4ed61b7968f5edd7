// Package wait holds the ways to wait: for a time, until something is done, for a signal
// from another goroutine, and before a retry. Tests wait with package testenv.
//
// Retries must not sustain the overload that made them fail. The pause before one doubles
// with each failure, as in TCP (RFC 6298 §5.5), and has random jitter: servers that failed
// together must not retry together.
package wait

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"time"
)

// Sleep waits for d. If ctx ends first, it returns the error of ctx.
func Sleep(ctx context.Context, d time.Duration) error {
	_, err := For(ctx, nil, d)
	return err
}

// For waits until signal receives, and for d at most. It reports whether signal received. If
// ctx ends first, it returns the error of ctx.
func For(ctx context.Context, signal <-chan struct{}, d time.Duration) (received bool, err error) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false, ctx.Err()
	case <-signal:
		return true, nil
	case <-timer.C:
		return false, nil
	}
}

// Until calls done, at once and then again after each pause, until it reports true or
// fails. It returns the error of done, or that of ctx if ctx ends during a pause. pause
// gets the duration of the call before it; Every and Backoff.Failed are such functions.
func Until(ctx context.Context, pause func(took time.Duration) time.Duration, done func() (bool, error)) error {
	for {
		took := Stopwatch()
		if is, err := done(); is || err != nil {
			return err
		}
		if err := Sleep(ctx, pause(took())); err != nil {
			return err
		}
	}
}

// Every is a pause of always d.
func Every(d time.Duration) func(time.Duration) time.Duration {
	return func(time.Duration) time.Duration { return d }
}

// Signal wakes a goroutine that receives from it. Make it with NewSignal.
type Signal chan struct{}

// NewSignal returns a signal that is not set.
func NewSignal() Signal { return make(Signal, 1) }

// Set wakes the receiver, now or when it next receives. It never blocks; several calls
// before the next receive are one.
func (s Signal) Set() {
	select {
	case s <- struct{}{}:
	default: // it is set
	}
}

// Backoff counts failures in a row, and computes the pause before the next try. It is not
// safe for concurrent use.
type Backoff struct {
	First, Max time.Duration // the pause after the first failure and the longest, before jitter

	failures int
}

// Failed counts one more failure, of a try that took that long, and returns the pause
// before the next try: First, doubled with each further failure up to Max, and at least
// Rest(took).
func (b *Backoff) Failed(took time.Duration) time.Duration {
	b.failures++
	return Jitter(b.pause(took))
}

func (b *Backoff) pause(took time.Duration) time.Duration {
	pause := b.First
	for n := b.failures; n > 1 && 0 < pause && pause < b.Max; n-- {
		pause *= 2
	}
	return max(min(pause, b.Max), Rest(took))
}

// Reset forgets the failures. Call it after a success, or when the task has changed.
func (b *Backoff) Reset() { b.failures = 0 }

// Failing reports whether the last try failed.
func (b *Backoff) Failing() bool { return b.failures > 0 }

const (
	restFactor = 2                // slow work takes a third of the time at most
	maxRest    = 20 * time.Second // slow work may be fast again
)

// Jitter returns a random duration between 90 % and 110 % of d.
func Jitter(d time.Duration) time.Duration {
	return time.Duration((0.9 + 0.2*rand.Float64()) * float64(d))
}

// Rest returns the wait before work that took that long is repeated: twice that time,
// but at most 20 s.
func Rest(took time.Duration) time.Duration {
	if took >= maxRest/restFactor {
		return maxRest
	}
	return restFactor * max(took, 0)
}

// Pace returns the wait between two checks: every, or more if the last check took long.
func Pace(every, took time.Duration) time.Duration { return max(every, Rest(took)) }

// Long is the age of a moment that is infinitely long ago.
const Long time.Duration = math.MaxInt64

// clockError is how much the clocks of two servers may differ, or NTP may correct one.
const clockError = time.Minute

// Since returns how long ago a saved moment was. All code that wants to know that calls Since, as somebody may have set
// the clock meanwhile, or another server has saved the moment by its own clock.
//
// An age is never negative. A moment in the next minute counts as now. A later one was saved before the clock was set
// back: it is infinitely long ago (Long), so that nothing waits for the clock to come back there.
//
// A moment that this process took itself has a monotonic clock, and needs no Since. The ends of certificates are
// compared with the time of day, see Steady.
func Since(saved, now time.Time) time.Duration {
	ago := now.Sub(saved)
	if ago < -clockError {
		return Long
	}
	return max(ago, 0)
}

// Between returns how much later the saved moment b was than a, by their ages, and 0 if it was not later. The times of
// two files say nothing about their order if the clock was set back between them; their ages do.
func Between(a, b, now time.Time) time.Duration { return max(Since(a, now)-Since(b, now), 0) }

// FileAge returns Since for the time of a file, by the clock of the kernel that has set it.
func FileAge(changed time.Time) time.Duration { return Since(changed, time.Now()) }

// FileOlder reports whether the first of two times of files is the earlier one, see Between.
func FileOlder(a, b time.Time) bool { return Between(a, b, time.Now()) > 0 }

// Monotonic returns a saved moment with the monotonic clock of now, so that the time since or until it no longer depends
// on whether somebody sets the clock. The zero time stays what it is.
func Monotonic(saved, now time.Time) time.Time {
	if saved.IsZero() {
		return saved
	}
	return now.Add(saved.Round(0).Sub(now))
}

// Steady is a clock for the ends of certificates. It does not follow when somebody sets the clock of this
// server ahead, until the process ends. The zero value is ready to use, by several goroutines.
type Steady struct {
	mu    sync.Mutex
	began time.Time
}

// At returns now, or an earlier time: the first now of all calls, and the time since then by the monotonic
// clock.
func (s *Steady) At(now time.Time) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.began.IsZero() {
		s.began = now
	}
	if even := s.began.Round(0).Add(now.Sub(s.began)); even.Before(now.Round(0)) {
		return even
	}
	return now
}

// Slow has a tool print a step that takes long, if ctx is that of a tool: see cli.Context.Slow. The caller calls done at
// the end of the step.
func Slow(ctx context.Context, step string) (done func()) {
	if tool, is := ctx.(interface{ Slow(string) func() }); is {
		return tool.Slow(step)
	}
	return func() {}
}

// Stopwatch returns a function that returns the time since this call.
func Stopwatch() (took func() time.Duration) {
	began := time.Now()
	return func() time.Duration { return time.Since(began) }
}

// Calls runs calls that may hang in the kernel, for example on a mount whose server is dead.
// No context ends such a call. Do leaves it behind, and starts no second one for the same
// key. The zero value is ready to use.
type Calls struct {
	mu    sync.Mutex
	began map[string]time.Time // by key
}

// ErrHangs is the error for a call that does not return.
var ErrHangs = errors.New("it hangs")

// Do runs call, and returns its error. If call has not returned when ctx ends, nor within
// grace after that, Do returns ErrHangs. If an earlier call for key still hangs, Do returns
// ErrHangs at once, and the time at which that call began. now is the current time.
func (c *Calls) Do(ctx context.Context, key string, now time.Time, grace time.Duration, call func(context.Context) error) (since time.Time, err error) {
	c.mu.Lock()
	since, hangs := c.began[key]
	if !hangs {
		if c.began == nil {
			c.began = map[string]time.Time{}
		}
		c.began[key] = now
	}
	c.mu.Unlock()
	if hangs {
		return since, ErrHangs
	}
	done := make(chan error, 1)
	go func() {
		err := call(ctx)
		c.mu.Lock()
		delete(c.began, key)
		c.mu.Unlock()
		done <- err
	}()
	select {
	case err := <-done:
		return time.Time{}, err
	case <-ctx.Done():
	}
	// The call may notice the end of ctx a little later.
	timer := time.NewTimer(grace)
	defer timer.Stop()
	select {
	case err := <-done:
		return time.Time{}, err
	case <-timer.C:
		return time.Time{}, ErrHangs
	}
}
