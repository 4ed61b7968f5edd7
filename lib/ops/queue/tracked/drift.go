package tracked

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
)

// DriftWatcher compares a node's files with the tracked ones, as far as the node has come in the queue.
type DriftWatcher struct {
	Server  *local.Server
	Status  func() cluster.Status
	Changed func() // is called after the result of Skips has changed

	watcher
	through uint64 // the last revision that the node had settled at the last look
	skips   atomic.Pointer[cluster.Skips]
}

// Skips returns what the node has found out about the pushes that it has skipped. It is safe for concurrent use.
func (w *DriftWatcher) Skips() cluster.Skips {
	if skips := w.skips.Load(); skips != nil {
		return *skips
	}
	return cluster.Skips{}
}

// Find implements board.Find.
func (w *DriftWatcher) Find(ctx context.Context, last []condition.Condition) ([]condition.Condition, error) {
	status := w.Status()
	if status.Head == 0 {
		return last, nil // The journal is not loaded yet, or empty.
	}
	if err := w.refresh(ctx, w.Server, status.Head); err != nil {
		return nil, err
	}
	history, start := w.set.History, w.Server.Identity.Start
	if history.Entries == nil {
		return nil, nil
	}
	arrival := history.Find(start)
	isNew := status.Done+1 < start || status.Done < start && arrival != nil && arrival.Kind == queue.RevisionArrival
	if isNew || status.Running != 0 && history.Find(status.Running) != nil {
		return last, nil // Its files are about to change.
	}
	through := history.Last(status.Done)
	w.isDue = w.isDue || through != w.through
	if !w.mustLook() {
		return last, nil
	}

	place, err := PlaceOf(ctx, w.Server)
	if err != nil {
		return nil, err
	}
	look := &survey{State: history.State(max(through, history.Through(place.Through)), nil), set: w.set}
	look.Exceptions = w.set.Exceptions
	err = w.look(ctx, func() ([]string, error) {
		look.scanner = w.scanner
		err := look.run(ctx)
		return look.watched, err
	})
	if err != nil {
		return nil, err
	}
	if now := w.Status(); now.Done != status.Done || now.Running != status.Running {
		w.isDue = true
		return last, nil
	}
	if w.failure != nil {
		return w.unknown(), nil
	}
	w.through = through
	return w.describe(look, through), nil
}

// describe returns the conditions for the result of a survey, and updates Skips.
func (w *DriftWatcher) describe(look *survey, through uint64) []condition.Condition {
	self, history := w.Server.Identity, w.set.History
	var skips cluster.Skips
	for _, entry := range history.Entries {
		if entry.Seq <= through && entry.Passed[self.NodeID] == queue.Skipped {
			skips.Checked = entry.Seq
		}
	}
	var drifted, lacked []string
	expected := history.Expectations(w.set.Head.Epoch)
	for _, version := range look.differing {
		if w.set.Notes.CauseOf(&version) == Generated || !w.set.Rules.Tracks(version.Path) {
			continue
		}
		rule := w.set.Rules.Owner(version.Path)
		isSame := func(row baseline.Row) bool { return rule.Equates(row.Item, &version) }
		if slices.ContainsFunc(expected.Since(version.Path, look.Files[version.Path]), isSame) {
			continue // The manager reports it as not pushed.
		}
		if skipped := w.skippedEntry(look.Files[version.Path].Entry); skipped != 0 {
			lacked, skips.Lacked = append(lacked, version.Path), max(skips.Lacked, skipped)
		} else {
			drifted = append(drifted, version.Path)
		}
	}
	if skips != w.Skips() {
		w.skips.Store(&skips)
		w.Changed()
	}

	var list []condition.Condition
	if drifted != nil {
		drifted = Outermost(drifted)
		list = append(list, condition.Condition{
			Kind: condition.KindBaseline, State: "drifted", Severity: condition.Warning,
			Detail: "its version of " + QuoteAll(drifted) + " differs from the pushed one", Hint: w.hint(drifted),
		})
	}
	if lacked != nil {
		lacked = Outermost(lacked)
		list = append(list, condition.Condition{
			Kind: condition.KindBaseline, Item: fmt.Sprintf("entry %d", skips.Lacked), State: "skipped", Severity: condition.Warning,
			Detail: "it lacks the pushed version of " + QuoteAll(lacked) + ", and so gets no web visitors", Hint: w.hint(lacked),
		})
	}
	return list
}

// skippedEntry returns the number of the skipped entry that would have installed the files of a push, or 0.
func (w *DriftWatcher) skippedEntry(push *baseline.Entry) uint64 {
	self := w.Server.Identity
	if push == nil {
		return 0
	}
	if arrival := w.set.History.Find(self.Start); push.Seq < self.Start && arrival != nil && arrival.Kind == queue.RevisionArrival {
		push = arrival
	}
	if push.Passed[self.NodeID] != queue.Skipped {
		return 0
	}
	return push.Seq
}

// hint returns the commands that end a node's differences at some paths.
func (w *DriftWatcher) hint(paths []string) string {
	return "to see the differences, run on the manager: iwx-queue push --all --diff\n" +
		"to give every node the manager's version: " + OverwriteCommand(w.set.Rules, w.set.Has, paths) + "\n" +
		"to let {nodes} keep another: iwx-queue untrack -n {list} " + Arguments(paths)
}
