package nodetool

import (
	"fmt"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/desired/zonestate"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

type deleteVerb struct {
	cli.Yes
	Name    string        `arg:"" complete:"node" help:"Node name."`
	Force   bool          `help:"Delete the node immediately, without notifying it."`
	Timeout time.Duration `name:"wait-timeout" placeholder:"TIME" default:"5m" help:"Maximum time to wait; the removal continues in the background."`
}

// Run deletes a node, and waits until it has left. For a former node, nothing changes.
func (v *deleteVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "nodes can only be deleted on the manager")
	if err != nil {
		return err
	}
	node, err := findNode(c, server, v.Name)
	if err != nil {
		return err
	}
	if !node.Membership.InCluster() {
		c.Notef("%s; nothing changed", describeFormer(c, node))
		return nil
	}
	last, err := server.Store.LastEntry(c)
	if err != nil {
		return err
	}
	behind, err := server.Store.CountBetween(c, node.Status.Done, last)
	if err != nil {
		return err
	}
	progress := fmt.Sprintf("at entry %d of %d, %d behind", node.Status.Done, last, behind)
	switch {
	case last == 0:
		progress = "nothing queued"
	case behind == 0:
		progress = fmt.Sprintf("at entry %d of %[1]d", last)
	}

	// A node that cannot be notified would go on serving its sites.
	if !v.Force {
		hint := fmt.Sprintf("if it is gone for good: iwx-node delete %s --force", node.Name)
		if !server.QueueDaemon().Runs() {
			return fault.Hint(fault.New(fault.Busy, "cannot notify node %s of its deletion: iwx-queued is not running here", node.Name),
				"%s\n%s", server.QueueDaemon().Hint(), hint)
		}
		if node.QueueState() == cluster.StateUnreachable {
			return fault.Hint(fault.New(fault.Busy, "cannot notify node %s of its deletion: %s", node.Name, describeSilence(c, node)), "%s", hint)
		}
	}
	if node.Membership == cluster.Member || v.Force {
		balancing := &client.Balancing{Server: server}
		if err := balancing.Refresh(c); err != nil {
			return err
		}
		if policies := balancing.OnlyOn(node.ID); policies != nil {
			c.Warnf("%s is the only server of %s; without it, the fallback applies", node.Name, human.JoinAtMost(policies, 5))
			c.Notef("hint: to choose other servers: iwx-lb edit SERVICE --only NODE")
		}
		if err := c.Confirm(v.Yes.Yes, "delete node %s (%s, %s, %s)?", node.Name, node.Address, node.QueueState(), progress); err != nil {
			return err
		}
	}

	// A token for the node would let the server in again.
	open, err := openToken(c, server, node.Name)
	if err != nil {
		return err
	}
	if open != nil {
		if err := server.Store.RevokeToken(c, open.ID, c.Now()); err != nil {
			return err
		}
		c.Notef("revoked token %s, for %s", open.ID, open.Name)
	}

	watch := zonestate.WatchCluster(c, server)
	defer watch.ReportAnswers(c)
	if !v.Force {
		return v.removeAndWait(c, server, node, progress)
	}
	if err := server.Store.EndMembership(c, node.ID, cluster.Deleted, server.Operator(), c.Now()); err != nil {
		return err
	}
	server.Poke()
	c.Notef("deleted node %s, %s", node.Name, progress)
	c.Notef("hint: the node was not notified and will be rejected if it connects; to undo its setup, run on the node: iwx-cluster-setup reset")
	return nil
}

// describeSilence returns how long an unreachable node has been silent, in a sentence.
func describeSilence(c *cli.Context, node *cluster.Node) string {
	switch {
	case node.LastSeen.IsZero():
		return fmt.Sprintf("it joined %s and has not connected since", human.Ago(node.JoinedAt, c.Now()))
	case node.SilentSince.IsZero():
		return fmt.Sprintf("it last connected %s and has not reported its state", human.Ago(node.LastSeen, c.Now()))
	}
	return fmt.Sprintf("it has not responded for %s", human.Duration(wait.Since(node.SilentSince, c.Now())))
}

