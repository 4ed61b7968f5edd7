package sqldump

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// This file loads dumps that iwx has not made: those of mysqldump, mariadb-dump, phpMyAdmin or Adminer anywhere.
// Security does not depend on how it reads them, since they run in a session.

// Foreign is a dump from elsewhere.
type Foreign struct {
	File      *os.File // SQL, perhaps compressed
	Of        string   // the only database that it may name; "" for any one
	Replace   bool     // empty the database first
	Collation string   // of the emptied database; "" for the default

	// Warnf, if not nil, is told of the broken views and triggers that are left out, and of an account left unlocked.
	Warnf func(format string, args ...any)

	own       bool // see script.own
	intoEmpty bool // the database has no tables
}

// Kept is what a database was before a Load.
type Kept struct {
	File       string // its dump; "" if it had no tables
	incomplete bool   // see Content.Incomplete
}

// Load runs a dump in the database of a site, as its customer. If the database has tables, Load dumps it first, and
// restores that dump after a failure.
func Load(ctx context.Context, s *database.Server, of *site.Database, dump Foreign, now time.Time) (kept Kept, err error) {
	ctx, cancel := fault.WithTimeout(ctx, database.DumpLimit, s.String())
	defer cancel()
	unlock, err := s.Lock(of.Name)
	if err != nil {
		return Kept{}, err
	}
	defer unlock()
	c, err := s.Read(ctx, of.Name)
	if err != nil {
		return Kept{}, err
	}
	if c.HasTables[of.Name] { // also after an interrupted load, since the site may have written more
		kept = Kept{keptPath(dumpPath(s, of), of.Name, &now, c), c.Incomplete(of.Name)}
		left, err := dumpTo(ctx, s, kept.File, of, c.Collations[of.Name], nil)
		if err == nil && left.tables != nil {
			err = fault.Hint(fault.Errorf("table %s: %w", left.tables[0], left.cause), "repair or drop that table first")
		}
		if err != nil {
			return Kept{}, fault.Errorf("cannot back up the current data, so database %s is unchanged: %w", of.Name, err)
		}
	}
	dump.intoEmpty = !c.HasTables[of.Name]
	if err = loadForeign(ctx, s, of, dump); err == nil {
		return kept, nil
	}
	if undoErr := Revert(context.WithoutCancel(ctx), s, of, kept); undoErr != nil {
		return Kept{}, fault.Hint(fault.Errorf("database %s is only partially loaded: %w", of.Name, errors.Join(err, undoErr)), "its previous state is in %s", cmp.Or(kept.File, "no dump: it was empty"))
	}
	return Kept{}, fault.Errorf("the dump failed to load, so database %s is unchanged: %w", of.Name, err)
}

// Revert undoes a Load that has returned kept, and deletes its file.
func Revert(ctx context.Context, s *database.Server, of *site.Database, kept Kept) error {
	if kept.File == "" {
		return s.Exec(ctx, append(RecreateStatements(of.Name, ""), database.DropDatabase(database.BusyName(of.Name)))...)
	}
	f, err := os.Open(kept.File)
	if err != nil {
		return err
	}
	defer f.Close()
	isRecorded, err := revertRecorded(ctx, s, of, kept.File)
	if !isRecorded { // Even a dump that a restore would refuse may load.
		err = loadForeign(ctx, s, of, Foreign{File: f, Replace: true, own: true})
	}
	if err == nil && kept.incomplete {
		err = s.Exec(ctx, database.MarkBusy(of.Name))
	}
	if err != nil {
		return err
	}
	return os.Remove(kept.File)
}

func loadForeign(ctx context.Context, s *database.Server, of *site.Database, dump Foreign) error {
	in, compressed, err := openScript(ctx, dump.File)
	if err != nil {
		return err
	}
	in.own = dump.own
	size := MaxStatement
	if info, err := dump.File.Stat(); err == nil && info.Mode().IsRegular() && !compressed {
		size = int(min(info.Size(), MaxStatement))
	}
	restore, version, err := AllowPacket(ctx, s, size)
	if err != nil {
		return err
	}
	defer restore()

	filter := &foreignFilter{script: in, name: dump.Of, target: of.Name, version: version, replace: dump.Replace, siblings: database.SiblingsOf(of), moved: dump.Of != ""}
	prepare := []string{database.MarkBusy(of.Name)}
	if dump.Replace {
		prepare = append(prepare, RecreateStatements(of.Name, closestCollation(dump.Collation, version))...)
	}
	owner, err := s.Customer(ctx, of)
	if err != nil {
		return err
	}
	if owner == nil {
		var create []string
		owner, create = s.NewLoader(of.Name, of.Name, of.Site.UID)
		prepare = append(prepare, create...)
		defer func() { // Nobody knows its password, so a failure is no reason to undo the load.
			if err := s.Exec(context.WithoutCancel(ctx), owner.Retire(true)...); err != nil && dump.Warnf != nil {
				dump.Warnf("database %s: cannot lock the temporary account %s: %v", of.Name, owner.User, err)
			}
		}()
	}
	if err := s.Exec(ctx, prepare...); err != nil {
		return err
	}
	owner.Siblings = filter.siblings
	revoke, err := lendReferences(ctx, owner, filter.siblings)
	if err != nil {
		return err
	}
	filter.isNew = dump.Collation == "" && !dump.own && (dump.Replace || dump.intoEmpty)
	err = loadExactly(ctx, owner, filter)
	if revoke(); err != nil {
		return err
	}
	for _, text := range in.notes {
		if dump.Warnf != nil {
			dump.Warnf("database %s: %s", of.Name, text)
		}
	}
	return s.Exec(ctx, database.DropDatabase(database.BusyName(of.Name)))
}

// Check reads the dump without loading it, and fails if it is truncated or names another database.
func (d Foreign) Check(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, _, err := openScript(ctx, d.File)
	for f := (&foreignFilter{script: in, name: d.Of}); err == nil; {
		if _, err = f.nextAdapted(); err == io.EOF {
			return nil
		}
	}
	return err
}

// DumpTo writes a consistent dump of a site's database to a file, and returns the tables and views that it had to
// leave out because they are broken.
func DumpTo(ctx context.Context, s *database.Server, of *site.Database, file string, c *database.Content) (broken []string, err error) {
	left, err := dumpTo(ctx, s, file, of, c.Collations[of.Name], nil)
	return slices.Concat(left.tables, left.views), err
}
