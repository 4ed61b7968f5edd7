package daemon

import (
	"path/filepath"

	"golang.org/x/sys/unix"
)

// FileWatch tells a poll whether some files may have changed, with one system call however many they are. It does not see
// what another server writes to a share, so the poll still looks every SafetyNet. The zero value watches nothing.
type FileWatch struct {
	descriptor int
	open       bool
}

// Watch replaces the watched files and directories.
func (w *FileWatch) Watch(paths []string) {
	w.Close()
	descriptor, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return
	}
	w.descriptor, w.open = descriptor, true
	directories := map[string]bool{}
	for _, path := range paths {
		directories[filepath.Dir(path)] = true
		target, err := filepath.EvalSymlinks(path)
		if err == nil {
			directories[target], directories[filepath.Dir(target)] = true, true
		}
	}
	const changes = unix.IN_MODIFY | unix.IN_ATTRIB | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE
	for path := range directories {
		_, err := unix.InotifyAddWatch(descriptor, path, changes|unix.IN_ONLYDIR)
		if err != nil && err != unix.ENOTDIR && err != unix.ENOENT {
			w.Close()
			return
		}
	}
}

// Changed reports whether anything has happened in the files' directories since the last call. It is always true if the
// kernel has refused to watch them.
func (w *FileWatch) Changed() bool {
	if !w.open {
		return true
	}
	var events [4096]byte
	for changed := false; ; changed = true {
		_, err := unix.Read(w.descriptor, events[:])
		if err != nil {
			return changed || err != unix.EAGAIN
		}
	}
}

// Close ends the watch. Repeating it is safe.
func (w *FileWatch) Close() {
	if w.open {
		unix.Close(w.descriptor)
		w.open = false
	}
}
