package backup

import (
	"path/filepath"
	"testing"
	"time"

	"iwx/lib/local"
	"iwx/lib/state"
)

func TestSlowRunKeepsTheResultOfALaterOne(t *testing.T) {
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	server := &local.Server{Store: store}
	server.Now = time.Now
	later := time.Now().Add(-time.Minute).Truncate(time.Second)
	earlier := later.Add(-time.Minute)
	for _, record := range []state.Snapshot{{At: later}, {At: earlier, FailedAt: earlier, Error: "no dumps", Pruned: earlier}} {
		if err := saveResult(t.Context(), server, record, record.At); err != nil {
			t.Fatal(err)
		}
	}
	last, err := store.LastSnapshot(t.Context(), "")
	if err != nil || !last.At.Equal(later) || last.Error != "" || !last.Pruned.Equal(earlier) {
		t.Errorf("%+v, %v", last, err)
	}
}
