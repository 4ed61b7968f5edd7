package nodestatus

import (
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
)

// Reported returns the conditions of a node's board, as of its last report to this manager.
func Reported(n *cluster.Node) (list []condition.Condition) {
	if n.Protocol == cluster.ProtocolOldest {
		return []condition.Condition{{
			Kind: condition.KindCheck, Node: n.Name, State: "unknown", Advice: true,
			Detail: "until its iwx is upgraded, only its own status shows its services, disks and mail queue",
		}}
	}
	for _, c := range n.Status.Conditions {
		list = append(list, c.ReportedBy(n.Name))
	}
	return list
}

// outdatedStandby returns a condition if the node is a standby whose version cannot open this manager's state.
func outdatedStandby(n *cluster.Node) []condition.Condition {
	if n.Status.Mirror == nil || n.Protocol != cluster.ProtocolOldest {
		return nil
	}
	return []condition.Condition{{
		Kind: condition.KindStandby, Node: n.Name, Item: "iwx", State: converge.StateNeedsUpgrade, Severity: condition.Warning,
		Detail: "its version cannot read this manager's backups, so it cannot take over",
		Hint:   "install this version of iwx on {nodes}",
	}}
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
