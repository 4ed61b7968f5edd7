package reload

import (
	"context"
	"errors"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/state"
)

// TestTurnWithoutAnswer: a node waits for the manager's permission to reload. It reloads by itself if the
// manager does not answer for some time.
func TestTurnWithoutAnswer(t *testing.T) {
	away := errors.New("no answer")
	begin := time.Unix(1000, 0)
	var turns Turns
	for i, step := range []struct {
		answer cluster.ReloadAnswer
		err    error
		after  time.Duration
		want   state.ReloadWait
	}{
		{cluster.ReloadAnswer{Begin: true}, nil, 0, state.NoWait},
		{cluster.ReloadAnswer{}, nil, 0, state.WaitTurn},
		{cluster.ReloadAnswer{Stopped: true}, nil, time.Hour, state.WaitStopped},
		{cluster.ReloadAnswer{}, away, time.Hour, state.WaitTurn},
		{cluster.ReloadAnswer{}, away, time.Hour + time.Minute - time.Second, state.WaitTurn},
		{cluster.ReloadAnswer{}, away, time.Hour + 2*time.Minute, state.NoWait},
		{cluster.ReloadAnswer{}, nil, 2 * time.Hour, state.WaitTurn},
		{cluster.ReloadAnswer{}, away, 3 * time.Hour, state.WaitTurn},
		{cluster.ReloadAnswer{Begin: true}, nil, 3 * time.Hour, state.NoWait},
		{cluster.ReloadAnswer{}, cluster.Refuse(cluster.RefusedFailed, "", "the state is locked"), 4 * time.Hour, state.WaitTurn},
	} {
		if got := turns.waits(&step.answer, step.err, begin.Add(step.after), "node"); got != step.want {
			t.Errorf("step %d: %v, want %v", i, got, step.want)
		}
	}
}

// TestEndReported: the end of a turn is reported until a manager has it.
func TestEndReported(t *testing.T) {
	for _, c := range []struct {
		err   error
		again bool
	}{
		{nil, false},
		{errors.New("no answer"), true},
		{cluster.Refuse(cluster.RefusedFailed, "", "the state is locked"), true},
	} {
		var turns Turns
		turns.Ask = func(context.Context, *cluster.ReloadRequest) (*cluster.ReloadAnswer, error) { return nil, c.err }
		turns.Take(t.Context(), cluster.ReloadRequest{Done: true})
		if again := turns.unreported() != nil; again != c.again {
			t.Errorf("%v: reported again %t", c.err, again)
		}
	}
}
