package pushes

import (
	"context"
	"fmt"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// relate fits the entry of a push in with the earlier ones: it keeps a mere repetition out of the baseline, and replaces
// the pushes that have failed.
func (d *Draft) relate(ctx context.Context, push *queue.Push) error {
	if len(d.set.Pushes) > 0 {
		last := d.set.Pushes[0]
		isRepetition, err := d.isRepetition(ctx, last)
		if err != nil {
			return err
		}
		if !d.isTracked {
			d.Warnings = append(d.Warnings,
				"the baseline is unchanged: nodes that join later will not get this version of "+queue.Quote(last.Push.Overlap(push)))
		} else if isRepetition {
			d.Targets.Scope = queue.ScopeMembers // The entry only repairs the nodes' own changes, and need not be kept.
			d.Remarks = append(d.Remarks, fmt.Sprintf("the baseline already has these files, from entry %d", last.Seq))
		}
	}
	replaced, err := replaceFailed(ctx, d.Batch, push)
	if err != nil {
		return err
	}
	now, what := baseline.Files{}, "the baseline has files that this server no longer has, and new nodes will get them"
	now.Prepend(push.Items)
	d.known.Prepend(replaced.Items())
	if len(replaced) > 0 {
		what = "nodes may still have files from earlier pushes that this server no longer has"
	}
	stale := lists.Filter(d.known.Of(push), func(it queue.Item) bool {
		_, has := now[it.Path]
		return !has && !now.Closed(it.Path) && it.Kind != queue.ItemGone && it.Kind != queue.ItemParent
	})
	if stale != nil {
		d.Server.Warnf("%s: %s", what, pathList(stale))
		d.Server.Hint("to remove them from the nodes and the baseline, push again with --delete")
	}
	return nil
}

// isRepetition reports whether a push with --if-changed equals the last tracked one, which has worked, and whose files no
// command of the baseline can have changed since.
func (d *Draft) isRepetition(ctx context.Context, last state.TrackedPush) (bool, error) {
	versions := *d.Push
	versions.Items = d.versions
	hasRun := func(n cluster.Node) bool { return n.Settled(last.Seq) }
	if !d.Push.IfChanged || !versions.Repeats(last.Push) || !slices.ContainsFunc(d.Nodes, hasRun) {
		return false, nil
	}
	if d.Push.HasSecrets() && !last.Push.HasSecrets() {
		return false, nil // The earlier entry has them in the clear, and should be superseded.
	}
	voids, err := d.Server.Store.Voids(ctx, last.Seq, last.Seq)
	if err != nil || len(voids) > 0 {
		return false, err
	}
	isUntouched := true
	filter := state.EntryFilter{Baseline: true, After: last.Seq, NoPushes: true}
	err = d.Server.Store.Commands(ctx, filter, func(e *baseline.Entry, _ []state.Void) bool {
		isUntouched = e.IsSite
		return isUntouched
	})
	return isUntouched, err
}

// replaceFailed has the push replace those at which nodes have halted, and their repetitions, if it covers their paths
// and nodes. It returns their files.
//
// They are cancelled, unless other entries wait behind them. Those expect the files to be there, so the nodes then
// install this push in the failed one's place; see package receive.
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
