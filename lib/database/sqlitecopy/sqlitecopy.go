// Package sqlitecopy makes consistent copies of SQLite databases that are in use, and checks them.
//
// SQLite reads all pages in one read transaction. So a copy has the layout of the original: its rowids are the same,
// and restic stores the pages that both have only once. Unless the database is in WAL mode, writers wait meanwhile.
//
// Customers write these files, so SQLite runs in a helper process that has given up root's rights; see Serve.
package sqlitecopy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/host"
	"iwx/lib/sys/sqlitefile"
	"iwx/lib/sys/wait"
)

// The errors of Copy and Check that callers tell apart.
var (
	ErrGone    = errors.New("it was removed or replaced")
	ErrShared  = errors.New("another server may have it open in WAL mode")
	ErrNoRoom  = errors.New("there is not enough space for a copy")
	ErrDamaged = errors.New("it is damaged")
)

// Source is a live database.
type Source struct {
	Dir    *os.File
	Name   string // in Dir
	Shared bool   // Other servers may use it.
}

// status describes a database at one time.
type status struct {
	unix.Stat_t
	isWAL  bool
	hasLog bool   // The write-ahead log exists, as it does while anybody has a database in WAL mode open.
	log    string // changes with each transaction in the log
	size   int64  // bytes, with the journals
}

func stampOf(stat *unix.Stat_t) string {
	return fmt.Sprint(stat.Ino, stat.Size, stat.Mtim, stat.Ctim)
}

func (s Source) status() (now status, err error) {
	dir := int(s.Dir.Fd())
	err = unix.Fstatat(dir, s.Name, &now.Stat_t, unix.AT_SYMLINK_NOFOLLOW)
	if errors.Is(err, unix.ENOENT) || err == nil && now.Mode&unix.S_IFMT != unix.S_IFREG {
		return now, ErrGone
	}
	if err != nil {
		return now, err
	}
	now.size = now.Size
	now.isWAL = sqlitefile.KindOf(dir, s.Name, &now.Stat_t) == sqlitefile.WAL
	for _, name := range sqlitefile.Journals(s.Name) {
		var stat unix.Stat_t
		if unix.Fstatat(dir, name, &stat, unix.AT_SYMLINK_NOFOLLOW) != nil {
			continue
		}
		if stat.Mode&unix.S_IFMT != unix.S_IFREG {
			return now, errors.New("its journal is not a regular file")
		}
		now.size += stat.Size
		if name != s.Name+"-wal" {
			continue
		}
		now.hasLog = true
		if stat.Size > 0 { // A transaction only counts once it is in the header of the index; see sqlite.org/walformat.html.
			const indexHeader = 48
			now.log = fmt.Sprintf("%s %x", stampOf(&stat), sqlitefile.ReadHeader(dir, s.Name+"-shm", indexHeader))
		}
	}
	return now, nil
}

// Stamp returns the UID of the database's owner, and a text that changes whenever its content does. A copy is current
// while the stamp from before Copy is.
func (s Source) Stamp() (uid uint32, stamp string, err error) {
	now, err := s.status()
	return now.Uid, stampOf(&now.Stat_t) + " " + now.log, err
}

// Copy writes a consistent copy of the database to the new file to, which needs no journals. It changes nothing in the
// database, and does not notice all damage. After an error, the caller removes the file.
func (s Source) Copy(ctx context.Context, to string) (err error) {
	const tries = 3
	for try := range tries {
		err = s.copyOnce(ctx, to, try == 0 || s.Shared)
		if !errors.Is(err, errChanged) && !errors.Is(err, ErrShared) {
			return err
		}
	}
	return err
}

var errChanged = errors.New("it kept changing during the copy")

// clockTick exceeds the resolution of file times. After that long, any further write changes the stamp.
const clockTick = 20 * time.Millisecond

// copyOnce is one try of Copy. With mayBeClosed, a database in WAL mode that nobody has open is read without locks. That
// needs no memory in common with other servers, and leaves no journals behind.
func (s Source) copyOnce(ctx context.Context, to string, mayBeClosed bool) error {
	before, err := s.status()
	if err != nil {
		return err
	}
	if err := wait.Sleep(ctx, clockTick); err != nil {
		return err
	}
	if before.isWAL && before.hasLog && s.Shared {
		return ErrShared
	}
	j := job{File: []byte(s.Name), IsWAL: before.isWAL, IsClosed: mayBeClosed && before.isWAL && !before.hasLog}
	if j.As, err = s.owner(&before.Stat_t); err != nil {
		return err
	}
	if j.Room, err = room(filepath.Dir(to)); err != nil {
		return err
	}
	if before.size > j.Room {
		return ErrNoRoom
	}
	file, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	copyErr := errors.Join(j.run(ctx, VerbGet, before.size, s.Dir, file), file.Close())

	after, err := s.status()
	switch {
	case err != nil:
		return err
	case after.Ino != before.Ino, j.IsClosed && stampOf(&after.Stat_t) != stampOf(&before.Stat_t):
		return errChanged
	}
	return copyErr
}

// owner returns who reads the database. Its group makes SQLite create journals that the other users of the database can
// write, and that of the directory stands for the owner's supplementary groups.
func (s Source) owner(database *unix.Stat_t) (identity, error) {
	var dir unix.Stat_t
	err := unix.Fstat(int(s.Dir.Fd()), &dir)
	return identity{UID: database.Uid, GID: database.Gid, DirGID: dir.Gid}, err
}

// room returns how many bytes a copy in dir may take.
func room(dir string) (int64, error) {
	disk, err := host.FilesystemOf(dir)
	reserve := min(disk.Size/20, 1<<30)
	return int64(disk.Free) - int64(reserve), err
}

// Check reads all pages of a copy that nothing else uses, and returns an error that wraps ErrDamaged if it is not intact.
// It does not compare the indexes with the tables: an application may have built them with its own lower() or NOCASE.
func Check(ctx context.Context, file string) error {
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	return job{File: []byte(file)}.run(ctx, VerbCheck, info.Size())
}
