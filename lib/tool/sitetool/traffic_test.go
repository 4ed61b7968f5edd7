package sitetool

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// TestTrafficOfAMonthIsComplete: of a month that has ended, not even the last minutes may be missing.
func TestTrafficOfAMonthIsComplete(t *testing.T) {
	ctx := t.Context()
	store, err := state.Create(ctx, filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	end := time.Date(2026, 12, 1, 0, 0, 0, 0, time.Local)
	id := &cluster.Identity{Role: cluster.RoleManager, Name: "manager", SetupAt: end.AddDate(0, -2, 0)}
	server := &local.Server{Store: store, Identity: id}
	c := &cli.Context{Context: ctx, Now: func() time.Time { return end.Add(2 * time.Minute) }, Stdout: t.Output(), Stderr: t.Output()}
	sent := func(at time.Time) error {
		return store.SaveTraffic(ctx, "", at, &cluster.TrafficRequest{Counter: "one"})
	}
	if err := errors.Join(store.SetIdentity(ctx, id), sent(end.Add(-time.Minute))); err != nil {
		t.Fatal(err)
	}
	if err := (&trafficVerb{}).Run(c, server); err != nil {
		t.Errorf("%v, want no error for the present month", err)
	}
	if err := (&trafficVerb{Month: "2026-11"}).Run(c, server); fault.CodeOf(err) != fault.Unhealthy {
		t.Errorf("%v, want exit code 3", err)
	}
	if err := errors.Join(sent(end.Add(time.Minute)), (&trafficVerb{Month: "2026-11"}).Run(c, server)); err != nil {
		t.Error(err)
	}
}

func TestLostManagerNote(t *testing.T) {
	backup := time.Date(2026, time.December, 31, 3, 0, 0, 0, time.UTC)
	const note = "the requests that the lost manager served between 2026-12-31 03:00 and 2027-01-01 01:00 are missing"
	for month, want := range map[string]string{"": note, "2026-11": "", "2026-12": note, "2027-01": note, "2027-02": ""} {
		if got := lostManagerNote(backup, backup.Add(22*time.Hour), month); got != want {
			t.Errorf("month %q: got %q, want %q", month, got, want)
		}
	}
	if got := lostManagerNote(backup, backup.Add(time.Minute), ""); got != "" {
		t.Errorf("after a switchover: %q", got)
	}
}
