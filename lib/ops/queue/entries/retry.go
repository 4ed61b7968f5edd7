package entries

import (
	"context"
	"fmt"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Retry orders halted nodes to try again at once, or as soon as they are back, and returns those nodes. Without a
// selection it takes the only halted node, or with all every halted node.
func Retry(ctx context.Context, server *local.Server, selection cluster.Selection, all bool) ([]cluster.Node, error) {
	chosen, err := chooseForRetry(ctx, server, selection, all)
	if err != nil {
		return nil, err
	}

	// A node whose last attempt still runs, since nothing can end it, cannot try again yet.
	var halted []cluster.Node
	for _, n := range chosen {
		b := n.Status.Blocked
		if b.Hung == nil {
			halted = append(halted, n)
			continue
		}
		err = fault.Hint(fault.New(fault.Busy, "entry %d is still running on %s: %s", b.Seq, n.Name, b.Reason(server.Now())),
			"free the resource it is waiting for on %s, or reboot the server", n.Name)
		if !all {
			return nil, err
		}
		server.Warnf("%v", err)
	}
	if len(halted) == 0 && err != nil {
		return nil, err
	}
	if len(halted) == 0 {
		server.Notef("no node is halted")
		return nil, nil
	}
	orders := map[string]uint64{}
	for _, n := range halted {
		orders[n.ID] = n.Status.Blocked.Seq
	}
	if err := server.Store.Retry(ctx, orders, server.Now()); err != nil {
		return nil, err
	}
	server.Poke()
	for i := range halted {
		n, when := &halted[i], ""
		switch {
		case n.QueueState() == cluster.StateUnreachable:
			when = " once it is back"
		case n.Paused:
			when = " once it is resumed"
		}
		server.Notef("%s will retry entry %d%s", n.Name, n.Status.Blocked.Seq, when)
	}
	return halted, nil
}

// chooseForRetry returns the nodes to retry: the named ones, which must be halted; with --all every halted node;
// otherwise the only halted node, and an error if there are several.
func chooseForRetry(ctx context.Context, server *local.Server, selection cluster.Selection, all bool) ([]cluster.Node, error) {
	if all && len(selection.Include) > 0 {
		return nil, fault.New(fault.Usage, "specify either node names or --all, not both")
	}
	nodes, err := SelectNodes(ctx, server, selection)
	if err != nil {
		return nil, err
	}
	if len(selection.Include) > 0 {
		return haltedAmong(nodes, selection)
	}
	halted := lists.Filter(nodes, func(n cluster.Node) bool { return n.Halted() })
	if len(halted) > 1 && !all {
		names := lists.Join(halted, ", ", func(n cluster.Node) string { return fmt.Sprintf("%s (at %d)", n.Name, n.Status.Blocked.Seq) })
		return nil, fault.Hint(fault.New(fault.Usage, "%s are halted: %s", CountNodes(len(halted)), names),
			"specify the nodes, or: iwx-queue retry --all")
	}
	return halted, nil
}
