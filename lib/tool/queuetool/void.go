package queuetool

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// voidArgs has the arguments of skip and done.
type voidArgs struct {
	Node   string `arg:"" complete:"node" help:"Node name, list or pattern."`
	Entry  string `arg:"" optional:"" complete:"entry" help:"Entry number or range (default: the one on which the node has halted)."`
	Reason string `placeholder:"TEXT" empty:"" help:"Reason to record in the log."`
	cli.Except
	cli.Yes
}

type skipVerb struct{ voidArgs }

// Run lets the node go on without the entry, which counts as skipped.
func (v *skipVerb) Run(c *cli.Context, server *local.Server) error {
	return v.voidEntry(c, server, queue.Skipped, "skip")
}

type doneVerb struct{ voidArgs }

// Run lets the node go on without the entry, which counts as done.
func (v *doneVerb) Run(c *cli.Context, server *local.Server) error {
	return v.voidEntry(c, server, queue.Completed, "mark as done")
}

// voidEntry implements skip and done: after a confirmation, it writes void records, which let the nodes
// pass the entries without running them. how is the state that the entries get there, and verb the word in the
// question.
func (v *voidArgs) voidEntry(c *cli.Context, server *local.Server, how queue.Disposition, verb string) error {
	selection := cluster.Selection{Include: []string{v.Node}, Exclude: v.Exclude}
	nodes, err := statusesOf(c, server, selection)
	if err != nil {
		return err
	}
	var names []entryName
	if v.Entry != "" {
		names, err = findEntries(c, server, v.Entry)
	} else if nodes, err = haltedAmong(nodes, selection); err == nil {
		halting := (&fleet{nodes: nodes}).haltingEntries()
		names = lists.Map(lists.Unique(halting), func(seq uint64) entryName { return entryName{seq: seq} })
	}
	if err != nil {
		return err
	}
	if names[0].held != 0 {
		return fault.Hint(fault.New(fault.Failed, "%s is held: it is not queued for any node yet", v.Entry), "iwx-queue cancel %s", v.Entry)
	}

	var list []voiding
	var remarks []error
	for _, name := range names {
		one, passed, err := v.plan(c, server, name, nodes, how)
		if err != nil {
			return err
		}
		if remarks = append(remarks, passed...); one.nodes != nil {
			list = append(list, one)
		}
	}
	if len(names) == 1 && len(nodes) == 1 && remarks != nil {
		return remarks[0]
	}
	for _, remark := range remarks[:min(len(remarks), maxRemarks)] {
		c.Notef("%v", remark)
	}
	if list == nil {
		return nil
	}
	entries, affected := describeVoidings(list)
	if len(list) == 1 && len(affected) == 1 {
		err = v.ask(c, &affected[0], &list[0], verb)
	} else {
		err = c.Confirm(v.Yes.Yes, "%s %s on %s?", verb, entries, nameList(affected))
	}
	if err != nil {
		return err
	}
	if err := appendVoids(c, server, list, how, v.Reason); err != nil {
		return err
	}
	c.Notef("marked %s as %s on %s", entries, how, nameList(affected))
	for _, one := range list {
		if one.targets.Scope == queue.ScopeBaseline {
			c.Notef("all nodes have skipped push %d, so it is no longer in the baseline", one.seq)
		}
	}
	for _, n := range affected {
		if b := n.Status.Blocked; b != nil && b.Hung != nil && slices.ContainsFunc(list, func(v voiding) bool { return v.seq == b.Seq }) {
			c.Notef("%s will continue once the unkillable process has exited: free the resource it is waiting for, or reboot the server", n.Name)
		}
	}
	return nil
}

// maxRemarks limits the lines about the parts of a range that are left as they are.
const maxRemarks = 10

// voiding is an entry that is about to get a void record.
type voiding struct {
	seq     uint64
	line    string // its command
	targets queue.Targets
	nodes   []cluster.Node // the members that have not finished it
}

