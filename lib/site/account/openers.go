package account

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/sqlitefile"
	"iwx/lib/sys/wait"
)

// SQLite opens a database first, and its write-ahead log later, by name. A program that is between the two during an exchange
// would write the old database's pages into the log of the new one, and corrupt that. This file prevents it. Only the
// manager runs the programs of such a site, so its processes are all there is to look at.

// holdDatabases keeps programs from beginning to use the databases in WAL mode at or below some names in dir. Those that
// already use one are not disturbed. release kills the user's processes that have opened one meanwhile, and ends the hold.
func holdDatabases(dir *os.File, names []string, uid uint32) (release func()) {
	var held []*os.File
	for _, name := range walDatabases(dir, names) {
		file, err := openIn(dir, name, unix.O_WRONLY)
		if err != nil { // It was removed or replaced.
			continue
		}
		held = append(held, file)

		// This is SQLite's PENDING lock, which only keeps out new readers. If it stays taken, so do they.
		pending := &unix.Flock_t{Type: unix.F_WRLCK, Start: 1 << 30, Len: 1}
		_ = wait.Retry(context.Background(), time.Second, wait.Every(time.Millisecond), func(context.Context) error {
			return unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, pending)
		})
	}
	if held != nil {
		time.Sleep(100 * time.Millisecond) // A program that has just passed the lock opens the log now.
	}
	return func() {
		for _, file := range held {
			killOpeners(file, uid)
			file.Close()
		}
	}
}

// walDatabases returns the databases in WAL mode at or below some names in dir, relative to dir.
func walDatabases(dir *os.File, names []string) (databases []string) {
	for _, name := range names {
		top := filepath.Join(dir.Name(), name)
		if isWAL, _ := InWALMode(top); isWAL {
			databases = append(databases, name)
			continue
		}
		found, _ := sqlitefile.Find(context.Background(), top, nil) // It only fails when its context ends.
		for _, database := range found.Databases {
			if database.Kind == sqlitefile.WAL {
				databases = append(databases, path.Join(name, strings.TrimPrefix(database.Path, top)))
			}
		}
	}
	return databases
}

// killOpeners kills the processes of a user that have a database open more often than its log.
func killOpeners(database *os.File, uid uint32) {
	wanted, err := database.Stat()
	if err != nil {
		return
	}
	names, _ := site.FileNames("/proc")
	for _, name := range names {
		var stat unix.Stat_t
		pid, err := strconv.Atoi(name)
		if err != nil || pid == os.Getpid() || unix.Stat("/proc/"+name, &stat) != nil || stat.Uid != uid {
			continue
		}
		if isOpening(pid, wanted) {
			_ = unix.Kill(pid, unix.SIGKILL) // It may have exited.
		}
	}
}

func isOpening(pid int, database os.FileInfo) bool {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	descriptors, _ := site.FileNames(dir) // The process may have exited.
	timesOpen := map[string]int{}
	databasePath := ""
	for _, descriptor := range descriptors {
		link := filepath.Join(dir, descriptor)
		target, _ := os.Readlink(link)
		timesOpen[target]++
		if path.Base(target) != database.Name() {
			continue
		}
		if info, err := os.Stat(link); err == nil && os.SameFile(info, database) {
			databasePath = target
		}
	}
	return databasePath != "" && timesOpen[databasePath] > timesOpen[databasePath+WALSuffix]
}
