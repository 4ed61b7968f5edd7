package tracked

import (
	"bytes"
	"encoding/binary"
	"errors"

	"golang.org/x/sys/unix"

	"iwx/lib/queue"
)

// notifier learns from inotify(7) whether tracked files may have changed, so that a server at rest looks at none.
type notifier struct {
	root string

	fd       int
	isOpen   bool
	isBlind  bool            // the kernel has refused a watch, so changes may go unnoticed
	paths    map[int]string  // by watch descriptor
	above    map[string]bool // the directories above the rules
	rules    queue.Rules
	readInto []byte
}

// watch makes the notifier follow the rules, and some directories and links below them. It reports whether any of those
// is new to it, and so may have changed unnoticed.
func (n *notifier) watch(rules queue.Rules, paths []string) (hasNew bool) {
	if !n.isOpen {
		var err error
		if n.fd, err = unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC); err != nil {
			n.isBlind = true
			return false
		}
		n.isOpen, n.readInto = true, make([]byte, 16<<10)
	}
	earlier := n.paths
	n.rules, n.above, n.paths, n.isBlind = rules, map[string]bool{}, map[int]string{}, false
	for path := range rules {
		for path != "" {
			path = queue.Parent(path)
			n.above[path] = true
		}
	}
	for path := range n.above {
		paths = append(paths, path)
	}
	const events = unix.IN_MODIFY | unix.IN_ATTRIB | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE | unix.IN_DELETE_SELF | unix.IN_MOVE_SELF
	for _, path := range paths {
		watch, err := unix.InotifyAddWatch(n.fd, n.root+"/"+path, events)
		if err != nil {
			n.isBlind = n.isBlind || errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.ENOMEM)
			continue
		}
		_, isKnown := earlier[watch]
		if _, hasName := n.paths[watch]; hasName && n.paths[watch] != path {
			path = everything
		}
		n.paths[watch], hasNew = path, hasNew || !isKnown
	}
	for watch := range earlier {
		if _, isNeeded := n.paths[watch]; !isNeeded {
			_, _ = unix.InotifyRmWatch(n.fd, uint32(watch)) // The kernel has removed it if its file is gone.
		}
	}
	return hasNew
}

// everything stands for the path of a directory that has several, so that each of its events counts.
const everything = "*"

// hasEvents reports whether anything that is tracked has changed since the last call.
func (n *notifier) hasEvents() (found bool) {
	for n.isOpen {
		size, err := unix.Read(n.fd, n.readInto)
		if err != nil {
			break
		}
		for events := n.readInto[:size]; len(events) > 0; {
			watch := int(int32(binary.NativeEndian.Uint32(events)))
			end := unix.SizeofInotifyEvent + int(binary.NativeEndian.Uint32(events[12:]))
			name := bytes.TrimRight(events[unix.SizeofInotifyEvent:end], "\x00")
			found = found || n.matters(watch, string(name))
			events = events[end:]
		}
	}
	return found
}

// matters reports whether an event may concern a tracked file. The watch is -1 if events were lost.
func (n *notifier) matters(watch int, name string) bool {
	dir, isKnown := n.paths[watch]
	if !isKnown {
		return watch < 0
	}
	path := dir + "/" + name
	return name == "" || dir == everything || n.above[path] || n.rules.Tracks(path)
}
