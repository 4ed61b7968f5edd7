package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"iwx/lib/database"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// The transactions since the last snapshot are in no repository yet when the standby takes over, but they have all passed
// through its relay logs. MariaDB deletes each of those once it has applied it, so the standby keeps a hard link to it.
// That writes no data, and a takeover has nothing to wait for. See received.go for how they are read.

const (
	keptRelayPrefix = ".iwx-relay." // followed by a serial number, by which the names sort, and the name of the log
	KeptRelayLife   = 24 * time.Hour
)

// RelayLogs returns the directory of the relay logs, and a pattern for their names. That must not match the links, which
// end in those names: a link that is linked again looks as if MariaDB still had its log, and never expires.
func RelayLogs(vars database.Variables) (dir, pattern string) {
	if base := vars["relay_log_basename"]; base != "" { // It is empty unless relay_log is set.
		return filepath.Dir(base), filepath.Base(base) + ".[0-9]*[0-9]"
	}
	return vars["datadir"], "[^.]*-relay-bin.[0-9]*[0-9]"
}

// findFiles opens a directory that MariaDB can write to, and lists the files that match a pattern. The caller closes it.
func findFiles(dir, pattern string) (*os.Root, []string, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, nil, err
	}
	names, _ := fs.Glob(root.FS(), pattern) // A malformed pattern matches nothing.
	return root, names, nil
}

// LinkRelayLogs links the relay logs that have no second name yet.
func LinkRelayLogs(vars database.Variables) error {
	root, names, err := findFiles(RelayLogs(vars))
	if err != nil {
		return err
	}
	defer root.Close()
	serial := 0
	if kept, _ := fs.Glob(root.FS(), keptRelayPrefix+"*"); kept != nil {
		_, _ = fmt.Sscanf(slices.Max(kept), keptRelayPrefix+"%d.", &serial) // No link has another kind of name.
	}
	for _, name := range names {
		info, err := root.Lstat(name)
		if err == nil && info.Mode().IsRegular() && info.Sys().(*syscall.Stat_t).Nlink == 1 {
			serial++
			err = root.Link(name, fmt.Sprintf("%s%010d.%s", keptRelayPrefix, serial, name))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// ExpireRelayLogs removes the links to relay logs that MariaDB has deleted, once they have reached an age. If less than
// a tenth of the disk is free it does not wait, because a replica that keeps working matters more.
func ExpireRelayLogs(vars database.Variables, life time.Duration) error {
	dir, _ := RelayLogs(vars)
	root, names, err := findFiles(dir, keptRelayPrefix+"*")
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range names {
		info, err := root.Lstat(name)
		if err != nil || info.Sys().(*syscall.Stat_t).Nlink > 1 {
			continue
		}
		if wait.FileAge(info.ModTime()) < life && !isShortOfSpace(dir) {
			return nil
		}
		if err := root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func isShortOfSpace(dir string) bool {
	const plenty = 5 << 30
	disk, err := host.FilesystemOf(dir)
	return err == nil && disk.Free < min(disk.Size/10, plenty)
}

// keptRelayLogs returns the paths of the links, the oldest first.
func keptRelayLogs(vars database.Variables) ([]string, error) {
	dir, _ := RelayLogs(vars)
	root, names, err := findFiles(dir, keptRelayPrefix+"*")
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	return lists.Map(names, func(name string) string { return filepath.Join(dir, name) }), root.Close()
}

// DropReceived removes what this server received as a replica, once that is stored elsewhere.
func (l *Logs) DropReceived() error { return ExpireRelayLogs(l.vars, 0) }
