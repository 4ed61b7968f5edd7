package nodestatus

import (
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/site"
)

func TestStepsInProgress(t *testing.T) {
	stale := []converge.MountHealth{{State: converge.MountMissing, Error: "Stale file handle"}}
	for i, c := range []struct {
		status cluster.Status
		want   string
	}{
		{cluster.Status{State: cluster.StateCurrent}, "iwx-site sync"},
		{cluster.Status{State: cluster.StateReplaying}, "sites is in progress"},
		{cluster.Status{State: cluster.StateCurrent, Done: 5}, "sites is in progress"},
		{cluster.Status{State: cluster.StateCurrent, Mounts: stale}, "shares is in progress"},
	} {
		c.status.Sites = &site.Report{Drifts: []site.Drift{{Description: "a unit does not belong to any site"}}}
		list := condition.NeedingAttention(otherConditions(&cluster.Node{Membership: cluster.Member, LastSeen: time.Now(), Status: c.status}, time.Now()))
		if len(list) != 1+len(c.status.Mounts) || !strings.Contains(list[0].Hint, c.want) || list[0].Hint != list[len(list)-1].Hint {
			t.Errorf("case %d: %+v", i, list)
		}
	}
}
