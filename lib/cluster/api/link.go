package api

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/sockets"
)

// socketName is the name of the socket in iwx-queued's directory for iwx-api.
const socketName = "socket"

// maxHead limits the head of a message between iwx-api and iwx-queued, in bytes.
const maxHead = 32 << 10

// link is one end of the connection between iwx-api and iwx-queued. A message consists of the
// lengths of its head and its body, 4 bytes each, the head in JSON, and the body. Messages to
// iwx-api can carry open files.
type link struct {
	conn *net.UnixConn
	in   *bufio.Reader
	now  func() time.Time

	files   []*os.File // received and not yet taken, in order
	sending sync.Mutex
	until   time.Time // the deadline for writing
}

// newLink returns an end that ignores files from the peer.
func newLink(conn *net.UnixConn, now func() time.Time) *link {
	return &link{conn: conn, in: bufio.NewReader(conn), now: now}
}

// dial connects to iwx-queued, whose directory is dir.
func dial(ctx context.Context, dir string, now func() time.Time) (*link, error) {
	conn, err := sockets.DialUnix(ctx, dir, socketName)
	if err != nil {
		return nil, err
	}
	l := newLink(conn, now)
	l.in = bufio.NewReader(withFiles{l})
	return l, nil
}

// send sends a message, with copies of open files.
func (l *link) send(head any, body []byte, files ...syscall.Conn) (err error) {
	text, err := json.Marshal(head)
	if err != nil {
		return err
	}
	message := make([]byte, 8, 8+len(text)+len(body))
	binary.BigEndian.PutUint32(message, uint32(len(text)))
	binary.BigEndian.PutUint32(message[4:], uint32(len(body)))
	message = append(append(message, text...), body...)
	rights, release, err := rightsTo(files)
	if err != nil {
		return err
	}
	defer release()
	l.sending.Lock()
	defer l.sending.Unlock()
	defer func() {
		// If the peer has exited, the reader must still get to see the end of the connection.
		if err != nil && !errors.Is(err, unix.EPIPE) && !errors.Is(err, unix.ECONNRESET) {
			l.conn.Close() // part of the message may have been sent
		}
	}()
	// The peer has at least half of writeWait. Setting a deadline for each message would take
	// longer than sending most of them.
	if now := l.now(); l.until.Sub(now) < writeWait/2 {
		l.until = now.Add(writeWait)
		if err := l.conn.SetWriteDeadline(l.until); err != nil {
			return err
		}
	}
	if len(files) > 0 {
		n, _, err := l.conn.WriteMsgUnix(message, rights, nil)
		if err != nil {
			return err
		}
		message = message[n:]
	}
	_, err = l.conn.Write(message)
	return err
}

// rightsTo duplicates the descriptors of files, and returns the SCM_RIGHTS message, unix(7), that sends them.
// release closes the duplicates.
func rightsTo(files []syscall.Conn) (rights []byte, release func(), err error) {
	var copies []int
	release = func() {
		for _, fd := range copies {
			unix.Close(fd)
		}
	}
	for _, f := range files {
		err := sockets.Control(f, func(fd int) error {
			duplicate, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
			if err == nil {
				copies = append(copies, duplicate)
			}
			return err
		})
		if err != nil {
			release()
			return nil, nil, err
		}
	}
	if len(copies) > 0 {
		rights = unix.UnixRights(copies...)
	}
	return rights, release, nil
}

// readHead reads the head of a message, and returns the length of the body, which follows.
func (l *link) readHead(into any) (body int, err error) {
	var lengths [8]byte
	if _, err := io.ReadFull(l.in, lengths[:]); err != nil {
		return 0, err
	}
	head := binary.BigEndian.Uint32(lengths[:])
	if head > maxHead {
		return 0, fmt.Errorf("invalid message header size: %d bytes", head)
	}
	text := make([]byte, head)
	if _, err := io.ReadFull(l.in, text); err != nil {
		return 0, err
	}
	return int(binary.BigEndian.Uint32(lengths[4:])), json.Unmarshal(text, into)
}

// readBody reads the body of a message.
func (l *link) readBody(length int) ([]byte, error) {
	body := make([]byte, length)
	_, err := io.ReadFull(l.in, body)
	return body, err
}

// takeFiles removes and returns the first n files. The kernel delivers the files of a message before
// its last byte.
func (l *link) takeFiles(n int) ([]*os.File, error) {
	if n > len(l.files) {
		return nil, fmt.Errorf("a message arrived with only %d of its %d files", len(l.files), n)
	}
	files := l.files[:n:n]
	l.files = l.files[n:]
	return files, nil
}

// withFiles reads from a link, and keeps the files that it receives.
type withFiles struct{ *link }

// Read implements io.Reader.
func (l withFiles) Read(p []byte) (int, error) {
	var control [1024]byte
	n, length, _, _, err := l.conn.ReadMsgUnix(p, control[:])
	// A Unix socket is reset if its peer exits with unread data, which is an end like any other.
	if errors.Is(err, io.EOF) || errors.Is(err, unix.ECONNRESET) {
		err = io.EOF // callers compare it
	}
	if length <= 0 {
		return max(n, 0), err // n is -1 with an error
	}
	messages, failed := unix.ParseSocketControlMessage(control[:length])
	for i := range messages {
		fds, err := unix.ParseUnixRights(&messages[i])
		if err != nil {
			failed = err
		}
		for _, fd := range fds {
			l.files = append(l.files, os.NewFile(uintptr(fd), "from iwx-queued"))
		}
	}
	return n, cmp.Or(err, failed)
}
