package database

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// The transactions since the last snapshot are in no repository yet when the standby takes over, but they have all passed
// through its relay logs. MariaDB deletes each of those once it has applied it, so the standby keeps a hard link to it.
// That writes no data, and a takeover has nothing to wait for. See received.go for how they are read.

const (
	keptRelayPrefix = ".iwx-relay." // followed by a serial number, by which the names sort, and the name of the log
	keptRelayLife   = 24 * time.Hour
)

// relayLogs returns the directory of the relay logs, and a pattern for their names. That must not match the links, which
// end in those names: a link that is linked again looks as if MariaDB still had its log, and never expires.
func (vars variables) relayLogs() (dir, pattern string) {
	if base := vars["relay_log_basename"]; base != "" { // It is empty unless relay_log is set.
		return filepath.Dir(base), filepath.Base(base) + ".[0-9]*[0-9]"
	}
	return vars["datadir"], "[^.]*-relay-bin.[0-9]*[0-9]"
}

// KeepRelayLogs links each relay log as soon as MariaDB creates it. It returns when this server has no replica.
func (r *Replica) KeepRelayLogs(ctx context.Context) error {
	dir, _ := r.read().Own.relayLogs()
	if dir == "" {
		return nil
	}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return err
	}
	events := os.NewFile(uintptr(fd), "inotify")
	defer events.Close()
	if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_CREATE); err != nil {
		return fmt.Errorf("watch %s: %w", dir, err)
	}
	defer context.AfterFunc(ctx, func() { events.Close() })()
	buffer := make([]byte, 4096)
	for {
		own := r.read().Own
		if current, _ := own.relayLogs(); current != dir {
			return nil
		}
		if err := errors.Join(own.linkRelayLogs(), own.expireRelayLogs(keptRelayLife)); err != nil {
			return err
		}
		_ = events.SetReadDeadline(r.now().Add(10 * time.Second)) // The read fails too if the file is closed.
		_, err := events.Read(buffer)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
	}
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

// linkRelayLogs links the relay logs that have no second name yet.
func (vars variables) linkRelayLogs() error {
	root, names, err := findFiles(vars.relayLogs())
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

// expireRelayLogs removes the links to relay logs that MariaDB has deleted, once they have reached an age. If less than
// a tenth of the disk is free it does not wait, because a replica that keeps working matters more.
func (vars variables) expireRelayLogs(life time.Duration) error {
	dir, _ := vars.relayLogs()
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
func (vars variables) keptRelayLogs() ([]string, error) {
	dir, _ := vars.relayLogs()
	root, names, err := findFiles(dir, keptRelayPrefix+"*")
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	return lists.Map(names, func(name string) string { return filepath.Join(dir, name) }), root.Close()
}

// DropReceived removes what this server received as a replica, once that is stored elsewhere.
func (l *Logs) DropReceived() error { return l.vars.expireRelayLogs(0) }
