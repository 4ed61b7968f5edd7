package snapshot

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"iwx/lib/database/recovery"
	"iwx/lib/sys/lists"
)

// TestLogs: binary logs are stored once and apart from the snapshots, and expire even though those are kept.
func TestLogs(t *testing.T) {
	t.Parallel()
	server, r := repository(t)
	write(t, filepath.Join(server.Root, "srv/iwx/home/shop/file"), "text")
	save(t, server, r)

	const day = 24 * time.Hour
	now, dir := time.Now(), t.TempDir()
	var logs []recovery.BinaryLog
	for i, age := range []time.Duration{11 * day, 9 * day, -time.Minute} {
		name := fmt.Sprint("binlog.", i)
		write(t, filepath.Join(dir, name), name)
		logs = append(logs, recovery.BinaryLog{Name: name, File: name, Dir: dir, Until: now.Add(-age)})
	}
	for _, batch := range batchLogs(logs, nil, now) {
		must(t, r.saveBatch(t.Context(), batch))
	}
	expect := func(want ...string) []recovery.BinaryLog {
		t.Helper()
		stored, err := r.Logs(t.Context())
		must(t, err)
		names := lists.Unique(lists.Map(stored, func(log recovery.BinaryLog) string { return log.Name }))
		if !slices.Equal(names, want) {
			t.Fatalf("the repository has the logs %q, want %q", names, want)
		}
		return stored
	}
	if again := batchLogs(logs, expect("binlog.1", "binlog.2"), now); len(again) > 0 {
		t.Errorf("would store again: %v", again)
	}

	// The snapshot of the site is the base for times up to a day after it.
	must(t, r.Prune(t.Context(), now.Add(10*day+12*time.Hour)))
	stored := expect("binlog.2")
	must(t, r.FetchLogs(t.Context(), stored, t.TempDir()))
	if text, err := os.ReadFile(stored[0].Path()); string(text) != "binlog.2" {
		t.Errorf("fetched %q, %v", text, err)
	}

	must(t, r.Prune(t.Context(), now.Add(11*day+time.Hour)))
	expect()
	if list, err := r.Snapshots(t.Context(), now); len(list) != 1 {
		t.Errorf("%d snapshots of the sites, %v", len(list), err)
	}
}

// TestSaveRebuiltLog stores a log from a stage, where those of an earlier manager are rebuilt, and fetches it again.
func TestSaveRebuiltLog(t *testing.T) {
	t.Parallel()
	server, r := repository(t)
	must(t, r.Prepare(t.Context(), true))
	stage, err := NewWorkStage(server)
	must(t, err)
	defer stage.Remove()
	log := recovery.BinaryLog{Name: "binlog.000001", File: "1-1-binlog.000001", Dir: stage.Dir}
	log.Origin.Created = uint32(time.Now().Unix())
	write(t, log.Path(), "events")
	must(t, r.saveBatch(t.Context(), []recovery.BinaryLog{log}))

	stored, err := r.Logs(t.Context())
	must(t, err)
	if len(stored) != 1 {
		t.Fatalf("the repository has the logs %v, want one", stored)
	}
	must(t, r.FetchLogs(t.Context(), stored, stage.Dir))
	content, err := os.ReadFile(stored[0].Path())
	must(t, err)
	if string(content) != "events" {
		t.Errorf("the fetched log contains %q", content)
	}
}
