package nodestatus

import (
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
)

func TestStandbyHintsAreLabelled(t *testing.T) {
	now := time.Now()
	n := &cluster.Node{Name: "web1"}
	mirror := &cluster.MirrorStatus{
		LastFullCopy: now.Add(-24 * time.Hour).UnixMilli(),
		Replica:      &cluster.ReplicaStatus{Error: "it has stopped", Hint: "first\nsecond"},
		Lacks:        []cluster.Lack{{Name: "php", Hint: "third\nfourth"}, {Name: "metrics.listen", Hint: "fifth", OnManager: true}},
	}
	list := Standby(mirror, now)
	labelStandbyHints(n, list)
	var hints []string
	for _, c := range condition.NeedingAttention(list) {
		hints = append(hints, c.Here().Hint)
	}
	want := `on web1, if this persists: journalctl -u iwx-queued
according to web1: first
according to web1: second
on web1: third
according to web1: fourth
according to web1: fifth`
	if got := strings.Join(hints, "\n"); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
