// Package sqlitefile recognizes SQLite databases by their content (sqlite.org/fileformat.html), and names their journals.
// It reads only headers, follows no links, and does not link SQLite. Package sqlitecopy copies databases.
//
// Closing a file drops the process's record locks on it, so never use this package on a database that the process has open.
package sqlitefile

import (
	"path"
	"strings"

	"golang.org/x/sys/unix"
)

// Kind says what a file is.
type Kind int

// The kinds of files.
const (
	Other    Kind = iota // not a database
	Rollback             // a database with a rollback journal
	WAL                  // a database in WAL mode
)

// Journals returns the names of the files that SQLite keeps beside a database. It applies them to whichever file has
// that name, so they must always move together with the database.
func Journals(database string) []string {
	return []string{database + "-journal", database + "-wal", database + "-shm"}
}

// DatabaseOf returns the name of the database that a journal would belong to, or "" if no journal has such a name.
func DatabaseOf(journal string) string {
	for _, suffix := range Journals("") {
		if database, found := strings.CutSuffix(journal, suffix); found && path.Base(journal) != suffix {
			return database
		}
	}
	return ""
}

// KindAt returns the kind of a name in the open directory dir. Links and unreadable files are Other.
func KindAt(dir int, name string) Kind {
	var stat unix.Stat_t
	if unix.Fstatat(dir, name, &stat, unix.AT_SYMLINK_NOFOLLOW) != nil {
		return Other
	}
	return KindOf(dir, name, &stat)
}

// KindOf is KindAt for a caller that already has the status of the file.
func KindOf(dir int, name string, stat *unix.Stat_t) Kind {
	// A database consists of whole pages, so few other files have to be opened. The name finds truncated ones too.
	const smallestPage = 512
	hasWholePages := stat.Size > 0 && stat.Size%smallestPage == 0
	if stat.Mode&unix.S_IFMT != unix.S_IFREG || !hasWholePages && !hasUsualName(name) {
		return Other
	}
	const magic, writeVersion = "SQLite format 3\x00", 18
	header := ReadHeader(dir, name, writeVersion+1)
	switch {
	case !strings.HasPrefix(header, magic):
		return Other
	case len(header) > writeVersion && header[writeVersion] == 2:
		return WAL
	}
	return Rollback
}

// ReadHeader returns up to size bytes from the start of a file in the open directory dir, or "" if it cannot be read.
func ReadHeader(dir int, name string, size int) string {
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer unix.Close(fd)
	header := make([]byte, size)
	n, err := unix.Pread(fd, header, 0)
	if err != nil {
		return ""
	}
	return string(header[:n])
}

func hasUsualName(name string) bool {
	switch path.Ext(name) {
	case ".db", ".db3", ".sqlite", ".sqlite3":
		return true
	}
	return false
}

// Lock takes SQLite's exclusive lock on a database in the open directory dir, if it can do so at once. Until unlock is
// called, programs that open the database wait before they look at its journals.
func Lock(dir int, name string) (unlock func()) {
	fd, err := unix.Openat(dir, name, unix.O_WRONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return func() {}
	}
	lockBytes := &unix.Flock_t{Type: unix.F_WRLCK, Start: 1 << 30, Len: 512}
	_ = unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, lockBytes)
	return func() { unix.Close(fd) }
}
