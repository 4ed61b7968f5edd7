package nodestatus

import (
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/condition"
)

func TestMirrorLag(t *testing.T) {
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		lag        time.Duration
		continuous bool
		want       string
	}{
		{20 * time.Second, true, "mirror: ok"},
		{2 * time.Minute, true, "mirror: behind: files changed in the last 2m may be missing on the standby"},
		{5 * time.Minute, false, "mirror: ok"},
		{7 * time.Minute, false, "mirror: behind: files changed in the last 7m may be missing on the standby"},
		{16 * time.Minute, true, "mirror: old for 16m: the standby's copy of the shared files is from 16m ago"},
	} {
		status := &cluster.MirrorStatus{LastFullCopy: now.Add(-c.lag).UnixMilli(), Interval: 300_000, Continuous: c.continuous}
		if got := mirrorCondition(status, now).Describe(now); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestFullMirrorNeedsAttention(t *testing.T) {
	now := time.Unix(1e9, 0)
	status := &cluster.MirrorStatus{LastFullCopy: now.UnixMilli(), Interval: 300_000, Missed: standby.NoRoom}
	if c := mirrorCondition(status, now); c.State != "full" || c.Severity != condition.Warning {
		t.Errorf("got %+v", c)
	}
	later := mirrorCondition(status, now.Add(time.Hour))
	if later.State != "old" || !strings.HasSuffix(later.Detail, standby.NoRoom) || !strings.Contains(later.Hint, "df -h") {
		t.Errorf("an hour later, the cause is missing: %+v", later)
	}
}
