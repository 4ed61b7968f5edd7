package changes

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/sockets"
)

// Arrivals reports the files that are created in a share, or moved there. If another server exports the share, it only
// sees what this one does.
type Arrivals struct {
	root   string
	events *os.File
	buffer []byte
}

// WatchArrivals begins to collect them. It needs root.
func WatchArrivals(share string) (*Arrivals, error) {
	root, err := filepath.EvalSymlinks(share)
	if err != nil {
		return nil, err
	}
	fd, err := unix.FanotifyInit(unix.FAN_CLOEXEC|unix.FAN_REPORT_DFID_NAME, unix.O_RDONLY)
	if err != nil {
		return nil, os.NewSyscallError("fanotify_init", err)
	}
	events := os.NewFile(uintptr(fd), "fanotify") // It still blocks here, so Go's poller does not wake up for each event.
	err = unix.SetNonblock(fd, true)
	if err == nil {
		err = unix.FanotifyMark(fd, unix.FAN_MARK_ADD|unix.FAN_MARK_FILESYSTEM, arrivals, unix.AT_FDCWD, root)
	}
	if err != nil {
		events.Close()
		return nil, os.NewSyscallError("fanotify_mark", err)
	}
	return &Arrivals{root: root, events: events, buffer: make([]byte, 64<<10)}, nil
}

// Close ends the watch. It may be called during Take.
func (a *Arrivals) Close() { a.events.Close() }

// Take returns the files that have arrived since the last call and whose names end in suffix, each once and relative to
// the share. gap says that some may be missing, because the kernel's queue holds only 16,384 events.
func (a *Arrivals) Take(suffix string) (paths []string, gap bool) {
	type entry struct {
		dir  handle
		name string
	}
	arrived := map[entry]bool{}
	for range 256 { // The limit covers a full queue, and ends the loop if the writers are faster.
		data, err := a.read()
		if err != nil {
			gap = gap || !errors.Is(err, unix.EAGAIN)
			break
		}
		for len(data) > 0 {
			var e event
			e, data = parse(data)
			gap = gap || e.mask&unix.FAN_Q_OVERFLOW != 0
			if strings.HasSuffix(e.name, suffix) {
				arrived[entry{e.dir, e.name}] = true
			}
		}
	}
	share := &view{root: a.root}
	defer share.close()
	for file := range arrived {
		dir := share.locate(file.dir)
		gap = gap || dir.failed
		if dir.path != "" {
			paths = append(paths, filepath.Join(dir.path, file.name))
		}
	}
	return paths, gap
}

func (a *Arrivals) read() (data []byte, err error) {
	err = sockets.Control(a.events, func(fd int) error {
		n, err := unix.Read(fd, a.buffer)
		data = a.buffer[:max(n, 0)]
		return err
	})
	return data, err
}
