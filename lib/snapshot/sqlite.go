package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/database/sqlitecopy"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sqlitefile"
	"iwx/lib/sys/wait"
)

// restic reads the files of a live SQLite database while they change. So a snapshot also has a consistent copy, and a
// restore takes the content from that, and everything else from the live file: its owner, mode, attributes and links.

// SQLiteCopies has a directory for each SQLite database, under the database's own path. That directory has SQLiteRecord,
// and SQLiteCopy unless the copy has failed. They stay on the manager, so that unchanged databases are not copied again.
const (
	SQLiteCopies = Inventory + "/sqlite"
	SQLiteCopy   = "copy.db"
	SQLiteRecord = "record.json"
)

// sqliteRecord is the content of SQLiteRecord.
type sqliteRecord struct {
	UID    uint32 `json:"uid"`              // of the database's owner
	Stamp  string `json:"stamp,omitempty"`  // see sqlitecopy.Source.Stamp
	Damage string `json:"damage,omitempty"` // what is wrong with the copy, and thus with the database
}

// SQLiteIsShared reports whether another server may open the SQLite databases at a path, which is without --root. sites are
// those of the user whose directory has that path, if any.
func SQLiteIsShared(ctx context.Context, server *local.Server, name string, sites []*site.Site) (bool, error) {
	isOnShare := slices.ContainsFunc(server.Config.Storage.Paths(), func(share string) bool { return host.Within(name, share) })
	isManagerOnly := len(sites) > 0 && sites[0].ManagerOnly // All sites of a user have the same value.
	if !isOnShare || isManagerOnly {
		return false, nil
	}
	nodes, err := server.Store.Members(ctx)
	return len(nodes) > 0, err
}

// SQLiteDatabase is a live database, with the result of CopySQLite.
type SQLiteDatabase struct {
	sqlitefile.Database // Its path is without --root.

	Shared  bool  // see SQLiteIsShared
	HasCopy bool  // A damaged database can have one too.
	Problem error // why it has no intact copy
}

// Limits of CopySQLite. Those for each owner keep one customer from holding up everybody's snapshot.
const (
	maxSQLitePath     = 3500 // bytes
	maxSQLitePerOwner = 10_000
	maxFailingTime    = time.Minute // for each owner
)

// CopySQLite makes SQLiteCopies hold current copies of these databases, and of no others. It fills in their results, and
// sorts them. After an error, there are no copies, since a restore would prefer an outdated one to the files.
func CopySQLite(ctx context.Context, root string, list []*SQLiteDatabase) error {
	c := &copier{root: filepath.Join("/", root), count: map[uint32]int{}, failing: map[uint32]time.Duration{}}
	top := filepath.Join(c.root, SQLiteCopies)
	if len(list) == 0 {
		return os.RemoveAll(top)
	}
	err := c.copyAll(ctx, top, list)
	if err != nil && ctx.Err() == nil {
		return errors.Join(err, os.RemoveAll(top))
	}
	return err
}

type copier struct {
	root    string
	scratch string                   // the file in which a copy is made
	count   map[uint32]int           // of the databases of each owner
	failing map[uint32]time.Duration // the time that the failed copies of each owner have taken
}

func (c *copier) copyAll(ctx context.Context, top string, list []*SQLiteDatabase) error {
	if err := os.MkdirAll(top, 0o700); err != nil {
		return err
	}
	lock, err := os.Open(top)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := flock.Retry(ctx, 200*time.Millisecond, func() error { return flock.TryLock(lock) }); err != nil {
		return err
	}
	if err := removeOtherCopies(top, list); err != nil {
		return err
	}
	stage, err := NewStage(filepath.Dir(top))
	if err != nil {
		return err
	}
	defer stage.Remove()
	c.scratch = filepath.Join(stage.Dir, SQLiteCopy)

	// If space runs out, only the largest ones go without a copy.
	slices.SortFunc(list, func(a, b *SQLiteDatabase) int {
		return cmp.Or(cmp.Compare(a.Size, b.Size), strings.Compare(a.Path, b.Path))
	})
	for i, d := range list {
		wait.Report(ctx, "SQLite database %d of %d", i+1, len(list))
		if len(d.Path) > maxSQLitePath {
			d.Problem = fmt.Errorf("its path is longer than %d bytes", maxSQLitePath)
			continue
		}
		if err := c.update(ctx, d, filepath.Join(top, d.Path)); err != nil {
			return err
		}
	}
	return nil
}

