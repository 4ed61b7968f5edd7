package nodestatus

import (
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
)

// Reported returns the conditions of a node's board, as of its last report to this manager.
func Reported(n *cluster.Node) (list []condition.Condition) {
	for _, c := range n.Status.Conditions {
		list = append(list, c.ReportedBy(n.Name))
	}
	return list
}

// labelStandbyHints labels the hints that the standby has sent about its copies, and about what it lacks.
func labelStandbyHints(n *cluster.Node, list []condition.Condition) {
	for i, c := range list {
		if c.Kind == condition.KindMirror || c.Kind == condition.KindReplica || c.Kind == condition.KindStandby {
			list[i] = c.ReportedBy(n.Name)
		}
	}
}

// ofOwnBoard returns the conditions that this server's board has about the server itself.
func ofOwnBoard(server *local.Server) []condition.Condition {
	list, err := server.Conditions()
	if err != nil {
		return []condition.Condition{{
			Kind: condition.KindCheck, Item: "board", State: "unknown", Severity: condition.Unknown,
			Detail: fault.Message(err), Hint: fault.HintOf(err),
		}}
	}
	return slices.DeleteFunc(list, func(c condition.Condition) bool { return c.Node != "" })
}

// addUnsavedSilences marks the nodes as unreachable that only the manager's board says are; see
// cluster.Manager.UnsavedSilences.
func addUnsavedSilences(server *local.Server, nodes []cluster.Node) {
	list, _ := server.Conditions() // ofOwnBoard reports the error.
	for _, c := range list {
		if c.Kind != condition.KindQueue {
			continue
		}
		at := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Name == c.Node })
		if at >= 0 && nodes[at].SilentSince.IsZero() {
			nodes[at].SilentSince, nodes[at].LastSeen = c.Since, c.Since
		}
	}
}

// NearlyFull returns the warning for the file system that is mounted at path.
func NearlyFull(path string) condition.Condition {
	return condition.Condition{
		Kind: condition.KindDisk, Item: path, State: "nearly full", Severity: condition.Warning,
		Hint: "on {node}, free up space or inodes: df -h " + path + "; df -i " + path,
	}
}
