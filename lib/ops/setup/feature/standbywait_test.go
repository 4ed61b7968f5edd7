package feature

import (
	"testing"
	"time"

	"iwx/lib/cluster"
)

func TestFirstCopyThatKeepsFailingEndsTheWait(t *testing.T) {
	reports := []struct {
		second   int
		mirror   cluster.MirrorStatus
		persists bool
	}{
		{0, cluster.MirrorStatus{Error: "connection reset"}, false},
		{30, cluster.MirrorStatus{Received: 1 << 20}, false},
		{60, cluster.MirrorStatus{Error: "connection reset"}, false},
		{80, cluster.MirrorStatus{Error: "no rsync"}, false},
		{120, cluster.MirrorStatus{Error: "no rsync"}, false},
		{130, cluster.MirrorStatus{}, false},
		{131, cluster.MirrorStatus{Error: "no rsync"}, true},
		{150, cluster.MirrorStatus{Error: "no rsync", LastFullCopy: 2}, false},
	}
	var failure copyFailure
	for _, report := range reports {
		report.mirror.Since = 1
		node := cluster.Node{Status: cluster.Status{Mirror: &report.mirror}}
		got := failure.persists(&node, time.Duration(report.second)*time.Second)
		if got != report.persists {
			t.Errorf("after %d seconds: got %t, want %t", report.second, got, report.persists)
		}
	}
}