// plan returns the void record of one entry for those of the nodes that need it, and why it passes over others.
func (v *voidArgs) plan(c *cli.Context, server *local.Server, name entryName, nodes []cluster.Node, how queue.Disposition) (one voiding, passed []error, err error) {
	find := findCommand
	if v.Entry == "" {
		find = findRecord
	}
	r, targets, err := find(c, server, name)
	if err != nil {
		return one, nil, err
	}
	voids, err := server.Store.Voids(c, r.Seq, r.Seq)
	one = voiding{seq: r.Seq, line: commandLine(r.Body)}
	for _, n := range nodes {
		switch void := await.VoidOf(voids, n.ID); {
		case v.Entry == "" && n.Status.Blocked.Seq != r.Seq:
		case !targets.Include(n.ID, n.Start, r.Seq):
			passed = append(passed, fault.New(fault.Failed, "entry %d is not for node %s", r.Seq, n.Name))
		case void != nil:
			c.Notef("entry %d is already %s on %s, %s", r.Seq, void.Disposition, n.Name, saidBy(void))
		case n.Settled(r.Seq):
			passed = append(passed, fault.Hint(fault.New(fault.Failed, "node %s has already finished entry %d", n.Name, r.Seq), "iwx-queue show %d", r.Seq))
		default:
			one.nodes = append(one.nodes, n)
		}
	}
	one.targets = queue.Nodes(lists.Map(one.nodes, idOf)...)
	if err == nil && how == queue.Skipped && targets.Scope == queue.ScopeBaseline && pushOf(r) != nil {
		err = one.extendToBaseline(c, server)
	}
	return one, passed, err
}

// extendToBaseline makes a skip apply to future nodes too if all present ones skip the push. They would otherwise get
// files that no other node has.
func (v *voiding) extendToBaseline(c *cli.Context, server *local.Server) error {
	voids, err := server.Store.Voids(c, v.seq, v.seq)
	if err != nil {
		return err
	}
	members, err := server.Store.Positions(c)
	takes := func(n cluster.Node) bool {
		void := await.VoidOf(voids, n.ID)
		return !v.targets.Include(n.ID, n.Start, v.seq) && (void == nil || void.Disposition != queue.Skipped)
	}
	if !slices.ContainsFunc(members, takes) && slices.ContainsFunc(members, func(n cluster.Node) bool { return n.Start <= v.seq }) {
		v.targets = queue.Targets{Scope: queue.ScopeBaseline}
	}
	return err
}

// describeVoidings returns the entries in words, "entry 42" or "entries 42, 43", and all their nodes.
func describeVoidings(list []voiding) (entries string, nodes []cluster.Node) {
	seen := map[string]bool{}
	for _, one := range list {
		for _, n := range one.nodes {
			if !seen[n.ID] {
				seen[n.ID], nodes = true, append(nodes, n)
			}
		}
	}
	if len(list) == 1 {
		return fmt.Sprintf("entry %d", list[0].seq), nodes
	}
	return "entries " + human.JoinAtMost(lists.Map(list, func(v voiding) string { return fmt.Sprint(v.seq) }), 12), nodes
}

// ask shows the entry and its state on the node, and asks for confirmation.
func (v *voidArgs) ask(c *cli.Context, n *cluster.Node, r *voiding, verb string) error {
	if v.Yes.Yes {
		return nil
	}
	c.Notef("entry %d: %s", r.seq, r.line)
	if b := n.Status.Blocked; b != nil && b.Seq == r.seq && b.Hung != nil {
		c.Notef("on %s it is stuck: %s", n.Name, b.Reason(c.Now()))
	} else if b != nil && b.Seq == r.seq {
		times := "once"
		if b.Attempts != 1 {
			times = fmt.Sprintf("%d times", b.Attempts)
		}
		c.Notef("on %s it failed %s, most recently with: %s", n.Name, times, b.Error)
	}
	if n.Status.Running == r.seq {
		c.Notef("%s is running it now; if it succeeds, it will count as done", n.Name)
	}
	return c.Ask("%s entry %d on %s?", verb, r.seq, n.Name)
}

// appendVoids writes the void records and wakes the daemon. The last entry comes first: a node that is halted at the first
// one must not go on before it has received them all.
func appendVoids(c *cli.Context, server *local.Server, list []voiding, how queue.Disposition, reason string) error {
	_, err := server.Store.Append(c, voidDrafts(server, list, how, reason)...)
	if err == nil {
		server.Poke()
	}
	return err
}

func voidDrafts(server *local.Server, list []voiding, how queue.Disposition, reason string) (drafts []state.Draft) {
	void := queue.Void{Disposition: how, Who: server.Operator(), Reason: reason, At: server.Now().UnixMilli()}
	for _, one := range slices.Backward(list) {
		void.Seq, one.targets.Rolling = one.seq, 0
		drafts = append(drafts, state.Draft{Kind: queue.KindVoid, Targets: one.targets, Body: void.Encode()})
	}
	return drafts
}

func isCancellation(v state.Void) bool { return v.Disposition == queue.Cancelled }

type cancelVerb struct {
	Entry  string `arg:"" complete:"entry" help:"Entry to cancel, such as 42 or 42-45, or h1 for a held command."`
	Reason string `placeholder:"TEXT" empty:"" help:"Reason to record in the log."`
	cli.Yes
}

