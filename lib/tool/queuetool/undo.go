package queuetool

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

type undoVerb struct {
	Entry  string  `arg:"" complete:"entry" help:"Number of the push, or a range."`
	Check  string  `placeholder:"COMMAND" help:"Shell command to run on the restored files; if it fails, the pushed files stay."`
	Reload *string `placeholder:"COMMAND" empty:"" help:"Shell command to run afterwards (default: the push's own)."`
	DryRun bool    `help:"Only show what would change on each node."`
	waitFlags
	cli.Yes
}

const pushInstead = "correct the files on this server, and push them again"

// Run undoes the pushes, the newest first.
func (v *undoVerb) Run(c *cli.Context, server *local.Server) error {
	names, err := findEntries(c, server, v.Entry)
	for i := len(names) - 1; i >= 0 && err == nil; i-- {
		err = v.undo(c, server, names[i])
	}
	return err
}

// undo queues an entry with which each node restores its own former files.
func (v *undoVerb) undo(c *cli.Context, server *local.Server, name entryName) error {
	r, targets, err := findCommand(c, server, name)
	if err != nil {
		return err
	}
	push := pushOf(r)
	if r.Erased {
		return fault.Hint(fault.New(fault.Failed, "entry %d cannot be undone: it was sensitive, or is too old", r.Seq), pushInstead)
	}
	if push == nil || push.IsUndo() {
		return fault.Hint(fault.New(fault.Failed, "entry %d is not a push that can be undone: %s", r.Seq, commandLine(r.Body)), "iwx-queue list")
	}
	members, err := server.Store.Statuses(c)
	if err != nil {
		return err
	}
	b := &batch{ctx: c, server: server, targets: targets}
	b.nodes = lists.Filter(members, func(n cluster.Node) bool { return targets.Include(n.ID, n.Start, r.Seq) })
	undo := &queue.Push{Undoes: r.OpID, Corrects: push.Corrects, Check: v.Check, Reload: *cmp.Or(v.Reload, &push.Reload)}
	if targets.Scope != queue.ScopeBaseline {
		b.targets = queue.Nodes(lists.Map(b.nodes, idOf)...)
		b.targets.Rolling = targets.Rolling
	} else if undo.Items, err = earlierVersions(b, r.Seq, push); err != nil {
		return err
	}
	if err := b.needUndo("undo a push"); err != nil {
		return err
	}
	return v.queue(b, push, undo)
}

// queue has the nodes rehearse the undo, and queues it unless one objects. An unreachable node checks it when it is back.
func (v *undoVerb) queue(b *batch, push, undo *queue.Push) error {
	seq := undo.Undoes.Seq
	repeats, last, err := laterPushes(b, undo.Undoes, push)
	if err != nil {
		return err
	}
	answers, err := compare(b, lists.Filter(b.nodes, func(n cluster.Node) bool { return n.Settled(last) }), undo, nil, false)
	if err != nil {
		return err
	}
	if v.DryRun {
		return printComparison(b.ctx, answers, false)
	}
	if a := lists.Find(answers, func(a answer) bool { return a.Outcome == cluster.OutcomeFailed }); a != nil {
		return fault.Hint(fault.New(fault.Failed, "cannot undo entry %d on %s: %s", seq, a.Server, a.failure()), pushInstead)
	}
	if len(answers) > 0 && len(answers) == len(b.nodes) && !slices.ContainsFunc(answers, func(a answer) bool { return a.failure() != "" || len(a.stdout) > 0 }) {
		b.ctx.Warnf("entry %d has changed no files on the nodes", seq)
	}
	if err := b.ctx.Confirm(v.Yes.Yes, "undo the push of %s on %s?", pathList(push.Named()), countNodes(len(b.nodes))); err != nil {
		return err
	}
	if err := skipPending(b, seq, slices.Concat(undo.Corrects, []uint64{seq}, repeats)); err != nil {
		return err
	}
	if err := addEntries(b, &commandFlags{}, undo); err != nil {
		return err
	}
	b.remarks = []string{"this server's own files are unchanged; to compare them: iwx-queue push --diff " +
		lists.Join(push.Named(), " ", func(it queue.Item) string { return queue.Quote(it.Path) })}
	return b.queue(v.waitFlags, false)
}

