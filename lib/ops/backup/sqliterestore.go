package backup

import (
	"os"
	"path"
	"slices"

	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sqlitefile"
)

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
