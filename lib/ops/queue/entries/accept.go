package entries

import (
	"context"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// WithLostEntries returns those of the selected nodes that may have entries which a restored manager has lost. It fails
// for a node that has not sent them yet, and for a named node that has none.
func WithLostEntries(ctx context.Context, server *local.Server, selection cluster.Selection) ([]cluster.Node, error) {
	nodes, err := SelectNodes(ctx, server, selection)
	var chosen []cluster.Node
	for i := range nodes {
		n := &nodes[i]
		switch {
		case n.MayHoldLostRecords():
			chosen = append(chosen, *n)
		case n.Diverged() && n.Tail.Accepted:
			server.Notef("%s is already dropping its entries", n.Name)
		case n.Diverged():
			return nil, notSent(n)
		case selection.Names(n.Name):
			return nil, fault.Hint(fault.New(fault.Failed, "node %s has nothing to discard: it is %s", n.Name, n.QueueState()), "iwx-queue status")
		}
	}
	return chosen, err
}

// Accept gives up the lost entries of the nodes, after a confirmation unless yes is set. The nodes drop the records that
// they have beyond the manager's log, and follow that log again.
func Accept(ctx context.Context, server *local.Server, nodes []cluster.Node, yes bool) error {
	if err := server.Confirm(yes, "discard the entries on %s that this manager is missing? Their effects will not be undone", NameList(nodes)); err != nil {
		return err
	}
	if err := server.Store.Accept(ctx, lists.Map(nodes, NodeID), server.Now().UnixMilli(), server.Operator()); err != nil {
		return err
	}
	server.Poke()
	for i := range nodes {
		n := &nodes[i]
		if n.Tail.First == 0 {
			server.Notef("the queue continues without %s; if it has entries that the manager lost, it will drop them when it connects", n.Name)
			continue
		}
		when := ""
		if n.QueueState() == cluster.StateUnreachable {
			when = " once it is back"
		}
		server.Notef("%s will drop its entries from %d onwards and continue from there%s", n.Name, n.Tail.First, when)
	}
	return nil
}
