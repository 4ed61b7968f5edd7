package pushes

import (
	"bytes"
	"context"
	"errors"
	"path"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/ops/queue/catchup"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// A push takes the manager's files for the newest. This file has the checks for the cases in which they are not: the
// manager has missed entries, or another push has overtaken this one.

// CheckSource fails if the manager's files may be older than those of the nodes.
func (d *Draft) CheckSource(ctx context.Context) error {
	if err := catchup.Refuse(ctx, d.Server); err != nil {
		return err
	}
	earlier, err := d.Server.Store.PushesOf(ctx, namedPaths(d.Push))
	if err != nil {
		return err
	}
	current := pathSet{} // what the manager is known to have in its last version
	for _, pushed := range earlier {
		if current.covers(pushed.Path) {
			continue
		}
		standing, missed, err := d.Server.Store.StandingOf(ctx, pushed)
		if err != nil {
			return err
		}
		switch standing {
		case state.Applied:
			if err := d.checkLostSecret(ctx, pushed, current); err != nil {
				return err
			}
			// A push to some nodes says nothing about what the others have.
			current[pushed.Path] = d.isWithin(pushed.Targets)
		case state.Missed:
			if err := d.checkMissed(ctx, pushed, missed, current); err != nil {
				return err
			}
		}
	}
	return nil
}

// isWithin reports whether the targets of an earlier push include all nodes of this one.
func (d *Draft) isWithin(earlier queue.Targets) bool {
	if earlier.Scope != queue.ScopeNodes {
		return true
	}
	return !slices.ContainsFunc(d.Nodes, func(n cluster.Node) bool { return !slices.Contains(earlier.Nodes, n.ID) })
}

// checkLostSecret fails for a sensitive push if the nodes have run a lost entry since the last push of its path. That
// may have been the secret's next version.
func (d *Draft) checkLostSecret(ctx context.Context, last state.PushedPath, current pathSet) error {
	name := d.firstShared(last.Path, current)
	if !d.options.Sensitive || name == "" {
		return nil
	}
	lost, err := d.Server.Store.LastMissedUnknown(ctx, last.Seq)
	if err != nil || lost == 0 {
		return err
	}
	err = fault.New(fault.Failed, "nothing was pushed, since %s may be out of date here: the nodes have run the sensitive entry %d, "+
		"which was lost with the former manager", queue.Quote(name), lost)
	return d.hintAtComparison(err)
}

// checkMissed fails if the push would go back on an entry that the manager has missed. It would not if the manager has
// got the same files in another way, and those are then added to current.
func (d *Draft) checkMissed(ctx context.Context, pushed state.PushedPath, missed uint64, current pathSet) error {
	record, err := d.Server.Store.Record(ctx, missed)
	if err != nil {
		return err
	}
	theirs := entries.PushOf(record)
	if theirs == nil || theirs.IsUndo() { // Nothing tells what the nodes have now.
		return d.refuseMissed(d.firstShared(pushed.Path, current), missed)
	}
	if name := firstDifference(theirs, d.Push, current); name != "" {
		return d.refuseMissed(name, missed)
	}
	covers := d.Push.Covers()
	for _, item := range theirs.Items {
		if item.Kind != queue.ItemParent && covers(item.Path) {
			current[item.Path] = true
		}
	}
	return nil
}

// firstShared returns a path that is in doubt because the push shares it with one of name, or "" if there is none.
func (d *Draft) firstShared(name string, current pathSet) string {
	if d.Push.Covers()(name) {
		return name
	}
	below := pathSet{name: true}
	for _, own := range namedPaths(d.Push) {
		if below.covers(own) && !current.covers(own) {
			return own
		}
	}
	return ""
}

// refuseMissed returns the error for a path whose last push the manager has missed, or nil for "".
func (d *Draft) refuseMissed(name string, missed uint64) error {
	if name == "" {
		return nil
	}
	err := fault.New(fault.Failed, "nothing was pushed, since %s may be out of date here: this server has never run entry %d, "+
		"which has changed it on the nodes", queue.Quote(name), missed)
	return d.hintAtComparison(err)
}

// hintAtComparison adds the way out to a refusal.
func (d *Draft) hintAtComparison(err error) error {
	return fault.Hint(err, "to see what the nodes have: %s\nonce the files here are right, repeat this push with --force", d.compareCommand())
}

// compareCommand returns the command that shows what this push would change on the nodes.
func (d *Draft) compareCommand() string {
	argv := []string{"iwx-queue", "push", "--diff"}
	if d.options.Sensitive {
		argv = append(argv, "--sensitive")
	}
	if d.options.Follow {
		argv = append(argv, "--follow-links")
	}
	if d.options.Delete {
		argv = append(argv, "--delete")
	}
	return queue.Join(append(argv, namedPaths(d.Push)...))
}

// firstDifference returns a path at which a push would replace or lacks what an earlier one has left, or "". It ignores
// the paths in current.
func firstDifference(earlier, push *queue.Push, current pathSet) string {
	theirs, ours := baseline.Files{}, baseline.Files{}
	theirs.Prepend(earlier.Items)
	ours.Prepend(push.Items)
	covers := push.Covers()
	for _, item := range earlier.Items {
		if item.Kind == queue.ItemParent || !covers(item.Path) || current.covers(item.Path) {
			continue
		}
		own, has := ours[item.Path]
		if !has && item.Kind != queue.ItemGone || has && !isSameVersion(item, own) {
			return item.Path
		}
	}
	for _, item := range push.Items {
		_, has := theirs[item.Path]
		isDeleted := !has && theirs.Closed(item.Path)
		if isDeleted && item.Kind != queue.ItemParent && item.Kind != queue.ItemGone && !current.covers(item.Path) {
			return item.Path
		}
	}
	return ""
}

// isSameVersion reports whether two items of one path have the same effect on it.
func isSameVersion(a, b queue.Item) bool {
	isSameKind := a.Kind == b.Kind || a.Kind.IsDir() && b.Kind.IsDir()
	return isSameKind && a.Mode == b.Mode && a.Owner == b.Owner && a.Group == b.Group && bytes.Equal(a.Content, b.Content)
}

// appendIfNewest appends the records of the push, unless an entry has given the nodes newer files since it read its own.
// That takes no lock, so that a slow or stuck reload holds up no other push.
func (d *Draft) appendIfNewest(ctx context.Context, drafts ...state.Draft) (queue.OpID, error) {
	readAt := d.readAt
	for {
		first, err := d.Server.Store.AppendUnlessOvertaken(ctx, namedPaths(d.Push), readAt, drafts...)
		var other *state.Overtaken
		if !errors.As(err, &other) {
			return first, err
		}
		// The other entry was done with the files here before it was queued, so they are now at least as new.
		readAt = other.Seq
		now, err := readFiles(ctx, d.Server, d.options)
		if err == nil && slices.EqualFunc(now.Items, d.Push.Items, isSameItem) {
			continue
		}
		if err := install.ForgetRehearsal(d.Server.Paths, d.Push); err != nil {
			d.Server.Warnf("the next push with --if-changed may not reload on this server: %v", err)
		}
		err = fault.New(fault.Failed, "nothing was queued: %v, and the files here have changed since this push read them", other)
		return first, fault.Hint(err, "to see whether the nodes still lack anything: %s\nif they do, repeat this push", d.compareCommand())
	}
}

// isSameItem reports whether two readings of an item agree. The attributes of a parent directory do not count.
func isSameItem(a, b queue.Item) bool {
	return a.Path == b.Path && a.Kind == b.Kind && (a.Kind == queue.ItemParent || isSameVersion(a, b))
}

// namedPaths returns the paths that the operator has named.
func namedPaths(push *queue.Push) []string {
	var paths []string
	for _, item := range push.Named() {
		paths = append(paths, item.Path)
	}
	return paths
}

// pathSet is a set of absolute paths.
type pathSet map[string]bool

// covers reports whether the set has a path, or a directory above it.
func (s pathSet) covers(name string) bool {
	for !s[name] && len(name) > 1 {
		name = path.Dir(name)
	}
	return s[name]
}
