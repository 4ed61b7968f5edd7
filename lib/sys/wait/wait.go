// Package wait holds the ways to wait: for a time, until something is done, for a signal
// from another goroutine, and before a retry. Tests wait with package testenv. It also decides how long ago a
// saved moment was, and which of two is the later one: see Since.
//
// Retries must not sustain the overload that made them fail. The pause before one doubles
// with each failure, as in TCP (RFC 6298 §5.5), and has random jitter: servers that failed
// together must not retry together.
package wait

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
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

// Poll is like Until with a fixed interval and a time limit, after which it returns context.DeadlineExceeded.
func Poll(ctx context.Context, limit, interval time.Duration, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return Until(ctx, Every(interval), done)
}

// Retry calls try until it succeeds, with pauses as for Until. Once limit has passed or ctx has ended, it returns the
// last error of try.
func Retry(ctx context.Context, limit time.Duration, pause func(time.Duration) time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var last error
	_ = Until(ctx, pause, func() (bool, error) {
		last = try(ctx)
		return last == nil, nil
	})
	return last
}

// Soon is Until for what is usually over in milliseconds. A pause is a sixteenth of the time that has passed,
// and never more than longest.
func Soon(ctx context.Context, longest time.Duration, done func() (bool, error)) error {
	const shortest = 100 * time.Microsecond
	for waited := time.Duration(0); ; {
		took := Stopwatch()
		if is, err := done(); is || err != nil {
			return err
		}
		pause := min(max(shortest, waited/16), longest)
		waited += pause + took()

		// A timer of Go that nothing else wakes takes a millisecond at least.
		if pause < time.Millisecond && ctx.Err() == nil {
			nap := syscall.NsecToTimespec(int64(pause))
			_ = syscall.Nanosleep(&nap, nil) // a signal may end it early
		} else if err := Sleep(ctx, pause); err != nil {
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

// PollInterval returns the wait between two checks: every, or more if the last check took long.
func PollInterval(every, took time.Duration) time.Duration { return max(every, Rest(took)) }

// Announcer is the context of a tool: see cli.Context.AnnounceIfSlow.
type Announcer interface {
	AnnounceIfSlow(step string) (done func())
}

// AnnounceIfSlow has a tool print a step that takes long, if ctx is that of a tool. The caller calls done at
// the end of the step.
func AnnounceIfSlow(ctx context.Context, step string) (done func()) {
	if tool, is := ctx.(Announcer); is {
		return tool.AnnounceIfSlow(step)
	}
	return func() {}
}

// ReportKey is the context key of a func(detail string) that shows the progress of a tool's current step.
type ReportKey struct{}

// Report shows how far the step of AnnounceIfSlow has come, such as "12 of 40 sites". It does nothing outside a step.
func Report(ctx context.Context, format string, args ...any) {
	if show, ok := ctx.Value(ReportKey{}).(func(string)); ok {
		show(fmt.Sprintf(format, args...))
	}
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
var ErrHangs = errors.New("it is not responding")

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
	select {
	case err := <-done:
		return time.Time{}, err
	case <-time.After(grace):
		return time.Time{}, ErrHangs
	}
}
