package account

import (
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/sqlitefile"
)

// WALSuffix ends the name of the file that SQLite keeps beside a database in WAL mode while that is open.
const WALSuffix = "-wal"

// InWALMode reports whether a file is an SQLite database in WAL mode. It fails if the file is missing, or behind a link.
func InWALMode(file string) (bool, error) {
	dir, err := OpenContent(path.Dir(file))
	if err != nil {
		return false, err
	}
	defer dir.Close()
	var stat unix.Stat_t
	if err := unix.Fstatat(int(dir.Fd()), path.Base(file), &stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return false, err
	}
	return sqlitefile.KindOf(int(dir.Fd()), path.Base(file), &stat) == sqlitefile.WAL, nil
}

// FindSQLite returns the paths of an SQLite database in WAL mode below root, and of one in any mode, or "". It only skims
// the directories, for files that have a usual name or a write-ahead log.
func FindSQLite(root string) (wal, found string) {
	_ = skim(root, quickDirs, func(dir *os.File, relDir string, entries []fs.DirEntry) {
		for _, entry := range entries {
			name, hasLog := strings.CutSuffix(entry.Name(), WALSuffix)
			extension := path.Ext(name)
			if !hasLog && extension != ".db" && !strings.HasPrefix(extension, ".sqlite") {
				continue
			}
			kind := sqlitefile.KindAt(int(dir.Fd()), name)
			if kind != sqlitefile.Other {
				found = path.Join(root, relDir, name)
			}
			if kind == sqlitefile.WAL {
				wal = found
			}
		}
	})
	return wal, found
}
