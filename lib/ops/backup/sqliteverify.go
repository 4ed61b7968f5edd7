package backup

import (
	"maps"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"iwx/lib/database/sqlitecopy"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// sqliteOf returns the path of the database that a file in snapshot.SQLiteCopies is for.
func sqliteOf(file string) string { return strings.TrimPrefix(path.Dir(file), snapshot.SQLiteCopies) }

// addSQLite takes note of a file in snapshot.SQLiteCopies, if its database is in the chosen parts.
func (v *verifier) addSQLite(c snapshot.Copy) {
	name := sqliteOf(c.Path)
	if v.results[partOf(name)] == nil || strings.ContainsRune(name, utf8.RuneError) { // restic cannot print such a name.
		return
	}
	if _, known := v.sqlite[name]; !known || path.Base(c.Path) == snapshot.SQLiteCopy {
		v.sqlite[name] = c
	}
}

// checkSQLite restores the copies of the SQLite databases in the chosen parts, and has SQLite check them.
func (v *verifier) checkSQLite() error {
	var copies []snapshot.Copy
	var uncopied []string
	for _, name := range slices.Sorted(maps.Keys(v.sqlite)) {
		if c := v.sqlite[name]; path.Base(c.Path) == snapshot.SQLiteCopy {
			copies = append(copies, c)
		} else {
			uncopied = append(uncopied, name)
		}
	}
	if uncopied != nil {
		text := "these SQLite databases were not verified, since the snapshot has only their plain files: " + human.JoinAtMost(uncopied, 5)
		v.Warnf("%s", text)
		v.note(whole, state.VerifiedOK, text)
	}
	if copies == nil {
		return nil
	}
	defer v.AnnounceIfSlow("check " + human.Count(len(copies), "SQLite database", "SQLite databases"))()
	for total := len(copies); len(copies) > 0; {
		n := batchSize(copies)
		err := v.try(copies[:n], func(c snapshot.Copy, file string) error {
			name := sqliteOf(c.Path)
			v.checked++
			wait.Report(v.ctx, "%d of %d", v.checked, total)
			if err := sqlitecopy.Check(v.ctx, file); err != nil && v.ctx.Err() == nil {
				v.problem(partOf(name), fault.Hint(fault.Errorf("the copy of SQLite database %s failed its check: %w", name, err),
					"repair the database, or restore it from an older snapshot; then run: iwx-backup create; iwx-backup verify"))
			}
			return v.ctx.Err()
		})
		if err != nil {
			return err
		}
		copies = copies[n:]
	}
	return nil
}
