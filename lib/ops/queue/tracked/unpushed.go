package tracked

import (
	"context"
	"fmt"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/sys/wait"
)

// editGrace is how long an edit may stay on the manager before it needs attention.
const editGrace = time.Hour

// notPushed is the state of such an edit.
const notPushed = "not pushed"

// EditWatcher compares the manager's files with the tracked ones. It also does what is due after an upgrade or a takeover.
type EditWatcher struct {
	Server    *local.Server
	Head      func() queue.Position
	Switching func() bool

	watcher
	isPrepared *Set // the set for which nothing is left to do
	changes    Changes
	found      []condition.Condition
	isDoubtful bool // a node may yet confirm that one of the changes is generated
}

// Find implements board.Find.
func (w *EditWatcher) Find(ctx context.Context, last []condition.Condition) ([]condition.Condition, error) {
	if w.Switching() {
		return last, nil
	}
	if err := w.refresh(ctx, w.Server, w.Head().Seq); err != nil {
		return nil, err
	}
	if w.isPrepared != w.set {
		if isReady, err := w.prepare(ctx); err != nil || !isReady {
			return nil, err // The backlog and older nodes have conditions of their own.
		}
		w.isPrepared = w.set
	}
	if len(w.set.Rules) == 0 {
		return nil, nil
	}
	mustLook := w.mustLook()
	if mustLook {
		if err := w.look(ctx, func() ([]string, error) { return w.scan(ctx) }); err != nil {
			return nil, err
		}
	}
	if w.failure != nil {
		return w.unknown(), nil
	}
	if mustLook || w.isDoubtful && w.sinceLook() < time.Minute {
		causes, err := w.set.Causes(ctx, w.changes.Versions)
		if err != nil {
			return nil, err
		}
		w.found, w.isDoubtful = w.set.describe(w.changes, causes), false
		for _, cause := range causes {
			w.isDoubtful = w.isDoubtful || cause == Doubtful
		}
	}
	return withGrace(w.found, last, w.Server.Now()), nil
}

// prepare adopts the earlier pushes and reviews the files, and reports whether both are done.
func (w *EditWatcher) prepare(ctx context.Context) (bool, error) {
	switch history := w.set.History; {
	case history.NeedsAdoption:
	case history.Entries == nil:
		return true, nil
	default:
		return w.set.Review(ctx)
	}
	older, err := olderNodes(ctx, w.Server)
	if err != nil || older != nil || w.Server.Store.MayAppend(ctx) != nil {
		return false, err
	}
	_, err = Open(ctx, w.Server)
	return false, err
}

func (w *EditWatcher) scan(ctx context.Context) (seen []string, err error) {
	scan, err := w.set.ScanAll(ctx, w.scanner)
	if err != nil {
		return nil, err
	}
	w.changes, seen = scan.Changes(nil), scan.Followed
	for path, version := range scan.Files {
		if version.Kind == queue.ItemDir {
			seen = append(seen, path)
		}
	}
	return seen, nil
}

// withGrace dates the edits that are not pushed, and turns the notes about old ones into warnings.
func withGrace(found, last []condition.Condition, now time.Time) []condition.Condition {
	list := slices.Clone(found)
	for i := range list {
		c := &list[i]
		if c.State != notPushed {
			continue
		}
		c.Since = now
		for _, earlier := range last {
			if earlier.State == notPushed && earlier.Item == c.Item && !earlier.Since.IsZero() {
				c.Since = earlier.Since
			}
		}
		if wait.Since(c.Since, now) > editGrace {
			c.Severity = condition.Warning
		} else { // The status shows no hints for advice.
			c.Advice, c.Detail, c.Hint = true, c.Detail+"; "+c.Hint, ""
		}
	}
	return list
}

// Unpushed returns the conditions of the manager's files as they are now.
func (s *Set) Unpushed(ctx context.Context) (list []condition.Condition, err error) {
	if isDone, err := s.Review(ctx); err != nil || !isDone || len(s.Rules) == 0 {
		return nil, err
	}
	err = WithCache(ctx, s.server, func(scanner *install.Scanner) error {
		scan, err := s.ScanAll(ctx, scanner)
		if err != nil {
			return err
		}
		changes := scan.Changes(nil)
		causes, err := s.Causes(ctx, changes.Versions)
		list = s.describe(changes, causes)
		return err
	})
	return list, err
}

// describe returns the conditions for the manager's changes.
func (s *Set) describe(changes Changes, causes map[string]Cause) (list []condition.Condition) {
	with := func(wanted ...Cause) []string {
		return slices.DeleteFunc(pathsOf(changes.Versions), func(path string) bool { return !slices.Contains(wanted, causes[path]) })
	}
	add := func(item, state, detail, hint string) {
		c := condition.Condition{Kind: condition.KindBaseline, Item: item, State: state, Detail: detail, Hint: hint}
		if state != notPushed {
			c.Severity = condition.Warning
		}
		list = append(list, c)
	}
	if paths := Outermost(with(Edited, Doubtful)); paths != nil {
		add("", notPushed, "the manager has changed "+QuoteAll(paths), "to push it: iwx-queue push --all")
	}
	if paths := slices.Concat(changes.Lost, changes.Emptied); len(paths) > 0 {
		add("deletions", notPushed, "the manager no longer has the files of "+QuoteAll(paths),
			"restore them, or delete them on the nodes too: iwx-queue push --delete "+queue.Join(paths[:min(len(paths), maxNamed)]))
	}
	if paths := Outermost(with(Undone, Cancelled)); paths != nil {
		add("withdrawn", notPushed, fmt.Sprintf("on the manager, %s is still as in a push that was undone or cancelled", QuoteAll(paths)),
			"restore the nodes' version here, which this shows: iwx-queue push --all --diff")
	}
	if paths := Outermost(with(Inherited)); paths != nil {
		add(s.server.Identity.Name, "drifted",
			fmt.Sprintf("this manager's version of %s has differed from the pushed one since its takeover or recovery", QuoteAll(paths)),
			"to see the differences: iwx-queue push --all --diff\n"+
				"to take a node's version of a file: iwx-node exec -N -n NODE -- cat FILE >FILE\n"+
				"to give every node this server's: iwx-queue push --force "+Arguments(paths)+"\n"+
				"to let this server keep another: iwx-queue untrack -n "+s.server.Identity.Name+" "+Arguments(paths))
	}
	return list
}