// skipPending spares the nodes those entries that they have not run yet: push number seq, and the pushes that belong to
// it. But if a command has followed a push that works, it must find the same files on every node.
func skipPending(b *batch, seq uint64, entries []uint64) error {
	isNeeded := false
	err := b.server.Store.Commands(b.ctx, state.EntryFilter{After: entries[0]}, func(e *baseline.Entry, _ []state.Void) bool {
		isNeeded = e.Push == nil && !e.IsSite
		return !isNeeded
	})
	isNeeded = isNeeded && slices.ContainsFunc(b.nodes, func(n cluster.Node) bool { return n.Settled(seq) })
	var skips []voiding
	for _, entry := range entries {
		open := lists.Filter(b.nodes, func(n cluster.Node) bool {
			return !n.Settled(entry) && (!isNeeded || n.Halted() && slices.Contains(entries, n.Status.Blocked.Seq))
		})
		if open == nil || err != nil {
			continue
		}
		skip := voiding{seq: entry, targets: queue.Nodes(lists.Map(open, idOf)...)}
		if b.targets.Scope == queue.ScopeBaseline {
			err = skip.extendToBaseline(b.ctx, b.server)
		}
		skips = append(skips, skip)
	}
	b.voids = voidDrafts(b.server, skips, queue.Skipped, "undone")
	return err
}

// pushOf returns the push in a record, or nil.
func pushOf(r *queue.Record) *queue.Push {
	command, err := queue.DecodeCommand(r.Body)
	if err != nil {
		return nil
	}
	return command.Push()
}

// earlierVersions returns the files of the baseline that push number seq has superseded. No push before a command is
// superseded by one after it.
func earlierVersions(b *batch, seq uint64, push *queue.Push) ([]queue.Item, error) {
	plan := baseline.NewPlan(math.MaxUint64)
	err := b.server.Store.Commands(b.ctx, state.EntryFilter{Baseline: true, Newest: true, Last: seq}, func(e *baseline.Entry, _ []state.Void) bool {
		if e.Seq < seq && !slices.Contains(push.Corrects, e.Seq) {
			plan.Prepend(e)
		}
		return e.Push != nil
	})
	return plan.Files().Of(push), err
}

// laterPushes fails if the push is already undone, or if a later one of its paths is still in effect. It returns the
// entries outside the baseline that merely repeat the push, and the entry after which its files are in place.
func laterPushes(b *batch, op queue.OpID, push *queue.Push) (repeats []uint64, last uint64, err error) {
	var later []queue.OpID
	withdrawn, undoneBy := map[uint64]bool{}, map[uint64]uint64{}
	err = b.server.Store.Commands(b.ctx, state.EntryFilter{After: op.Seq, Newest: true}, func(e *baseline.Entry, voids []state.Void) bool {
		withdrawn[e.Seq] = slices.ContainsFunc(voids, isWithdrawal)
		switch p := e.Push; {
		case p == nil, p.IsUndo() && withdrawn[e.Seq]:
		case p.IsUndo():
			for _, seq := range append(p.Corrects, p.Undoes.Seq) {
				undoneBy[seq] = e.Seq
			}
		case p.Repeats(push) && e.Targets.Scope != queue.ScopeBaseline:
			repeats = append(repeats, e.Seq)
		case p.Overlap(push) != "":
			later = append(later, e.OpID)
		}
		return true
	})
	if undo := undoneBy[op.Seq]; undo != 0 {
		return nil, 0, fault.Hint(fault.New(fault.Failed, "entry %d is already undone, by entry %d", op.Seq, undo), "iwx-queue show %d", undo)
	}
	last = op.Seq
	for _, e := range later {
		attempts, err := b.server.Store.LastAttempts(b.ctx, e)
		undo, hint := undoneBy[e.Seq], pushInstead
		switch {
		case err != nil:
			return nil, 0, err
		case withdrawn[e.Seq] && !slices.ContainsFunc(attempts, func(a state.Attempt) bool { return a.Outcome == cluster.OutcomeDone }):
			continue
		case undo == 0:
			hint = fmt.Sprintf("undo that first: iwx-queue undo %d\nor %s", e.Seq, hint)
		// A node that joined while the push was superseded has never run it, and so cannot revert it.
		case !slices.ContainsFunc(b.nodes, func(n cluster.Node) bool { return e.Seq < n.Start && n.Start <= undo }):
			last = max(last, undo)
			continue
		}
		return nil, 0, fault.Hint(fault.New(fault.Failed, "cannot undo entry %d: entry %d has pushed some of its files since", op.Seq, e.Seq), "%s", hint)
	}
	return repeats, last, err
}

// needUndo fails if one of the nodes is too old for deleting pushes and for undo.
func (b *batch) needUndo(what string) error {
	nodes, err := b.server.Store.Statuses(b.ctx)
	old := lists.Filter(nodes, func(n cluster.Node) bool {
		return n.Status.Version != "" && !n.Status.Undoes && b.targets.Include(n.ID, n.Start, unnumbered)
	})
	if old == nil {
		return err
	}
	return fault.Hint(fault.New(fault.Failed, "the version of iwx on %s cannot %s", nameList(old), what), "upgrade it first: iwx-node upgrade %s", old[0].Name)
}