// removeAndWait orders the node to leave the cluster, and waits until it has left.
func (v *deleteVerb) removeAndWait(c *cli.Context, server *local.Server, node *cluster.Node, progress string) error {
	standby, err := server.Store.Standby(c)
	if err != nil {
		return err
	}
	if err := server.Store.StartLeaving(c, node.ID, server.Operator(), c.Now()); err != nil {
		return err
	}
	server.Poke()

	// Print what the node waits for whenever that changes, and once before the wait, as the node may
	// have left when its state is first read.
	node.Membership = cluster.Leaving
	printed := ""
	print := func() {
		what := leavingWaitsFor(c, node)
		if node.QueueState() == cluster.StateUnreachable {
			what = cluster.StateUnreachable // the duration changes all the time
		}
		if what != printed && node.Membership == cluster.Leaving {
			printed = what
			c.Notef("node %s is leaving: %s", node.Name, leavingWaitsFor(c, node))
		}
	}
	print()
	late, err := server.Wait(c, v.Timeout, func() (gone bool, err error) {
		now, err := findNode(c, server, node.ID)
		if err != nil {
			return false, err
		}
		node = now
		print()
		return !node.Membership.InCluster(), nil
	})
	switch {
	case late:
		return fault.Hint(fault.New(fault.TimedOut, "timed out after %s: node %s has not left yet: %s; it continues in the background", human.Duration(v.Timeout), node.Name, leavingWaitsFor(c, node)),
			"to keep waiting: iwx-node delete %[1]s\nto delete it immediately: iwx-node delete %[1]s --force", node.Name)
	case err != nil:
		if c.Err() != nil {
			c.Notef("node %[1]s is still leaving; to keep waiting: iwx-node delete %[1]s", node.Name)
		}
		return err
	}
	c.Notef("deleted node %s, %s; it has undone its setup and is a standalone server again", node.Name, progress)
	if standby.Node == node.ID {
		c.Notef("left on %s: its copy of the shared files in %s, and of any databases", node.Name, server.Config.Standby.Directory)
	}
	return nil
}

// describeFormer returns how and when a former node left, in a sentence.
func describeFormer(c *cli.Context, node *cluster.Node) string {
	if node.Membership == cluster.Left {
		return fmt.Sprintf("node %s left %s, deleted by %s", node.Name, human.Ago(node.EndedAt, c.Now()), node.EndedBy)
	}
	return fmt.Sprintf("node %s was deleted %s by %s", node.Name, human.Ago(node.EndedAt, c.Now()), node.EndedBy)
}

// findNode returns the node with that name or id: a member, else the former node that left last.
func findNode(c *cli.Context, server *local.Server, name string) (*cluster.Node, error) {
	nodes, err := server.Store.Nodes(c)
	if err != nil {
		return nil, err
	}
	return nodeNamed(nodes, name)
}

// nodeNamed returns the first of the nodes that has that name or id.
func nodeNamed(nodes []cluster.Node, name string) (*cluster.Node, error) {
	i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Name == name || n.ID == name })
	if i < 0 {
		return nil, fault.Hint(fault.New(fault.Failed, "no such node %q", name), "iwx-node list --all")
	}
	return &nodes[i], nil
}

// leavingWaitsFor says why a leaving node has not left yet, for a message.
func leavingWaitsFor(c *cli.Context, n *cluster.Node) string {
	switch d := n.Status.Leaving; {
	case n.QueueState() == cluster.StateUnreachable:
		return describeSilence(c, n)
	case d == nil:
		return "it is being notified"
	default:
		return d.Waits
	}
}

// describeLeaving describes a leaving node in a sentence.
func describeLeaving(c *cli.Context, n *cluster.Node) string {
	return fmt.Sprintf("node %s is leaving, as requested by %s %s: %s", n.Name, n.EndedBy, human.Ago(n.EndedAt, c.Now()), leavingWaitsFor(c, n))
}
