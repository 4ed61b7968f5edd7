package status

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// TestSnapshotDue: it is a fault that there is no snapshot at all, but only some time after the repository was named,
// and later while the first one runs.
func TestSnapshotDue(t *testing.T) {
	at := func(hour int) time.Time { return time.Unix(1e9, 0).Add(time.Duration(hour) * time.Hour) }
	var now time.Time
	c := &cli.Context{Context: t.Context(), Now: func() time.Time { return now }}
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	h := &inspection{Host: setup.Wrap(c, &local.Server{Caller: local.CallerOf(c), Store: store, Paths: host.At(t.TempDir()), Identity: &cluster.Identity{SetupAt: at(0)}})}
	due := func(what string, last state.Snapshot, want time.Time) {
		t.Helper()
		for _, now = range []time.Time{want, want.Add(time.Second)} {
			if late := h.isSnapshotLate(last); late != now.After(want) {
				t.Errorf("%s, at %v: late is %t, and it is due at %v", what, now, late, want)
			}
		}
	}
	due("no snapshot", state.Snapshot{}, at(4))
	file := h.Paths.Config
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(file, at(10), at(10)); err != nil {
		t.Fatal(err)
	}
	due("other settings", state.Snapshot{}, at(14))
	due("the first one runs", state.Snapshot{Began: at(11)}, at(11+7*24))
	due("a later one runs", state.Snapshot{At: at(12), Began: at(13)}, at(16))
	if now = at(20); !h.isSnapshotLate(state.Snapshot{At: at(1000)}) {
		t.Error("the last snapshot was made while the clock was ahead, and is not late")
	}
}