// Run cancels the entries on every node that has not done them.
func (v *cancelVerb) Run(c *cli.Context, server *local.Server) error {
	names, err := findEntries(c, server, v.Entry)
	if err != nil {
		return err
	}
	if names[0].held != 0 {
		return forEntries(c, server, v.Entry, func(name entryName) error { return v.cancelHeld(c, server, name.held) })
	}
	nodes, err := server.Store.Statuses(c)
	if err != nil {
		return err
	}
	var list []voiding
	var remarks []string
	var finished []error // the entries that no node has yet to run
	for _, name := range names {
		r, targets, err := findCommand(c, server, name)
		if err != nil {
			return err
		}
		voids, err := server.Store.Voids(c, r.Seq, r.Seq)
		if err != nil {
			return err
		}
		if void := lists.Find(voids, isCancellation); void != nil {
			remarks = append(remarks, fmt.Sprintf("entry %d is already cancelled, %s", r.Seq, saidBy(void)))
			continue
		}
		// The void record has the same targets as the entry, so that it also reaches nodes that join
		// later and would replay the entry as baseline.
		included := lists.Filter(nodes, func(n cluster.Node) bool { return targets.Include(n.ID, n.Start, r.Seq) })
		open := lists.Filter(included, func(n cluster.Node) bool { return !n.Settled(r.Seq) })
		past := settledSummary(lists.Filter(included, func(n cluster.Node) bool { return n.Settled(r.Seq) }), voids)
		if open == nil && past != nil && targets.Scope != queue.ScopeBaseline {
			finished = append(finished, fault.New(fault.Failed, "entry %d is not pending on any node: it is already %s", r.Seq, strings.Join(past, ", ")))
		} else {
			list = append(list, voiding{seq: r.Seq, line: commandLine(r.Body), targets: targets, nodes: open})
		}
		prefix := ""
		if len(names) > 1 {
			prefix = fmt.Sprintf("entry %d is ", r.Seq)
		}
		for _, how := range past {
			remarks = append(remarks, prefix+"already "+how)
		}
	}
	if len(finished) == len(names) {
		return fault.Hint(errors.Join(finished[:min(len(finished), maxRemarks)]...), "to undo it, queue a command that reverses it: iwx-queue add -- COMMAND")
	}
	if list != nil {
		if err := v.cancel(c, server, list); err != nil {
			return err
		}
	}
	for _, remark := range remarks[:min(len(remarks), maxRemarks)] {
		c.Notef("%s", remark)
	}
	for _, n := range nodes {
		if slices.ContainsFunc(list, func(v voiding) bool { return v.seq == n.Status.Running }) {
			c.Notef("%s is running it now; if it succeeds, it will count as done", n.Name)
		}
	}
	return nil
}

// cancel asks for confirmation, and writes the void records.
func (v *cancelVerb) cancel(c *cli.Context, server *local.Server, list []voiding) error {
	entries, open := describeVoidings(list)
	lines := human.JoinAtMost(lists.Map(list, func(v voiding) string { return v.line }), 3)
	if err := c.Confirm(v.Yes.Yes, "cancel %s (%s)?", entries, lines); err != nil {
		return err
	}
	if err := appendVoids(c, server, list, queue.Cancelled, v.Reason); err != nil {
		return err
	}
	c.Notef("cancelled %s on %s", entries, cmp.Or(nameList(open), "nodes that join later"))
	return nil
}

// cancelHeld discards a held command.
func (v *cancelVerb) cancelHeld(c *cli.Context, server *local.Server, id int64) error {
	held, err := idleHeld(c, server, id)
	if err != nil {
		return err
	}
	if err := c.Confirm(v.Yes.Yes, "cancel %s (%s)?", heldName(id), commandLine(held.Body)); err != nil {
		return err
	}
	if err := server.Store.Cancel(c, id); err != nil {
		return err
	}
	c.Notef("cancelled %s: it was not queued for any node", heldName(id))
	return nil
}

// settledSummary returns the result of an entry on the nodes that are past it: "done on web1, web3" and
// "skipped on web2".
func settledSummary(past []cluster.Node, voids []state.Void) (list []string) {
	by := map[string][]cluster.Node{}
	for _, n := range past {
		word := "done"
		if void := await.VoidOf(voids, n.ID); void != nil {
			word = string(void.Disposition)
		}
		by[word] = append(by[word], n)
	}
	for _, word := range slices.Sorted(maps.Keys(by)) {
		list = append(list, word+" on "+nameList(by[word]))
	}
	return list
}
