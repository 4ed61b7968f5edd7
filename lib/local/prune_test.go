package local

import (
	"testing"
	"time"

	"iwx/lib/sys/host"
)

// TestClockAheadAtBootAgesNothing uses a new pruner for each round, as after a boot.
func TestClockAheadAtBootAgesNothing(t *testing.T) {
	began := time.Unix(1_800_000_000, 0)
	server := &Server{Paths: host.At(t.TempDir())}
	for _, round := range []struct{ clock, want time.Duration }{
		{0, 0},
		{time.Hour, time.Hour},
		{70 * 24 * time.Hour, 3 * time.Hour},
		{2 * time.Hour, 2 * time.Hour},
		{5 * time.Hour, 4 * time.Hour},
		{6 * time.Hour, 6 * time.Hour},
	} {
		server.Now = func() time.Time { return began.Add(round.clock) }
		if got := (&Pruner{Server: server}).now().Sub(began); got != round.want {
			t.Errorf("at %s: got %s, want %s", round.clock, got, round.want)
		}
	}
}
