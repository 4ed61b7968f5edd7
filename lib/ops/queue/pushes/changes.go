package pushes

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// findChanges fills the revision with the files that change, and says how far it insists on them.
func (d *Draft) findChanges(ctx context.Context) error {
	var deleted host.PathSet
	if d.options.Delete {
		deleted = host.NewPathSet(d.paths)
	} else {
		deleted = host.NewPathSet(d.missing)
	}
	d.changes = d.scan.Changes(deleted)
	versions := lists.ByKey(d.changes.Versions, func(version queue.Item) string { return version.Path })
	for _, path := range d.missing {
		if row, has := d.set.Files[path]; !has || row.Kind != queue.ItemGone || d.Revision.IsOneOff {
			versions[path] = queue.Gone(path)
		}
	}
	named := host.NewPathSet(d.paths)
	d.rows = d.set.History.RowsOf(func(path string) bool {
		_, isChanged := versions[path]
		return isChanged || named[path] || d.Revision.IsOneOff && named.Covers(path)
	})
	if d.Revision.IsOneOff {
		d.addRepeated(versions, deleted)
	}
	if err := d.dropNonEdits(ctx, versions); err != nil {
		return err
	}
	if err := d.insist(ctx, versions); err != nil {
		return err
	}

	for _, path := range slices.Sorted(maps.Keys(versions)) {
		version := versions[path]
		version.IsFirst = !d.set.Rules.Tracks(path)
		d.Revision.Files = append(d.Revision.Files, version)
		d.Revision.Changes = d.Revision.Changes || !d.isRepetition(&version)
	}
	d.Revision.Rules = d.touchedRules()
	return tracked.CheckSize(len(versions), 0)
}

// addRepeated adds the files that an earlier one-off push has reached, since a node may have another version of them than
// the tracked one.
func (d *Draft) addRepeated(versions map[string]queue.Item, deleted host.PathSet) {
	for path, rows := range d.rows {
		if _, isChanged := versions[path]; isChanged || !rows[len(rows)-1].Entry.IsOneOff {
			continue
		}
		if version := d.scan.Files[path]; version != nil {
			versions[path] = *version
		} else if deleted.Covers(path) && !d.set.Has(path) {
			versions[path] = queue.Gone(path)
		}
	}
}

// isRepetition reports whether all nodes have got a version from the last push of its path.
func (d *Draft) isRepetition(version *queue.Item) bool {
	rows := d.rows[version.Path]
	if len(rows) == 0 {
		return false
	}
	last := rows[len(rows)-1]
	return last.Entry.Targets.Scope != queue.ScopeNodes && !last.Entry.IsWithdrawn(baseline.End) && last.Matches(version)
}

// dropNonEdits removes the versions that are not meant for the nodes. It refuses a push that names one which may be out
// of date.
func (d *Draft) dropNonEdits(ctx context.Context, versions map[string]queue.Item) error {
	causes, err := d.set.Causes(ctx, slices.Collect(maps.Values(versions)))
	if err != nil {
		return err
	}
	d.trustUnanimous(ctx, versions, causes)
	o := d.options
	held, holdsDeletion := map[tracked.Cause][]string{}, false
	for _, path := range slices.Sorted(maps.Keys(versions)) {
		isNamed := !o.All && slices.Contains(d.paths, path)
		switch cause := causes[path]; cause {
		case tracked.Edited, tracked.Doubtful:
			continue
		case tracked.Generated, tracked.Excepted:
			if isNamed && (cause == tracked.Generated || o.Force || o.Overwrite) {
				continue
			}
			if isNamed {
				held[tracked.Inherited] = append(held[tracked.Inherited], path)
			}
		default:
			if o.Force || d.isPreview || isNamed && o.Overwrite || cause == tracked.Cancelled && !o.All {
				continue
			}
			held[cause] = append(held[cause], path)
			holdsDeletion = holdsDeletion || versions[path].Kind == queue.ItemGone
		}
		delete(versions, path)
	}

	for _, cause := range slices.Sorted(maps.Keys(held)) {
		paths := tracked.Outermost(held[cause])
		reason := d.describeHeld(cause, held[cause])
		hint := "to see what the nodes have: iwx-queue push --diff " + tracked.Arguments(paths) +
			"\ncorrect the files here; if they are right: iwx-queue push --force " + tracked.Arguments(paths)
		if !o.All {
			return fault.Hint(fault.New(fault.Failed, "nothing was pushed, since %s", reason),
				"to see what the nodes have, repeat this push with --diff\ncorrect the files here; if they are right, repeat it with --force")
		}
		d.Server.Warnf("not pushed, since %s", reason)
		d.Server.Hint(hint)
	}
	if holdsDeletion { // What the nodes keep may need the rest, and the check on the manager cannot tell.
		d.holdDeletions(versions)
	}
	return nil
}

func (d *Draft) holdDeletions(versions map[string]queue.Item) {
	var held []string
	for path, version := range versions {
		if version.Kind == queue.ItemGone {
			held = append(held, path)
			delete(versions, path)
		}
	}
	if held != nil {
		d.Server.Warnf("until then, the nodes also keep %s", tracked.QuoteAll(tracked.Outermost(held)))
	}
}

func (d *Draft) describeHeld(cause tracked.Cause, paths []string) string {
	files := tracked.QuoteAll(tracked.Outermost(paths))
	if cause == tracked.Inherited {
		return files + " may be out of date here, or this server's own"
	}
	var seq uint64
	for _, row := range d.rows[paths[0]] {
		if row.Entry.IsWithdrawn(baseline.End) {
			seq = row.Entry.Seq
		}
	}
	if cause == tracked.Undone {
		return fmt.Sprintf("on this server, %s is still as in entry %d, which was undone", files, seq)
	}
	return fmt.Sprintf("on this server, %s is still as in entry %d, which was cancelled", files, seq)
}

