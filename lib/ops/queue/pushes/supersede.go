package pushes

import (
	"context"
	"fmt"
	"math"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// relate fits a push in with the earlier ones: it follows them into the baseline, and replaces those that have failed.
// It returns the files that the baseline has at the pushed paths.
func relate(ctx context.Context, b *entries.Batch, push *queue.Push, sensitive bool) (baseline.Files, error) {
	past, err := readBaseline(ctx, b, push)
	if err != nil {
		return nil, err
	}
	// Unless the push joins the baseline, nodes that join later would get an older version than the others.
	switch shared := queue.Quote(past.shared); {
	case past.shared == "":
	case b.Targets.Scope == queue.ScopeNodes || sensitive:
		b.Warnings = append(b.Warnings, "the baseline is unchanged: nodes that join later will not get this version of "+shared)
	case past.isSame && push.IfChanged && slices.ContainsFunc(b.Nodes, func(n cluster.Node) bool { return n.Settled(past.newest) }):
		b.Targets.Scope = queue.ScopeMembers // The entry only repairs the nodes' own changes, and need not be kept.
		b.Remarks = append(b.Remarks, fmt.Sprintf("the baseline already has these files, from entry %d", past.newest))
	case b.Targets.Scope == queue.ScopeMembers:
		b.Targets.Scope = queue.ScopeBaseline
		b.Remarks = append(b.Remarks, shared+" is in the baseline, so this push updates the baseline")
	}
	replaced, err := replaceFailed(ctx, b, push)
	now, what := baseline.Files{}, "the baseline has files that this server no longer has, and new nodes will get them"
	now.Prepend(push.Items)
	if past.files.Prepend(replaced.Items()); len(replaced) > 0 {
		what = "nodes may still have files from earlier pushes that this server no longer has"
	}
	if stale := lists.Filter(past.files.Of(push), func(it queue.Item) bool {
		_, has := now[it.Path]
		return !has && !now.Closed(it.Path) && it.Kind != queue.ItemGone && it.Kind != queue.ItemParent
	}); stale != nil {
		b.Server.Warnf("%s: %s", what, pathList(stale))
		b.Server.Hint("to remove them from the nodes and the baseline, push again with --delete")
	}
	return past.files, err
}

// pushHistory is what the baseline has to do with a push.
type pushHistory struct {
	files  baseline.Files
	shared string // a path that both have; "": none
	newest uint64 // the last entry with such a path
	isSame bool   // that entry equals the push, and no command can have changed its files since
}

// readBaseline reads the baseline backwards until it knows all paths of the push.
func readBaseline(ctx context.Context, b *entries.Batch, push *queue.Push) (h pushHistory, err error) {
	plan, open, untouched := baseline.NewPlan(math.MaxUint64), push.Named(), true
	h.files = plan.Files()
	err = b.Server.Store.Commands(ctx, state.EntryFilter{Baseline: true, Newest: true}, func(e *baseline.Entry, _ []state.Void) bool {
		switch {
		case e.Push == nil || e.Push.IsUndo():
			untouched = untouched && e.IsSite
		case e.Push.Overlap(push) == "":
			return true
		case h.shared == "":
			h.shared, h.newest, h.isSame = e.Push.Overlap(push), e.Seq, untouched && !e.Skipped && push.Repeats(e.Push)
		}
		plan.Prepend(e)
		for len(open) > 0 && h.files[open[0].Path].Kind == queue.ItemFile {
			open = open[1:]
		}
		return len(open) > 0
	})
	return h, err
}

// replaceFailed has the push replace those at which nodes have halted, and their repetitions, if it covers their paths
// and nodes. It returns their files.
//
// They are cancelled, unless other entries wait behind them. Those expect the files to be there, so the nodes then
// install this push in the failed one's place; see installOrFallBack.
func replaceFailed(ctx context.Context, b *entries.Batch, push *queue.Push) (baseline.Files, error) {
	nodes, err := b.Server.Store.Statuses(ctx)
	halting := entries.HaltingEntries(nodes)
	if err != nil || halting == nil {
		return nil, err
	}
	var list []entries.Voiding
	var replaced []uint64
	files, differs, drops, othersWait := baseline.Files{}, false, false, false
	err = b.Server.Store.Commands(ctx, state.EntryFilter{After: slices.Min(halting) - 1}, func(e *baseline.Entry, voids []state.Void) bool {
		isLeftOut := func(n cluster.Node) bool {
			return e.Targets.Include(n.ID, n.Start, e.Seq) && !b.Targets.Include(n.ID, n.Start, entries.Unnumbered)
		}
		covered := b.Targets.Cover(e.Targets) || e.Targets.Scope != queue.ScopeBaseline && !slices.ContainsFunc(nodes, isLeftOut)
		switch {
		case slices.ContainsFunc(voids, isWithdrawal):
		case e.Push != nil && covered && push.Replaces(e.Push) && (list != nil || slices.Contains(halting, e.Seq)):
			list, replaced = append(list, entries.Voiding{Seq: e.Seq, Targets: e.Targets}), append(append(replaced, e.Push.Corrects...), e.Seq)
			differs, drops = differs || !push.Repeats(e.Push), drops || push.Drops(e.Push)
			files.Prepend(e.Push.Items)
		case e.Push != nil && slices.Contains(halting, e.Seq) && e.Push.Overlap(push) != "":
			b.Warnings = append(b.Warnings, fmt.Sprintf("this push does not replace the failed entry %d, which covers other paths or nodes, or deletes", e.Seq))
			fallthrough
		default:
			othersWait = list != nil
		}
		return true
	})
	if err != nil || list == nil {
		return nil, err
	}
	b.Retry = map[string]uint64{}
	for _, n := range nodes {
		if n.Halted() && slices.Contains(replaced, n.Status.Blocked.Seq) {
			b.Retry[n.ID] = n.Status.Blocked.Seq
		}
	}
	if !differs { // Replacing it would restart the clock of its alert, with each run of a cron job.
		return nil, nil
	}
	if push.Corrects = lists.Unique(replaced); !othersWait {
		b.Voids, b.Retry = entries.VoidDrafts(b.Server, list, queue.Cancelled, "replaced by a corrected push"), nil
	}
	failed, _ := entries.DescribeVoidings(list)
	if drops {
		b.Server.Warnf("this push lacks the check or the reload of %s, which will not run; see iwx-queue show %d", failed, list[0].Seq)
	}
	b.Remarks = append(b.Remarks, "this push replaces the failed "+failed)
	return files, nil
}

// isWithdrawal reports whether the void record applies to all nodes of its entry.
func isWithdrawal(v state.Void) bool { return v.Node == "" || v.Disposition == queue.Cancelled }
