package queuetool

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

type retryVerb struct {
	Node []string `arg:"" optional:"" complete:"node" help:"Node names or patterns (default: the only halted node)."`
	All  bool     `help:"Retry on all halted nodes."`
	cli.Except
	waitFlags
}

// Run orders halted nodes to try again at once, or as soon as they are back.
func (v *retryVerb) Run(c *cli.Context, server *local.Server) error {
	chosen, err := v.choose(c, server)
	if err != nil {
		return err
	}

	// A node whose last attempt still runs, since nothing can end it, cannot try again yet.
	var halted []cluster.Node
	for _, n := range chosen {
		b := n.Status.Blocked
		if b.Hung == nil {
			halted = append(halted, n)
			continue
		}
		err = fault.Hint(fault.New(fault.Busy, "entry %d is still running on %s: %s", b.Seq, n.Name, b.Reason(c.Now())),
			"free the resource it is waiting for on %s, or reboot the server", n.Name)
		if !v.All {
			return err
		}
		c.Warnf("%v", err)
	}
	if len(halted) == 0 && err != nil {
		return err
	}
	if len(halted) == 0 {
		c.Notef("no node is halted")
		return nil
	}
	orders := map[string]uint64{}
	for _, n := range halted {
		orders[n.ID] = n.Status.Blocked.Seq
	}
	if err := server.Store.Retry(c, orders, c.Now()); err != nil {
		return err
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
		c.Notef("%s will retry entry %d%s", n.Name, n.Status.Blocked.Seq, when)
	}
	err = v.flags().WaitHalted(c, server, halted)
	byEntry := lists.Group(halted, func(n cluster.Node) uint64 { return n.Status.Blocked.Seq })
	for _, seq := range slices.Sorted(maps.Keys(byEntry)) {
		if v.Text && c.Err() == nil {
			err = cmp.Or(err, printOutput(c, server, seq, byEntry[seq], len(byEntry) > 1))
		}
	}
	return err
}

// choose returns the nodes to retry: the named ones, which must be halted; with --all every halted node;
// otherwise the only halted node, and an error if there are several.
func (v *retryVerb) choose(c *cli.Context, server *local.Server) ([]cluster.Node, error) {
	if v.All && len(v.Node) > 0 {
		return nil, fault.New(fault.Usage, "specify either node names or --all, not both")
	}
	selection := cluster.Selection{Include: v.Node, Exclude: v.Exclude}
	nodes, err := statusesOf(c, server, selection)
	if err != nil {
		return nil, err
	}
	if len(v.Node) > 0 {
		return haltedAmong(nodes, selection)
	}
	halted := lists.Filter(nodes, func(n cluster.Node) bool { return n.Halted() })
	if len(halted) > 1 && !v.All {
		names := lists.Join(halted, ", ", func(n cluster.Node) string { return fmt.Sprintf("%s (at %d)", n.Name, n.Status.Blocked.Seq) })
		return nil, fault.Hint(fault.New(fault.Usage, "%s are halted: %s", countNodes(len(halted)), names),
			"specify the nodes, or: iwx-queue retry --all")
	}
	return halted, nil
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

// checkHalted fails if the node does not halt at an entry.
func checkHalted(n *cluster.Node) error {
	switch b := n.Status.Blocked; {
	case b == nil:
		return fault.Hint(fault.New(fault.Failed, "node %s is not halted: it is %s", n.Name, n.QueueState()), "iwx-queue status")
	case b.Attempts == 0:
		return fault.Hint(fault.New(fault.Failed, "node %s is not halted on an entry: %s", n.Name, b.Error), "fix the problem on %s", n.Name)
	}
	return nil
}
