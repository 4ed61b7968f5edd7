package entries

import (
	"context"
	"errors"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue/attempt"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// stopLimit is the time after which stop no longer waits for the nodes: the command has had
// attempt.KillAfter, and its result a moment to arrive.
const stopLimit = attempt.KillAfter + 20*time.Second

// Stop ends the command of an entry on the nodes that run it. Their queues stay halted there. Where
// the entry has failed, it is not tried again.
func Stop(ctx context.Context, server *local.Server, entry string, selection cluster.Selection) error {
	names, err := Find(ctx, server, entry)
	if err != nil {
		return err
	}
	if names[0].Held != 0 {
		if !selection.IsZero() {
			return fault.New(fault.Usage, "%s is running on this server, not on a node", HeldName(names[0].Held))
		}
		return Each(ctx, server, entry, func(name Name) error { return stopHeld(ctx, server, name.Held) })
	}
	nodes, err := SelectNodes(ctx, server, selection)
	if err != nil {
		return err
	}
	// Of a range, only those entries count at which a node is.
	running := lists.Filter(names, func(name Name) bool {
		return len(names) == 1 || slices.ContainsFunc(nodes, func(n cluster.Node) bool { return isAt(&n, name.Seq) })
	})
	if running == nil {
		return fault.Hint(fault.New(fault.Failed, "none of the entries %s is running on %s", entry, NameList(nodes)), "iwx-queue list --pending")
	}
	return errors.Join(lists.Map(running, func(name Name) error { return stopEntry(ctx, server, name, slices.Clone(nodes), selection) })...)
}

// stopEntry stops one entry on those of the nodes that are at it.
func stopEntry(ctx context.Context, server *local.Server, name Name, nodes []cluster.Node, selection cluster.Selection) error {
	r, _, err := FindCommand(ctx, server, name)
	if err != nil {
		return err
	}
	nodes = slices.DeleteFunc(nodes, func(n cluster.Node) bool { return !isAt(&n, r.Seq) })
	if len(nodes) == 0 {
		where := "any node"
		if len(selection.Include) > 0 {
			where = human.JoinAtMost(selection.Include, 12)
		}
		return fault.Hint(fault.New(fault.Failed, "entry %d is not running on %s", r.Seq, where), "iwx-queue show %d", r.Seq)
	}
	ids := lists.Map(nodes, NodeID)
	if err := server.Store.Stop(ctx, ids, r.Seq, server.Operator()); err != nil {
		return err
	}
	server.Poke()
	return waitStopped(ctx, server, ids, r.Seq)
}

// isAt reports whether the node runs the entry, or halts at it.
func isAt(n *cluster.Node, seq uint64) bool {
	return n.Status.Running == seq || n.Halted() && n.Status.Blocked.Seq == seq
}

// waitStopped waits until the nodes, by id, no longer run the entry, and prints what has become of it. It
// does not wait for unreachable nodes.
func waitStopped(ctx context.Context, server *local.Server, ids []string, seq uint64) error {
	server.WarnIfDown("the command will be stopped once it is running")
	var left []cluster.Node
	late, err := server.Wait(ctx, stopLimit, func() (bool, error) {
		nodes, err := server.Store.Statuses(ctx)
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
				server.Notef("%s is unreachable and will stop entry %d when it is back", n.Name, seq)
			case n.Settled(seq):
				server.Notef("%s finished entry %d before it could be stopped", n.Name, seq)
			case n.Status.Running == seq:
				left = append(left, n)
				continue
			default:
				server.Notef("stopped entry %d on %s; the node now waits for iwx-queue retry or iwx-queue skip", seq, n.Name)
			}
			ids = slices.DeleteFunc(ids, func(id string) bool { return id == n.ID })
		}
		return len(left) == 0, nil
	})
	if !late {
		return err
	}
	return fault.Hint(fault.New(fault.TimedOut, "timed out after %s: entry %d is still running on %s; the stop request stays in effect", human.Duration(stopLimit), seq, NameList(left)), "iwx-queue status")
}
