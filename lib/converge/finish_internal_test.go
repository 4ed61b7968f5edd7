package converge

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

type finisher struct{ Applier }

func (finisher) Finishes() {}

// The caller holds the profile's lock until call returns, so a Finisher must be done by then.
func TestCancelledFinisherIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Converger{Appliers: map[string]Applier{"mail": finisher{}}, Now: time.Now, Log: slog.New(slog.DiscardHandler)}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := c.call(ctx, Item{Kind: "mail"}, func(context.Context) error {
			cancel()
			time.Sleep(5 * callGrace)
			return nil
		})
		if err != nil {
			t.Errorf("the call was left behind: %v", err)
		}
		time.Sleep(5 * callGrace)
	})
}
