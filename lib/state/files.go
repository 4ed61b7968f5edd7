package state

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// A process that has the state open keeps its file when another file takes the
// name: its commits then go to a file that no other process sees, and the last
// process to close the old file may overwrite the new one. Every process
// therefore checks, at each commit, whether the names still refer to its open
// files. It uses lstat(2) alone: opening and closing one of the files would drop
// SQLite's locks on it (sqlite.org/howtocorrupt.html §2.2).
//
// While a process has the state open, SQLite neither removes nor replaces any of
// the files: a checkpoint only truncates the log, and the last process that
// closes the state removes it.

// suffixes are the suffixes of the files of a SQLite database: the database, its
// write-ahead log and the index of that log.
var suffixes = [...]string{"", "-wal", "-shm"}

// fileID identifies the file that a name refers to; zero for none.
type fileID struct{ dev, ino uint64 }

// files holds the files that the names of a state referred to at one moment.
type files [len(suffixes)]fileID

// String returns the form in which processes compare them.
func (f files) String() string {
	return lists.Join(f[:], " ", func(id fileID) string { return fmt.Sprintf("%d:%d", id.dev, id.ino) })
}

// names are the paths of a state's files.
type names [len(suffixes)]string

func namesOf(path string) (n names) {
	for i, suffix := range suffixes {
		n[i] = path + suffix
	}
	return n
}

// identify returns the files that the names refer to. It does not follow links: SQLite keeps the write-ahead log
// beside the target of a link, so a process that opens the state through one uses another log.
func (n *names) identify() (f files, err error) {
	for i, name := range n {
		var stat unix.Stat_t
		err := unix.Lstat(name, &stat)
		for errors.Is(err, unix.EINTR) {
			err = unix.Lstat(name, &stat)
		}
		switch {
		case err == nil:
			f[i] = fileID{uint64(stat.Dev), stat.Ino}
		case !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENOTDIR):
			return f, fmt.Errorf("lstat %s: %w", name, err)
		}
	}
	return f, nil
}

// Check fails if the state's name, or the name of one of its files, no longer
// refers to the open file: it was removed, replaced or mounted over. Nothing
// may be read or written then. It takes microseconds.
func (s *Store) Check() error {
	if s.files == (files{}) {
		return nil // the files are being opened
	}
	now, err := s.names.identify()
	if err != nil || now == s.files {
		return err
	}
	for i, id := range now {
		how := "replaced"
		if id == (fileID{}) {
			how = "removed"
		}
		switch name := s.names[i]; {
		case id == s.files[i]:
		case i == 0 && how == "removed":
			return fault.Hint(fault.New(fault.Failed, "%s was removed while in use; iwx has stopped writing", name),
				"put the file back; a daemon that has it open saves a copy as %[1]s.lost-TIME when it exits\nor, if this is the manager, restore it: iwx-cluster-setup restore BACKUP\nif it is a node, run iwx-cluster-setup node with a token from iwx-node add NAME --rejoin", name)
		case i == 0:
			return fault.Hint(fault.New(fault.Failed, "%s was replaced by another file while in use; iwx has stopped writing", name),
				"if the new file is the right one, switch to it: systemctl restart iwx-queued iwx-lb\na daemon that has the old one open saves a copy as %s.lost-TIME when it exits", name)
		default:
			return fault.Hint(fault.New(fault.Failed, "%s was %s while in use; iwx has stopped writing", name, how),
				"restart the daemons, which save its contents when they exit: systemctl restart iwx-queued iwx-lb\nthen try again")
		}
	}
	return nil
}

// Rescuer keeps a connection for the case that the state is removed: a new one would open another file then,
// and all others may be in use.
type Rescuer struct {
	store *Store
	conn  *conn
}

// Rescuer returns a Rescuer, which the caller closes.
func (s *Store) Rescuer(ctx context.Context) (*Rescuer, error) {
	c, err := s.takeConn(ctx)
	return &Rescuer{s, c}, s.explain(err)
}

// Close gives the connection back.
func (r *Rescuer) Close() { r.store.idle.put(r.conn) }

// Rescue copies the open state, if no name refers to it any more, to a file
// beside it, and returns the path. Otherwise the data would be lost when the last
// process that has it open ends. If the database still has its name, nothing is
// copied, and the path is "".
func (r *Rescuer) Rescue(ctx context.Context, now time.Time) (path string, err error) {
	s := r.store
	current, err := s.names.identify()
	if err != nil || current[0] == s.files[0] {
		return "", err
	}
	path = s.path + ".lost-" + now.UTC().Format("20060102T150405Z")
	err = s.copyTo(ctx, r.conn, path)
	if errors.Is(err, fs.ErrExist) {
		return "", nil // the other daemon of this server saves it
	}
	return path, err
}
