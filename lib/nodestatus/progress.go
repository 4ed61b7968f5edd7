package nodestatus

import (
	"slices"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
)

// noteProgress replaces the advice for faults that a node is already working on, as after a takeover or a rejoin. They
// keep their severity, so that a step that never ends still raises an alert.
func noteProgress(n *cluster.Node, list []condition.Condition) {
	const advice = " is in progress on {nodes}; if it takes minutes, check there: journalctl -u iwx-queued"
	remounting := slices.ContainsFunc(n.Status.Mounts, converge.MountHealth.Stale)
	state := n.QueueState()
	replaying := state == cluster.StateReplaying || state == cluster.StateFetching || state == cluster.StateWaiting
	for i := range list {
		c := &list[i]
		drifted := c.Kind == condition.KindSites && c.Severity == condition.Failed
		mount := c.Kind == condition.KindStorage || c.Kind == condition.KindProfile && strings.HasPrefix(c.Item, storage.KindMount+" ")
		switch {
		case remounting && (drifted || mount):
			c.Hint = "a remount of the shares" + advice
		case drifted && (replaying || n.Status.Sites.Done < n.Status.Done):
			c.Hint = "an update that may fix the sites" + advice
		}
	}
}
