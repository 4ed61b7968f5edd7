package tracked

import (
	"context"
	"maps"
	"slices"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Not every difference on the manager is an edit that the nodes should get. This file records and finds the other causes.

// Causes returns the cause of each of the manager's differing versions, by path.
func (s *Set) Causes(ctx context.Context, versions []queue.Item) (map[string]Cause, error) {
	if len(versions) == 0 {
		return nil, nil
	}
	if err := s.confirmGenerated(ctx); err != nil {
		return nil, err
	}
	causes := map[string]Cause{}
	for i := range versions {
		causes[versions[i].Path] = s.Notes.CauseOf(&versions[i])
	}
	rows := s.History.RowsOf(func(path string) bool {
		_, differs := causes[path]
		return differs
	})
	for i := range versions {
		version := &versions[i]
		if cause := s.withdrawalOf(version, rows[version.Path]); cause != Edited {
			causes[version.Path] = cause
		}
		if s.Excepts(version.Path, s.server.Identity.NodeID) {
			causes[version.Path] = Excepted
		}
	}
	return causes, nil
}

// withdrawalOf returns Undone or Cancelled if such a push had this version, and none for all nodes has followed.
func (s *Set) withdrawalOf(version *queue.Item, rows []baseline.Row) Cause {
	hasOtherContent := !s.Version(version.Path).HasContentOf(version)
	for _, row := range slices.Backward(rows) {
		isSame := row.Matches(version) || hasOtherContent && row.HasContentOf(version)
		switch {
		case row.Entry.UndoneBy != 0 && isSame:
			return Undone
		case row.Entry.IsCancelled && isSame && !row.Entry.IsOneOff:
			return Cancelled
		case !row.Entry.IsWithdrawn(baseline.End) && row.Entry.Targets.Scope != queue.ScopeNodes:
			return Edited
		}
	}
	return Edited
}

// confirmGenerated turns the Doubtful notes into Generated ones if the same commands have written those files on a node.
// Otherwise somebody may have edited them at just that moment.
func (s *Set) confirmGenerated(ctx context.Context) error {
	var confirmed []string
	generated := map[queue.OpID]host.PathSet{}
	for path, note := range s.Notes.Files {
		if note.Cause != Doubtful {
			continue
		}
		if generated[note.Entry] == nil {
			attempts, err := s.server.Store.LastAttempts(ctx, note.Entry)
			if err != nil {
				return err
			}
			generated[note.Entry] = host.PathSet{}
			for _, attempt := range attempts {
				for _, quoted := range install.ReadGenerated(attempt.Stdout.String()) {
					generated[note.Entry][quoted] = true
				}
			}
		}
		if generated[note.Entry][queue.Quote(path)] {
			confirmed = append(confirmed, path)
		}
	}
	if confirmed == nil {
		return nil
	}
	return s.ChangeNotes(ctx, func(notes *Notes) {
		for _, path := range confirmed {
			if note := notes.Files[path]; note.Cause == Doubtful && generated[note.Entry][queue.Quote(path)] {
				notes.Add(Generated, note.Version)
			}
		}
	})
}

// differences returns the manager's versions that differ from the last ones that all nodes have got, even if those are not
// tracked.
func (s *Set) differences(ctx context.Context) (versions []queue.Item, err error) {
	if len(s.Rules) == 0 && s.History.Entries == nil {
		return nil, nil
	}
	err = WithCache(ctx, s.server, func(scanner *install.Scanner) error {
		scan, err := s.ScanAll(ctx, scanner)
		if err != nil {
			return err
		}
		untracked, err := s.untrackedDifferences(ctx, scanner)
		changes := scan.Changes(nil)
		versions = slices.Concat(changes.Versions, lists.Map(changes.missing, queue.Gone), untracked)
		return err
	})
	return versions, err
}

func (s *Set) untrackedDifferences(ctx context.Context, scanner *install.Scanner) (versions []queue.Item, err error) {
	last := baseline.NewState()
	for _, entry := range s.History.Entries {
		if entry.IsOneOff && entry.Targets.Scope == queue.ScopeMembers && !entry.IsWithdrawn(baseline.End) {
			last.Apply(entry)
		}
	}
	for path, row := range last.Files {
		if row.Kind.IsDir() || s.Rules.Tracks(path) {
			continue
		}
		found, err := scanner.Look(ctx, path, row.Kind == queue.ItemFile)
		if err != nil {
			return nil, err
		}
		if !row.HasContentOf(&found.Item) {
			versions = append(versions, found.Item)
		}
	}
	return versions, nil
}

// Review is Set.Review for a manager whose restore or takeover has just ended.
func Review(ctx context.Context, server *local.Server) error {
	set, err := Load(ctx, server)
	if err != nil || set.History.Entries == nil {
		return err
	}
	_, err = set.Review(ctx)
	return err
}

// Review looks at the manager's files once in each epoch, and reports whether that is done. After a restore or a takeover,
// those that differ may be out of date, or this server's own, so they are no edits. It waits until the manager has
// recovered and caught up. Repeating it is safe.
func (s *Set) Review(ctx context.Context) (isDone bool, err error) {
	epoch, err := s.server.Store.Epoch(ctx)
	if err != nil || s.Notes.Epoch == epoch {
		return err == nil, err
	}
	if s.server.Store.MayAppend(ctx) != nil {
		return false, nil
	}
	overdue, err := s.server.Store.Overdue(ctx)
	if err != nil || len(overdue) > 0 {
		return false, err
	}
	var differing []queue.Item
	if epoch > 1 && s.History.Entries != nil {
		if differing, err = s.differences(ctx); err != nil {
			return false, err
		}
		differing = s.withoutRunResults(differing)
		if err := s.refillAll(ctx); err != nil {
			return false, err
		}
	}
	return true, s.ChangeNotes(ctx, func(notes *Notes) {
		if notes.Epoch == epoch {
			return // Another process has been faster, and later changes are edits.
		}
		notes.Epoch = epoch
		maps.DeleteFunc(notes.Files, func(_ string, note Note) bool { return note.Cause == Inherited }) // in earlier epochs
		notes.inherit(differing)
	})
}

// withoutRunResults leaves out the versions that a command has made, unless another command or a push has followed.
func (s *Set) withoutRunResults(versions []queue.Item) []queue.Item {
	expected := s.History.Expectations(0)
	pushed := s.History.RowsOf(func(path string) bool { return expected[path] != nil })
	return slices.DeleteFunc(versions, func(version queue.Item) bool {
		var lastPush baseline.Row
		if rows := pushed[version.Path]; rows != nil {
			lastPush = rows[len(rows)-1]
		}
		rows := expected.Since(version.Path, lastPush)
		return len(rows) > 0 && rows[len(rows)-1].Matches(&version)
	})
}

// inherit notes that some versions are no edits, except for those that are generated.
func (n *Notes) inherit(versions []queue.Item) {
	for _, version := range versions {
		if n.CauseOf(&version) != Generated {
			n.Add(Inherited, version)
		}
	}
}

// keepCopies replaces the copies with those of the inherited files among some paths.
func (n *Notes) keepCopies(here install.Node, paths host.PathSet) {
	for path, note := range n.Files {
		note.HasCopy, note.Copy = false, nil
		if paths[path] && note.Cause == Inherited && note.Version.Kind == queue.ItemFile {
			content, err := here.ReadFile(path)
			note.HasCopy, note.Copy = err == nil, content
		}
		n.Files[path] = note
	}
}

// ProtectOwnPushes prepares a manager for running earlier entries late, in a catch-up or as a node. Those must neither
// bring back older files than it has pushed itself, nor cost it the edits that it has not pushed.
func ProtectOwnPushes(ctx context.Context, server *local.Server) error {
	set, err := Load(ctx, server)
	if err != nil {
		return err
	}
	terms, err := server.Store.Terms(ctx)
	if err != nil {
		return err
	}
	backlog, err := server.Store.Backlog(ctx)
	if err != nil {
		return err
	}
	own := lists.Filter(set.History.Entries, func(entry *baseline.Entry) bool {
		isOnDisk := entry.Epoch >= terms[len(terms)-1].Epoch && !slices.Contains(backlog.Entries, entry.Seq)
		return entry.Kind == queue.RevisionPush && !entry.IsOneOff && isOnDisk
	})
	if own == nil {
		return nil
	}
	differing, err := set.differences(ctx)
	if err != nil {
		return err
	}
	isOwn := baseline.Touched(own...)
	differing = lists.Filter(differing, func(version queue.Item) bool { return isOwn(version.Path) })
	err = set.ChangeNotes(ctx, func(notes *Notes) {
		notes.inherit(differing)
		notes.keepCopies(install.Node{Paths: server.Paths}, host.NewPathSet(pathsOf(differing)))
	})
	if err != nil {
		return err
	}
	place, err := PlaceOf(ctx, server)
	if err != nil {
		return err
	}
	place.Through = own[len(own)-1].OpID
	return install.Node{Paths: server.Paths}.SetMark(place)
}

// PlaceOf returns how far this server's tracked files have come.
func PlaceOf(ctx context.Context, server *local.Server) (install.Mark, error) {
	start := server.Identity.Start
	if server.IsManager() {
		backlog, err := server.Store.Backlog(ctx)
		if err != nil {
			return install.Mark{}, err
		}
		start = backlog.Start
	}
	return install.Node{Paths: server.Paths}.Mark(server.Identity.NodeID, start)
}