// trustUnanimous takes a new manager's differing file for an edit if every node has the same, as after patch day.
func (d *Draft) trustUnanimous(ctx context.Context, versions map[string]queue.Item, causes map[string]tracked.Cause) {
	var inherited []queue.Item
	for path, cause := range causes {
		if cause == tracked.Inherited {
			inherited = append(inherited, versions[path])
		}
	}
	if inherited == nil || d.options.Force || d.isPreview || d.Targets.Scope == queue.ScopeNodes || len(d.Nodes) == 0 {
		return
	}
	var last uint64
	for _, version := range inherited {
		for _, row := range d.rows[version.Path] {
			last = max(last, row.Entry.Seq)
		}
	}
	if slices.ContainsFunc(d.Nodes, func(n cluster.Node) bool { return !n.Settled(max(last, n.Start-1)) }) {
		return
	}
	answers := tracked.AskNodes(ctx, d.Server, d.scanner.Key, d.Nodes, tracked.Question{Items: inherited})
	for _, version := range inherited {
		differs := func(answer tracked.Answer) bool {
			return answer.Error != "" || !version.HasContentOf(answer.Version(version.Path))
		}
		if !slices.ContainsFunc(answers, differs) {
			causes[version.Path] = tracked.Edited
		}
	}
}

// isCurrent reports whether a node has run the last push.
func (d *Draft) isCurrent(n cluster.Node) bool {
	return n.Settled(max(d.set.History.Last(baseline.End), n.Start-1))
}

// insist sets what the push replaces and deletes even if a node has changed it.
func (d *Draft) insist(ctx context.Context, versions map[string]queue.Item) error {
	o, revision := d.options, &d.Revision
	epoch, err := d.Server.Store.Epoch(ctx)
	if err != nil {
		return err
	}
	revision.IgnoresExceptions = len(o.Include) > 0
	for _, path := range d.paths {
		version, rows := d.scan.Files[path], d.rows[path]
		isFile := !o.All && (version == nil || version.Kind != queue.ItemDir)
		switch {
		case o.Overwrite:
			revision.Overwrite = append(revision.Overwrite, path)
		case isFile && (o.Force || len(rows) == 0 || rows[len(rows)-1].Entry.Epoch == epoch):
			revision.Overwrite = append(revision.Overwrite, path)
		case isFile && version != nil:
			// The nodes may have run a command that this manager has missed, so its first push of the file is compared.
			versions[path] = *version
		}
		if _, isExcepted := d.set.Exceptions[path]; isExcepted && o.Overwrite && !o.All && !revision.IsOneOff {
			revision.Exceptions = append(revision.Exceptions, queue.Exception{Path: path})
		}
	}

	named := host.NewPathSet(d.paths)
	for _, path := range lists.Unique(slices.Concat(d.paths, slices.Collect(maps.Keys(d.rules)))) {
		isMirrored := named.Covers(path) && d.rules.Mirrors(path) && d.scan.Files[path] != nil && d.scan.Files[path].Kind == queue.ItemDir
		if isMirrored && (o.Overwrite || !d.set.Rules.Mirrors(path)) && !slices.Contains(d.changes.Emptied, path) {
			revision.Sweep = append(revision.Sweep, path)
		}
	}
	return nil
}

// touchedRules returns the rules of the named and of the changed paths, and those that change themselves.
func (d *Draft) touchedRules() []queue.Rule {
	touched := queue.Rules{}
	touch := func(path string) {
		if rule := d.rules.Owner(path); !rule.Off {
			touched[rule.Path] = rule
		}
	}
	for _, version := range d.Revision.Files {
		touch(version.Path)
	}
	if !d.options.All {
		for _, path := range d.paths {
			touch(path)
		}
	}
	// Only the nodes know which of the overwritten files change there.
	overwritten := host.NewPathSet(d.Revision.Overwrite)
	for path, rule := range d.rules {
		if overwritten.Covers(path) || rule != d.set.Rules[path] {
			touch(path)
		}
	}
	return touched.Sorted()
}

// ReportLost warns of the tracked files that the manager lacks. If that is all there was of a rule, it sets Lost instead.
func (d *Draft) ReportLost() {
	const hint = "restore it here, or delete it on the nodes: iwx-queue push --delete "
	arguments := func(paths []string) string { return queue.Join(paths[:min(len(paths), 100)]) }
	isRule := func(path string) bool { return !d.rules.Tracks(queue.Parent(path)) }
	whole := lists.Filter(d.changes.Lost, isRule)
	if parts := slices.DeleteFunc(slices.Clone(d.changes.Lost), isRule); len(parts) > 0 {
		d.Server.Warnf("this server no longer has the tracked %s, but the nodes keep it, and new nodes get it", tracked.QuoteAll(parts))
		d.Server.Hint(hint + arguments(parts))
	}
	switch {
	case whole != nil:
		d.Lost = fault.New(fault.Failed, "this server no longer has the tracked %s, so the nodes keep theirs", tracked.QuoteAll(whole))
	case d.changes.Emptied != nil:
		d.Lost = fault.New(fault.Failed, "this server has nothing in the tracked %s any more, so the nodes keep their files",
			tracked.QuoteAll(d.changes.Emptied))
	default:
		return
	}
	d.Lost = fault.Hint(d.Lost, "%s", hint+arguments(slices.Concat(whole, d.changes.Emptied)))
}

// HasLostFiles reports whether the manager lacks any tracked file that the nodes keep.
func (d *Draft) HasLostFiles() bool { return d.changes.Lost != nil }
