package mailcopy

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/mail/maildir"
	"iwx/lib/sys/fault"
)

// sender is the manager's side of one connection.
type sender struct {
	root    string
	out     *bufio.Writer
	inotify int
	dirs    map[int32]string // by watch descriptor, relative to root
	since   time.Time
	renamed uint32 // the cookie of the last message that left a watched directory
}

// Send answers Spool.Receive on conn with the messages below root, until ctx or the connection ends.
func Send(ctx context.Context, root string, conn io.ReadWriter, now func() time.Time) error {
	var since int64
	if _, err := fmt.Fscanln(bufio.NewReader(io.LimitReader(conn, 32)), &since); err != nil {
		return err
	}
	s := &sender{root: root, out: bufio.NewWriter(conn), dirs: map[int32]string{}, since: time.Unix(since, 0)}
	err := s.run(ctx, now)
	if ctx.Err() == nil {
		_ = errors.Join(s.write(frame{Error: "on the manager: " + fault.Message(err)}), s.out.Flush())
	}
	return err
}

func (s *sender) run(ctx context.Context, now func() time.Time) (err error) {
	if s.inotify, err = unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK); err != nil {
		return os.NewSyscallError("inotify_init", err)
	}
	events := os.NewFile(uintptr(s.inotify), "inotify")
	defer events.Close()
	defer context.AfterFunc(ctx, func() { events.Close() })()
	if err := s.watch("."); err != nil {
		return err
	}
	buffer := make([]byte, 64<<10)
	for {
		if waiting, _ := unix.IoctlGetInt(s.inotify, unix.TIOCINQ); waiting == 0 {
			if err := errors.Join(s.write(frame{}), s.out.Flush()); err != nil {
				return err
			}
		}
		_ = events.SetReadDeadline(now().Add(heartbeat))
		n, err := events.Read(buffer)
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		for rest := buffer[:n]; len(rest) > 0; { // struct inotify_event: wd, mask, cookie, len, name
			field := func(i int) uint32 { return binary.NativeEndian.Uint32(rest[4*i:]) }
			end := unix.SizeofInotifyEvent + int(field(3))
			if err := s.handle(int32(field(0)), field(1), field(2), string(bytes.TrimRight(rest[unix.SizeofInotifyEvent:end], "\x00"))); err != nil {
				return err
			}
			rest = rest[end:]
		}
	}
}

// holdsMessages reports whether dir, relative to the root, is the new or cur of a folder.
func holdsMessages(dir string) bool { return maildir.Path(dir + "/file").Valid() }

// leadsToMessages reports whether dir is above such a directory.
func leadsToMessages(dir string) bool {
	parts := strings.Split(dir, "/")
	return dir == "." || len(parts) <= 2 && dir[0] != '.' || holdsMessages(dir+"/new")
}

// watch watches dir and the directories below it, and sends their recent messages.
func (s *sender) watch(dir string) error {
	mask := uint32(unix.IN_CREATE | unix.IN_MOVED_TO | unix.IN_ONLYDIR | unix.IN_DONT_FOLLOW)
	switch {
	case holdsMessages(dir):
		mask |= unix.IN_MOVED_FROM | unix.IN_DELETE
	case !leadsToMessages(dir):
		return nil
	}
	path := filepath.Join(s.root, dir)
	wd, err := unix.InotifyAddWatch(s.inotify, path, mask)
	if errors.Is(err, unix.ENOSPC) && raiseWatchLimit() {
		wd, err = unix.InotifyAddWatch(s.inotify, path, mask)
	}
	switch {
	case dir != "." && (errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR)):
		return nil
	case errors.Is(err, unix.ENOSPC):
		return errors.New("there are too many mail folders to watch; raise the sysctl fs.inotify.max_user_watches")
	case err != nil:
		return &fs.PathError{Op: "watch", Path: path, Err: err}
	}
	s.dirs[int32(wd)] = dir
	if holdsMessages(dir) {
		return maildir.Since(s.root, filepath.Dir(path), s.since, func(p maildir.Path) error {
			if filepath.Dir(string(p)) != dir {
				return nil
			}
			return s.send(p)
		})
	}
	entries, _ := os.ReadDir(path) // it may be gone
	for _, e := range entries {
		if e.IsDir() {
			if err := s.watch(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

// raiseWatchLimit doubles the number of inotify watches that a user may have, and reports whether it could.
func raiseWatchLimit() bool {
	const file = "/proc/sys/fs/inotify/max_user_watches"
	text, _ := os.ReadFile(file)
	limit, err := strconv.Atoi(strings.TrimSpace(string(text)))
	return err == nil && os.WriteFile(file, []byte(strconv.Itoa(2*limit)), 0o644) == nil
}

// handle acts on one inotify event.
func (s *sender) handle(wd int32, mask, cookie uint32, name string) error {
	path := filepath.Join(s.dirs[wd], name)
	switch {
	case mask&unix.IN_Q_OVERFLOW != 0:
		return errors.New("mail arrived faster than it could be copied") // the next connection catches up
	case mask&unix.IN_IGNORED != 0:
		delete(s.dirs, wd)
	case mask&unix.IN_ISDIR != 0:
		return s.watch(path)
	case !maildir.Path(path).Valid():
	case mask&unix.IN_DELETE != 0:
		return s.write(frame{Path: []byte(path), Deleted: true})
	case mask&unix.IN_MOVED_FROM != 0:
		s.renamed = cookie
	case cookie == 0 || cookie != s.renamed: // else only its flags have changed
		return s.send(maildir.Path(path))
	}
	return nil
}

// send sends a message, unless it has been deleted.
func (s *sender) send(p maildir.Path) error {
	file, err := os.Open(filepath.Join(s.root, string(p)))
	for tries := 0; errors.Is(err, fs.ErrNotExist) && tries < 3; tries++ { // a client has seen or flagged it
		cur := filepath.Join(filepath.Dir(filepath.Dir(string(p))), "cur")
		entries, _ := os.ReadDir(filepath.Join(s.root, cur))
		found := false
		for _, e := range entries {
			if other := maildir.Path(cur + "/" + e.Name()); other.ID() == p.ID() {
				p, found = other, true
			}
		}
		if !found {
			return nil
		}
		file, err = os.Open(filepath.Join(s.root, string(p)))
	}
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if err := s.write(frame{Path: []byte(p), Size: info.Size(), Received: info.ModTime().Unix()}); err != nil {
		return err
	}
	_, err = io.CopyN(s.out, file, info.Size())
	return err
}

func (s *sender) write(f frame) error { return json.NewEncoder(s.out).Encode(f) }
