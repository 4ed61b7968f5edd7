package daemon

import (
	"context"
	"log/slog"
	"time"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Try calls do, and returns its error or panic. Unless ctx has ended, it also logs the error under the message failure.
func Try(ctx context.Context, log *slog.Logger, failure string, do func(context.Context) error) error {
	err := panics.Try(log, failure, func() error { return do(ctx) })
	if err != nil && ctx.Err() == nil {
		log.Error(failure, "error", err)
	}
	return err
}

// Recorder runs one round of work and records its result. failure is as for Try.
type Recorder func(failure string, run func() error) error

type recorderKey struct{}

// WithRecorder returns a context whose rounds run through record.
func WithRecorder(ctx context.Context, record Recorder) context.Context {
	return context.WithValue(ctx, recorderKey{}, record)
}

// Round is Try for work that is repeated until it succeeds, so that a lasting failure is reported; see WithRecorder.
func Round(ctx context.Context, log *slog.Logger, failure string, do func(context.Context) error) error {
	return recordRound(ctx, failure, func() error { return Try(ctx, log, failure, do) })
}

// QuietRound is Round for a caller that logs the error itself, such as only when it changes. A panic is always logged.
func QuietRound(ctx context.Context, log *slog.Logger, failure string, do func(context.Context) error) error {
	return recordRound(ctx, failure, func() error {
		return panics.Try(log, failure, func() error { return do(ctx) })
	})
}

func recordRound(ctx context.Context, failure string, run func() error) error {
	record, isRecorded := ctx.Value(recorderKey{}).(Recorder)
	if !isRecorded {
		return run()
	}
	return record(failure, run)
}

// Repeat calls Round at once, and again after each pause. It returns nil when ctx ends.
func Repeat(ctx context.Context, log *slog.Logger, failure string, pause Pause, do func(context.Context) error) error {
	for wait.Sleep(ctx, pause(Round(ctx, log, failure, do))) == nil {
	}
	return nil
}

// Pause returns how long to wait after a round of work that has ended with err.
type Pause func(err error) time.Duration

// Every repeats at the interval d, together with the other polls of the process; see wait.Beat.
func Every(d time.Duration) Pause { return func(error) time.Duration { return wait.Beat(d) } }

// About waits for d with some jitter, so that servers do not act in step.
func About(d time.Duration) Pause { return func(error) time.Duration { return wait.Jitter(d) } }

// OnError waits for d instead after a failure, so that a lasting one does not flood the log.
func (p Pause) OnError(d time.Duration) Pause {
	return func(err error) time.Duration {
		if err != nil {
			return d
		}
		return p(nil)
	}
}
