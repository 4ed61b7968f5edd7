package queuetool

import (
	"errors"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/queue/attempt"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/process"
)

type stopVerb struct {
	Entry string   `arg:"" complete:"entry" help:"Entry to stop, such as 42 or 42-45, or h1 for a held command."`
	Node  []string `short:"n" sep:"none" placeholder:"NODES" complete:"node" help:"Stop it only on these nodes."`
	cli.Except
}

// stopLimit is the time after which stop no longer waits for the nodes: the command has had
// attempt.KillAfter, and its result a moment to arrive.
const stopLimit = attempt.KillAfter + 20*time.Second

// Run ends the command of an entry on the nodes that run it. Their queues stay halted there. Where
// the entry has failed, it is not tried again.
func (v *stopVerb) Run(c *cli.Context, server *local.Server) error {
	names, err := findEntries(c, server, v.Entry)
	if err != nil {
		return err
	}
	if names[0].held != 0 {
		return forEntries(c, server, v.Entry, func(name entryName) error { return v.stopHeld(c, server, name.held) })
	}
	nodes, err := statusesOf(c, server, cluster.Selection{Include: v.Node, Exclude: v.Exclude})
	if err != nil {
		return err
	}
	// Of a range, only those entries count at which a node is.
	running := lists.Filter(names, func(name entryName) bool {
		return len(names) == 1 || slices.ContainsFunc(nodes, func(n cluster.Node) bool { return isAt(&n, name.seq) })
	})
	if running == nil {
		return fault.Hint(fault.New(fault.Failed, "none of the entries %s is running on %s", v.Entry, nameList(nodes)), "iwx-queue list --pending")
	}
	return errors.Join(lists.Map(running, func(name entryName) error { return v.stopEntry(c, server, name, slices.Clone(nodes)) })...)
}

// stopEntry stops one entry on those of the nodes that are at it.
func (v *stopVerb) stopEntry(c *cli.Context, server *local.Server, name entryName, nodes []cluster.Node) error {
	r, _, err := findCommand(c, server, name)
	if err != nil {
		return err
	}
	nodes = slices.DeleteFunc(nodes, func(n cluster.Node) bool { return !isAt(&n, r.Seq) })
	// Earlier versions of iwx do not know the stop order.
	ids := lists.Map(lists.Filter(nodes, func(n cluster.Node) bool { return n.Status.Stops }), idOf)
	tooOld := lists.Filter(nodes, func(n cluster.Node) bool { return !n.Status.Stops })
	if len(nodes) == 0 {
		where := "any node"
		if len(v.Node) > 0 {
			where = human.JoinAtMost(v.Node, 12)
		}
		return fault.Hint(fault.New(fault.Failed, "entry %d is not running on %s", r.Seq, where), "iwx-queue show %d", r.Seq)
	}
	if len(ids) > 0 {
		if err := server.Store.Stop(c, ids, r.Seq, server.Operator()); err != nil {
			return err
		}
		server.Poke()
		if err := waitStopped(c, server, ids, r.Seq); err != nil {
			return err
		}
	}
	if len(tooOld) == 0 {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "entry %d keeps running on %s: its version of iwx cannot stop commands", r.Seq, nameList(tooOld)),
		"upgrade iwx on %s", nameList(tooOld))
}

// isAt reports whether the node runs the entry, or halts at it.
func isAt(n *cluster.Node, seq uint64) bool {
	return n.Status.Running == seq || n.Halted() && n.Status.Blocked.Seq == seq
}

// waitStopped waits until the nodes, by id, no longer run the entry, and prints what has become of it. It
// does not wait for unreachable nodes.
func waitStopped(c *cli.Context, server *local.Server, ids []string, seq uint64) error {
	server.WarnIfDown("the command will be stopped once it is running")
	var left []cluster.Node
	late, err := server.Wait(c, stopLimit, func() (bool, error) {
		nodes, err := server.Store.Statuses(c)
		if err != nil {
			return false, err
		}
		left = nil
		for _, n := range nodes {
			if !slices.Contains(ids, n.ID) {
				continue
			}
			switch {
			case n.QueueState() == cluster.StateUnreachable:
				c.Notef("%s is unreachable and will stop entry %d when it is back", n.Name, seq)
			case n.Settled(seq):
				c.Notef("%s finished entry %d before it could be stopped", n.Name, seq)
			case n.Status.Running == seq:
				left = append(left, n)
				continue
			default:
				c.Notef("stopped entry %d on %s; the node now waits for iwx-queue retry or iwx-queue skip", seq, n.Name)
			}
			ids = slices.DeleteFunc(ids, func(id string) bool { return id == n.ID })
		}
		return len(left) == 0, nil
	})
	if !late {
		return err
	}
	return fault.Hint(fault.New(fault.TimedOut, "timed out after %s: entry %d is still running on %s; the stop request stays in effect", human.Duration(stopLimit), seq, nameList(left)), "iwx-queue status")
}

// stopHeld ends a command that iwx-queue run runs on this server. It is not queued then, whatever its exit
// code is.
func (v *stopVerb) stopHeld(c *cli.Context, server *local.Server, id int64) error {
	if len(v.Node)+len(v.Exclude) > 0 {
		return fault.New(fault.Usage, "%s is running on this server, not on a node", heldName(id))
	}
	var h *state.Held
	_, err := server.Wait(c, 10*time.Second, func() (recorded bool, err error) { // That happens just after its start.
		h, err = findHeld(c, server, id)
		return err == nil && (h.ChildPID != 0 || !held.IsSupervised(h)), err
	})
	if err != nil {
		return err
	}
	child, err := process.Get(h.ChildPID)
	if err != nil || h.Child == "" || h.Child != held.ProcessKey(h.ChildPID) {
		if held.IsSupervised(h) {
			return fault.Hint(fault.New(fault.Busy, "%s is currently starting or exiting", heldName(id)), "iwx-queue list")
		}
		return fault.Hint(fault.New(fault.Failed, "%s is no longer running", heldName(id)), "%s", held.Hint(h))
	}
	if err := server.Store.Cancel(c, id); err != nil {
		return err
	}
	if err := held.End(c, h, child, stopLimit); err != nil {
		return err
	}
	c.Notef("stopped %s: it was not queued for any node", heldName(id))
	return nil
}