// removeOtherCopies removes everything below top that is not for one of the databases.
func removeOtherCopies(top string, list []*SQLiteDatabase) error {
	files, dirs := map[string]bool{}, map[string]bool{top: true}
	for _, d := range list {
		dir := filepath.Join(top, d.Path)
		files[filepath.Join(dir, SQLiteCopy)] = true
		files[filepath.Join(dir, SQLiteRecord)] = true
		for ; !dirs[dir]; dir = path.Dir(dir) {
			dirs[dir] = true
		}
	}
	return filepath.WalkDir(top, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() && dirs[name] || !entry.IsDir() && files[name] {
			return err
		}
		if err := os.RemoveAll(name); err != nil || !entry.IsDir() {
			return err
		}
		return fs.SkipDir
	})
}

// update brings dir, the directory for the copy of a database, up to date.
func (c *copier) update(ctx context.Context, d *SQLiteDatabase, dir string) error {
	copyFile, recordFile := filepath.Join(dir, SQLiteCopy), filepath.Join(dir, SQLiteRecord)
	var last sqliteRecord
	_ = atomicfile.ReadJSON(recordFile, &last) // Without it, the database is copied again.

	took := wait.Stopwatch()
	record, err := c.copy(ctx, d, last, copyFile)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	d.HasCopy, d.Problem = err == nil, err
	if record.Damage != "" {
		d.Problem = errors.New(record.Damage)
	}
	if err != nil {
		c.failing[d.UID] += took()
		record = sqliteRecord{UID: d.UID}
		if err := atomicfile.Remove(copyFile); err != nil {
			return err
		}
	}
	if record == last && atomicfile.Exists(recordFile) {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return atomicfile.WriteJSON(recordFile, record)
}

// copy replaces the file to, unless the last record shows that it is current, and returns the record for it.
func (c *copier) copy(ctx context.Context, d *SQLiteDatabase, last sqliteRecord, to string) (record sqliteRecord, err error) {
	if c.count[d.UID]++; c.count[d.UID] > maxSQLitePerOwner {
		return record, fmt.Errorf("its owner has more than %d databases", maxSQLitePerOwner)
	}
	dir, err := c.openDirectory(path.Dir(d.Path))
	if err != nil {
		return record, err
	}
	defer dir.Close()
	source := sqlitecopy.Source{Dir: dir, Name: path.Base(d.Path), Shared: d.Shared}
	if record.UID, record.Stamp, err = source.Stamp(); err != nil {
		return record, err
	}
	if record.Stamp == last.Stamp && atomicfile.Exists(to) {
		return last, nil
	}
	if c.failing[d.UID] > maxFailingTime {
		return record, errors.New("too many other databases of its owner have failed")
	}

	defer os.Remove(c.scratch)
	err = source.Copy(ctx, c.scratch)
	if errors.Is(err, sqlitecopy.ErrNoRoom) && os.Remove(to) == nil {
		err = source.Copy(ctx, c.scratch)
	}
	if err != nil {
		return record, err
	}
	if err := sqlitecopy.Check(ctx, c.scratch); errors.Is(err, sqlitecopy.ErrDamaged) {
		record.Damage = err.Error()
	} else if err != nil {
		return record, err
	}
	return record, moveDurably(c.scratch, to)
}

// openDirectory opens a directory by a path without --root, and follows no link in that.
func (c *copier) openDirectory(name string) (*os.File, error) {
	root, err := filepath.EvalSymlinks(c.root)
	if err != nil {
		return nil, err
	}
	dir, err := account.OpenContent(filepath.Join(root, name))
	if err != nil && atomicfile.IsMissing(filepath.Join(root, name)) {
		return nil, sqlitecopy.ErrGone
	}
	return dir, err
}

// moveDurably renames a file once its content is on the disk, so that no record ever describes half a copy.
func moveDurably(from, to string) error {
	file, err := os.Open(from)
	if err != nil {
		return err
	}
	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	return os.Rename(from, to)
}
