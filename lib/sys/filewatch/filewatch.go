// Package filewatch tells a daemon when local files may have changed, so that it need not keep reading them; see
// inotify(7). It does not see what another server changes on a share.
package filewatch

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

const changes = unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE | unix.IN_MODIFY | unix.IN_ATTRIB |
	unix.IN_DELETE_SELF | unix.IN_MOVE_SELF

// anyName stands for all entries of a directory. No file can have this name.
const anyName = "/"

// Watcher watches files. Each time, call Add before reading them, because a file that was replaced needs a new watch.
// If the kernel refuses a watch, the Watcher degrades to polling.
type Watcher struct {
	fd      int
	events  *os.File // nil without inotify
	changed wait.Signal

	mu      sync.Mutex
	names   map[int32]map[string]bool // by watch descriptor: the entries that matter
	refused bool                      // a watch is missing
}

// New returns a Watcher that watches nothing yet. The caller closes it.
func New() *Watcher {
	w := &Watcher{fd: -1, changed: wait.NewSignal(), names: map[int32]map[string]bool{}}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return w // Add notes the refusal.
	}
	w.fd, w.events = fd, os.NewFile(uintptr(fd), "inotify")
	go panics.Catch(w.read)
	return w
}

// Close ends all watches.
func (w *Watcher) Close() {
	if w.events != nil {
		w.events.Close()
	}
}

// Add watches files, or directories with their entries. A path need not exist yet.
func (w *Watcher) Add(paths ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, path := range paths {
		w.addEntry(path)
		w.add(path, anyName)
	}
}

// addEntry watches the name of a file in its directory. If that is missing, it watches for its creation.
func (w *Watcher) addEntry(path string) {
	dir, name := filepath.Dir(path), filepath.Base(path)
	if dir == path || w.add(dir, name) {
		return
	}
	w.addEntry(dir)
	w.add(dir, name) // It may have appeared in between.
}

func (w *Watcher) add(path, name string) (exists bool) {
	descriptor, err := unix.InotifyAddWatch(w.fd, path, changes)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return false
	}
	if err != nil {
		w.refused = true
		return true
	}
	key := int32(descriptor)
	if w.names[key] == nil {
		w.names[key] = map[string]bool{}
	}
	w.names[key][name] = true
	return true
}

func (w *Watcher) read() error {
	buffer := make([]byte, 4096)
	for {
		n, err := w.events.Read(buffer)
		if err != nil {
			return err
		}
		for rest := buffer[:n]; len(rest) > 0; {
			var event unix.InotifyEvent
			start, _ := binary.Decode(rest, binary.NativeEndian, &event) // The kernel returns whole events.
			end := start + int(event.Len)
			w.handle(event, string(bytes.TrimRight(rest[start:end], "\x00")))
			rest = rest[end:]
		}
	}
}

// handle takes one event. name is "" if that is about the watched file itself, or says that events were lost.
func (w *Watcher) handle(event unix.InotifyEvent, name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	names := w.names[event.Wd]
	if name == "" || names[name] || names[anyName] {
		w.changed.Set()
	}
	if event.Mask&unix.IN_IGNORED != 0 {
		delete(w.names, event.Wd)
	}
}

func (w *Watcher) polls() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.refused
}

// Changed reports whether a file may have changed since the last call of Changed or Wait. It does not block.
func (w *Watcher) Changed() bool {
	select {
	case <-w.changed:
		return true
	default:
		return w.polls()
	}
}

// Wait blocks until a file may have changed, but no longer than safetyNet, or than poll if a watch is missing. If ctx
// ends first, it returns the error of ctx.
func (w *Watcher) Wait(ctx context.Context, poll, safetyNet time.Duration) error {
	limit := safetyNet
	if w.polls() {
		limit = poll
	}
	_, err := wait.For(ctx, w.changed, wait.Beat(limit))
	return err
}
