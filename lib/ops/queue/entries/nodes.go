package entries

import (
	"context"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// SelectNodes returns the selected members with their status.
func SelectNodes(ctx context.Context, server *local.Server, selection cluster.Selection) ([]cluster.Node, error) {
	nodes, err := server.Store.Statuses(ctx)
	if err != nil {
		return nil, err
	}
	return selectMembers(nodes, selection)
}

// selectMembers returns the selected members, each once, in the order of the selection. The error lists all members.
func selectMembers(nodes []cluster.Node, selection cluster.Selection) ([]cluster.Node, error) {
	if selection.IsZero() {
		return nodes, nil
	}
	names, err := selection.Expand(lists.Map(nodes, NodeName), "node")
	var found []cluster.Node
	for _, name := range names {
		i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Name == name })
		if i < 0 {
			err := fault.New(fault.Usage, "no such node %q", name)
			if len(nodes) == 0 {
				return nil, fault.Hint(err, "there are no nodes yet: iwx-node add NAME")
			}
			return nil, fault.Hint(err, "nodes: %s", NameList(nodes))
		}
		found = append(found, nodes[i])
	}
	return found, err
}

// HaltingEntries returns the entry at which each of the nodes has halted, if it has.
func HaltingEntries(nodes []cluster.Node) []uint64 {
	var list []uint64
	for i := range nodes {
		if nodes[i].Halted() {
			list = append(list, nodes[i].Status.Blocked.Seq)
		}
	}
	return list
}

// haltedAmong returns the halted ones of the selected nodes. It fails if there is none, or if a node that was selected
// by its name is not halted.
func haltedAmong(nodes []cluster.Node, selection cluster.Selection) (halted []cluster.Node, err error) {
	for i := range nodes {
		switch err = checkHalted(&nodes[i]); {
		case err == nil:
			halted = append(halted, nodes[i])
		case selection.Names(nodes[i].Name):
			return nil, err
		}
	}
	if halted == nil {
		return nil, err
	}
	return halted, nil
}

// checkHalted fails unless the node has halted at an entry.
func checkHalted(n *cluster.Node) error {
	switch b := n.Status.Blocked; {
	case b == nil:
		return fault.Hint(fault.New(fault.Failed, "node %s is not halted: it is %s", n.Name, n.QueueState()), "iwx-queue status")
	case b.Attempts == 0:
		return fault.Hint(fault.New(fault.Failed, "node %s is not halted on an entry: %s", n.Name, b.Error), "fix the problem on %s", n.Name)
	}
	return nil
}

// NameList returns "web1, web2", and leaves out names if there are many.
func NameList(nodes []cluster.Node) string { return human.JoinAtMost(lists.Map(nodes, NodeName), 12) }

// NodeName returns the name of a node, for lists.Map.
func NodeName(n cluster.Node) string { return n.Name }

// NodeID returns the ID of a node, for lists.Map.
func NodeID(n cluster.Node) string { return n.ID }

// CountNodes returns "1 node" or "2 nodes".
func CountNodes(n int) string { return human.Count(n, "node", "nodes") }
