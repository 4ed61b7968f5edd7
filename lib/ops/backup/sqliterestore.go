package backup

import (
	"os"
	"path"
	"slices"

	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sqlitefile"
)

// restoreFiles extracts paths of the snapshot of a copy to a stage.
func (r *Recovery) restoreFiles(from snapshot.Copy, paths []string, to string) (snapshot.Skipped, error) {
	if r.asStored {
		return r.repository.Restore(r.ctx, from.Snapshot, paths, to, from.Except...)
	}
	skipped, uncopied, err := r.repository.RestoreConsistent(r.ctx, from.Snapshot, paths, to, from.Except...)
	if uncopied != nil {
		r.Warnf("the snapshot has only the plain files of these SQLite databases, so they may be inconsistent: %s", human.JoinAtMost(uncopied, 10))
		r.Hint("check each one: sqlite3 FILE 'PRAGMA integrity_check'")
	}
	return skipped, err
}

// putBackWithJournals is putBack. If from is an SQLite database, its journals come along, and those that an earlier
// database has left at the place move to a new directory replaced-TIME.
func (r *Recovery) putBackWithJournals(stage staged, from string, s *site.Site, place string) error {
	if !snapshot.IsSQLite(from) || r.exists(s.Dir, place) {
		return r.putBack(from, s, place)
	}
	journals := sqlitefile.Journals(place)
	if stale := lists.Filter(journals, func(name string) bool { return r.exists(s.Dir, name) }); len(stale) > 0 {
		empty := path.Join(path.Dir(stage.root), "aside")
		if err := os.MkdirAll(path.Join(empty, path.Dir(place)), 0o700); err != nil {
			return err
		}
		aside := r.freeName(s, replacedPrefix, r.Now())
		if err := r.putBack(empty, s, aside); err != nil {
			return err
		}
		if err := r.homes.Exchange(s, aside, stale); err != nil {
			return err
		}
		r.Notef("moved the journals of the previous database to %s", r.onDisk(s.Dir, aside))
	}
	for i, journal := range sqlitefile.Journals(from) {
		if atomicfile.IsMissing(journal) {
			continue
		}
		if err := r.putBack(journal, s, journals[i]); err != nil {
			return err
		}
	}
	return r.putBack(from, s, place)
}

// renameWithJournals is atomicfile.RenameNew. If from is an SQLite database, its journals come along, and there may be
// no others at the destination.
func renameWithJournals(from, to string) error {
	if !snapshot.IsSQLite(from) {
		return atomicfile.RenameNew(from, to)
	}
	journals := sqlitefile.Journals(to)
	if i := slices.IndexFunc(journals, atomicfile.Exists); i >= 0 {
		return errTaken(journals[i])
	}
	for i, journal := range sqlitefile.Journals(from) {
		if atomicfile.IsMissing(journal) {
			continue
		}
		if err := atomicfile.RenameNew(journal, journals[i]); err != nil {
			return err
		}
	}
	return atomicfile.RenameNew(from, to)
}

// includes reports whether the rollback covers a path. A journal goes with its database, unless it was asked for itself.
func (w *swap) includes(name string) bool {
	database := sqlitefile.DatabaseOf(name)
	isAskedFor := len(w.paths) == 1 && w.paths[0] == name
	if database == "" || isAskedFor || !snapshot.IsSQLite(path.Join(w.live.Dir, database)) && !snapshot.IsSQLite(path.Join(w.staged.Dir, database)) {
		return w.covers(name)
	}
	return w.covers(database)
}

// withJournals returns the names that an exchange of files with the directory aside has moved.
func (r *Recovery) withJournals(s *site.Site, aside string, names []string) []string {
	all := slices.Clone(names)
	for _, name := range names {
		if !snapshot.IsSQLite(r.onDisk(s.Dir, name)) && !snapshot.IsSQLite(r.onDisk(s.Dir, aside, name)) {
			continue
		}
		for _, journal := range sqlitefile.Journals(name) {
			all = lists.AppendNew(all, journal)
		}
	}
	return all
}
