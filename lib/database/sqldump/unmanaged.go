package sqldump

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"iwx/lib/database"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/reserve"
)

// This file dumps and restores unmanaged databases: those that iwx did not create, and that belong to no site.

// UnmanagedFile returns the name of the dump of an unmanaged database.
func UnmanagedFile(name string) string { return database.PlainName(name) + ".sql" }

// UnmanagedSelector returns the arguments of iwx-backup restore that choose an unmanaged database.
func UnmanagedSelector(name string) string { return "--database-name=" + queue.Quote(name) }

// DumpUnmanaged is Dump for an unmanaged database, into the directory dir. If the dump would fill the disk, the error
// is reserve.ErrFull. The previous dump makes way if the disk cannot hold both, since earlier snapshots have it.
func DumpUnmanaged(ctx context.Context, s *database.Server, name, dir string, c *database.Content) (brokenViews []string, err error) {
	if c.Incomplete(name) {
		return nil, fault.Errorf("it is only partially restored; repeat the restore: iwx-backup restore %s", UnmanagedSelector(name))
	}
	file := filepath.Join(dir, UnmanagedFile(name))
	if err := checkRoom(ctx, s, file, name); err != nil {
		return nil, err
	}
	left, err := dumpGuarded(ctx, s, file, name, c)
	if errors.Is(err, reserve.ErrFull) && os.Remove(file) == nil {
		left, err = dumpGuarded(ctx, s, file, name, c)
	}
	if err == nil && left.tables != nil {
		err = fault.Errorf("it has unreadable tables, so their dump is out of date: %s: %w", human.JoinAtMost(left.tables, 5), left.cause)
	}
	return left.views, err
}

// checkRoom fails if the server's estimate of a database's rows would not fit in place of its previous dump. Otherwise
// each snapshot would fill the disk up to the guard's limit.
func checkRoom(ctx context.Context, s *database.Server, file, name string) error {
	room, _ := reserve.Room(filepath.Dir(file))
	if previous, err := os.Stat(file); err == nil {
		room += previous.Size()
	}
	tooLarge, err := s.QueryWithin(ctx, s.Patience, fmt.Sprintf("SELECT 1 FROM information_schema.tables WHERE table_schema = %s HAVING SUM(data_length) > %d",
		database.QuoteText(name), room))
	if tooLarge != nil {
		return noRoom(file)
	}
	return err
}

func noRoom(file string) error {
	return fault.Errorf("the disk that holds %s is %w", filepath.Dir(file), reserve.ErrFull)
}

// dumpGuarded dumps a database to a file, and stops before the disk is full. A small disk can fill up faster than the
// guard looks.
func dumpGuarded(ctx context.Context, s *database.Server, file, name string, c *database.Content) (left omissions, err error) {
	of := subject{name: name, collation: c.Collations[name]}
	if !s.Mysql {
		of.definers = c
	}
	err = reserve.Guard(ctx, filepath.Dir(file), func(ctx context.Context) (err error) {
		left, err = dumpReadable(ctx, s, file, of, nil)
		return err
	})
	if errors.Is(err, syscall.ENOSPC) {
		return left, noRoom(file)
	}
	return left, err
}

// Unmanaged describes an unmanaged database for a restore.
type Unmanaged struct {
	Name     string
	Comment  string
	Grantees []database.Grantee // restored only if the database was lost
	Siblings []string           // the other unmanaged databases, to which it may have foreign keys
	KeepIn   string             // the directory for the dump of what is replaced; only iwx puts files there
	Group    *Group             // nil if it is restored by itself
}

// PlanUnmanaged is PlanRestore for an unmanaged database. Its dump may have an application's SQL, so it is loaded without
// the administrator's privileges too.
func PlanUnmanaged(ctx context.Context, s *database.Server, u Unmanaged, r Request) (*Restore, error) {
	p := &Restore{
		server: s, name: u.Name, uid: database.Nobody, siblings: u.Siblings, grantees: u.Grantees,
		selector: UnmanagedSelector(u.Name), keptBeside: filepath.Join(u.KeepIn, UnmanagedFile(u.Name)),
		comment: u.Comment, group: u.Group,
	}
	if err := p.plan(ctx, r); err != nil {
		return nil, err
	}
	if p.Target != u.Name || !host.Within(r.Dump, u.KeepIn) { // Definers have no privileges on a copy, and other files can name anyone.
		p.dump.recorded = nil
	}
	if p.dump.programs && p.dump.recorded == nil {
		p.Warnings = append(p.Warnings, "the views and stored programs in "+p.Target+" now run as an account that has privileges only on that database")
	}
	if p.Target != u.Name || !p.content.Has(u.Name) {
		return p, nil
	}
	err := p.checkDefiners()
	if err == nil && p.dump.only == nil {
		p.laterGrants, err = s.RoutineGrants(ctx, u.Name, p.content)
	}
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// CheckUnmanagedDump fails if the header of a dump names another database.
func CheckUnmanagedDump(name, path string) error {
	start, err := readStart(path)
	if err != nil {
		return err
	}
	if bytes.Contains(start, []byte("Database: ")) && !bytes.Contains(start, []byte("Database: "+name+"\n")) {
		return fault.New(fault.Failed, "%s is not a dump of database %s", path, name)
	}
	return nil
}

// restoreGrantees gives a lost database its accounts back. A rollback leaves them alone, since some may have been
// dropped on purpose.
func (p *Restore) restoreGrantees(ctx context.Context) error {
	if len(p.grantees) == 0 || p.content.Has(p.name) {
		return nil
	}
	created, failed, warnings, err := p.server.RestoreGrantees(ctx, p.grantees)
	p.Created, p.laterGrants = created, failed
	p.Warnings = append(p.Warnings, warnings...)
	return err
}
