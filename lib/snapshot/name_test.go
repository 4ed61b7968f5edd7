package snapshot

import (
	"testing"
	"time"

	"iwx/lib/sys/conf"
)

func TestNamedSnapshotDoesNotExpire(t *testing.T) {
	now := time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)
	list := []Snapshot{
		{ID: "new", Time: now},
		{ID: "named", Time: now.AddDate(-1, 0, 0), Tags: []string{partialTag, nameTag + "before"}},
		{ID: "old", Time: now.AddDate(-2, 0, 0)},
	}
	if got := Expired(list, conf.Backup{KeepHourly: 1, KeepDaily: 1, KeepWeekly: 1}, now); len(got) != 1 || got[0].ID != "old" {
		t.Errorf("expired: %v", got)
	}
}
