package queuetool

import (
	"fmt"
	"math"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/pushes"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// completeEntries is the maximum number of entries that the shell offers.
const completeEntries = 20

// complete returns the nodes, entries and held commands that a verb accepts.
func complete(c *cli.Context, kind string) []cli.Candidate {
	server, err := local.Open(c)
	if err != nil {
		return nil
	}
	o := &offers{c: c, server: server}
	if kind == "entry" {
		return append(o.held(anyHeld), o.entries(state.EntryFilter{Newest: true})...)
	}
	if !server.IsManager() { // The other kinds are for verbs that change the queue.
		return nil
	}
	o.members, _ = server.Store.Statuses(c)
	switch kind {
	case "halted-node":
		return o.nodes(func(n cluster.Node) bool { return n.Halted() && n.Status.Blocked.Hung == nil })
	case "paused-node":
		return o.nodes(func(n cluster.Node) bool { return n.Paused })
	case "unpaused-node":
		return o.nodes(func(n cluster.Node) bool { return !n.Paused })
	case "diverged-node":
		return o.nodes(func(n cluster.Node) bool { return n.MayHoldLostRecords() })
	case "pending-node":
		return o.pendingNodes()
	case "running-node":
		return o.runningNodes()
	case "pending-entry":
		return o.pendingEntries()
	case "running-entry":
		return append(o.held(held.IsRunning), o.runningEntries()...)
	case "cancellable-entry":
		return append(o.held(isIdle), o.cancellableEntries()...)
	case "undoable-entry":
		return o.undoableEntries()
	case "overdue-entry":
		return o.overdueEntries()
	case "held":
		return o.held(isIdle)
	}
	return nil
}

// offers finds candidates in the state. It ignores errors, after which there is merely less to offer.
type offers struct {
	c       *cli.Context
	server  *local.Server
	members []cluster.Node
}

func anyHeld(*state.Held) bool { return true }

func isIdle(h *state.Held) bool { return !held.IsSupervised(h) && !held.IsRunning(h) }

// held offers the held commands that match.
func (o *offers) held(matches func(*state.Held) bool) (list []cli.Candidate) {
	commands, _ := o.server.Store.HeldCommands(o.c)
	for _, h := range commands {
		if matches(&h) {
			list = append(list, cli.Candidate{Value: entries.HeldName(h.ID), Help: entries.CommandLine(h.Body)})
		}
	}
	return list
}

// nodes offers the members that match.
func (o *offers) nodes(matches func(cluster.Node) bool) (list []cli.Candidate) {
	for _, n := range lists.Filter(o.members, matches) {
		help := n.QueueState()
		if blocked := n.Status.Blocked; blocked != nil {
			help += fmt.Sprintf(" at %d", blocked.Seq)
		}
		list = append(list, cli.Candidate{Value: n.Name, Help: help})
	}
	return list
}

// entries offers the first commands that the filter finds, in the order of the log.
func (o *offers) entries(filter state.EntryFilter) (list []cli.Candidate) {
	filter.Kind = queue.KindCommand
	if filter.Limit == 0 {
		filter.Limit = completeEntries
	}
	_ = o.server.Store.Entries(o.c, filter, func(r *queue.Record) error {
		list = append(list, cli.Candidate{Value: fmt.Sprint(r.Seq), Help: entries.CommandLine(r.Body)})
		return nil
	})
	if filter.Newest {
		slices.Reverse(list)
	}
	return list
}

// numbered offers the commands with these numbers.
func (o *offers) numbered(numbers []uint64) (list []cli.Candidate) {
	numbers = slices.Compact(slices.Sorted(slices.Values(numbers)))
	for _, seq := range numbers[:min(len(numbers), completeEntries)] {
		list = append(list, o.entries(state.EntryFilter{After: seq - 1, Last: seq})...)
	}
	return list
}

// voids returns the void records of each entry after a number.
func (o *offers) voids(after uint64) map[uint64][]state.Void {
	list, _ := o.server.Store.Voids(o.c, after+1, math.MaxInt64)
	return lists.Group(list, func(v state.Void) uint64 { return v.Seq })
}

// pendingOn offers the oldest entries, up to a limit, that one of the nodes has yet to run.
func (o *offers) pendingOn(nodes []cluster.Node, limit int) []cli.Candidate {
	if len(nodes) == 0 {
		return nil
	}
	done := slices.Min(lists.Map(nodes, func(n cluster.Node) uint64 { return n.Status.Done }))
	voids := o.voids(done)
	return o.entries(state.EntryFilter{After: done, Limit: limit, Matches: func(r *queue.Record) bool {
		return slices.ContainsFunc(nodes, func(n cluster.Node) bool {
			return isAhead(n, r) && await.VoidOf(voids[r.Seq], n.ID) == nil
		})
	}})
}

// isAhead reports whether an entry is for a node that has not got past it.
func isAhead(n cluster.Node, r *queue.Record) bool {
	targets, err := queue.DecodeTargets(r.Targets)
	return err == nil && targets.Include(n.ID, n.Start, r.Seq) && !n.Settled(r.Seq)
}

// pendingNodes offers the nodes that have something to skip.
func (o *offers) pendingNodes() []cli.Candidate {
	return o.nodes(func(n cluster.Node) bool { return n.Halted() || o.pendingOn([]cluster.Node{n}, 1) != nil })
}

// pendingEntries offers what the nodes in the first argument can skip.
func (o *offers) pendingEntries() []cli.Candidate {
	nodes, err := entries.SelectNodes(o.c, o.server, cluster.Selection{Include: o.c.Positional})
	if err != nil {
		return nil
	}
	return o.pendingOn(nodes, completeEntries)
}

// currentEntry returns the entry that a node is running or has halted at, or 0.
func currentEntry(n cluster.Node) uint64 {
	if n.Halted() {
		return n.Status.Blocked.Seq
	}
	return n.Status.Running
}

// runningEntries offers the entries that can be stopped on some node.
func (o *offers) runningEntries() []cli.Candidate {
	numbers := lists.Map(o.members, currentEntry)
	return o.numbered(lists.Filter(numbers, func(seq uint64) bool { return seq != 0 }))
}

// runningNodes offers the nodes on which the entry in the first argument can be stopped, or any entry without one.
func (o *offers) runningNodes() []cli.Candidate {
	if len(o.c.Positional) == 0 {
		return o.nodes(func(n cluster.Node) bool { return currentEntry(n) != 0 })
	}
	names, _ := entries.Find(o.c, o.server, o.c.Positional[0])
	return o.nodes(func(n cluster.Node) bool {
		return slices.ContainsFunc(names, func(name entries.Name) bool { return name.Held == 0 && name.Seq == currentEntry(n) })
	})
}

// cancellableEntries offers the newest entries that a present or a future node would still run.
func (o *offers) cancellableEntries() []cli.Candidate {
	voids := o.voids(0)
	return o.entries(state.EntryFilter{Newest: true, Matches: func(r *queue.Record) bool {
		if slices.ContainsFunc(voids[r.Seq], func(v state.Void) bool { return v.Disposition == queue.Cancelled }) {
			return false
		}
		targets, _ := queue.DecodeTargets(r.Targets)
		if targets.Scope == queue.ScopeBaseline {
			return true
		}
		return slices.ContainsFunc(o.members, func(n cluster.Node) bool { return isAhead(n, r) })
	}})
}

// undoableEntries offers those of the newest pushes that are neither undone nor superseded.
func (o *offers) undoableEntries() []cli.Candidate {
	history, err := o.server.Store.Revisions(o.c)
	if err != nil {
		return nil
	}
	var numbers []uint64
	for _, entry := range slices.Backward(history.Entries[max(len(history.Entries)-completeEntries, 0):]) {
		if entry.Kind == queue.RevisionPush && entry.Seq != 0 && pushes.CheckInEffect(history, entry) == nil {
			numbers = append(numbers, entry.Seq)
		}
	}
	return o.numbered(numbers)
}

// overdueEntries offers the manager's backlog.
func (o *offers) overdueEntries() []cli.Candidate {
	overdue, _ := o.server.Store.Overdue(o.c)
	return o.numbered(lists.Map(overdue, func(e state.OwedEntry) uint64 { return e.Seq }))
}
