package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// wakeName is the name of the datagram socket in the run directory.
const wakeName = "wake"

// Waker is the daemon's end of the wake socket.
type Waker struct {
	// C receives after a poke. Several pokes before the next receive are one.
	C <-chan struct{}

	conn *net.UnixConn
	path string
	end  sync.WaitGroup
}

// Listen opens the wake socket in dir (mode 0600; dir must exist and should be 0700). It
// replaces the socket of a daemon that has ended. If another daemon listens there, it fails
// with exit code 4.
func Listen(dir string) (*Waker, error) {
	address, release, err := sockets.Name(dir, wakeName)
	if err != nil {
		return nil, fmt.Errorf("wake socket: %w", err)
	}
	defer release()
	path := filepath.Join(dir, wakeName)
	if Alive(dir) {
		return nil, fault.New(fault.Busy, "wake socket %s: another daemon is listening on it", path)
	}
	if err := atomicfile.Remove(path); err != nil {
		return nil, fmt.Errorf("wake socket: %w", err)
	}
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: address, Net: "unixgram"})
	if err != nil {
		return nil, fmt.Errorf("wake socket %s: %w", path, err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		conn.Close()
		return nil, fmt.Errorf("wake socket: %w", err)
	}
	c := wait.NewSignal()
	w := &Waker{C: c, conn: conn, path: path}
	w.end.Go(func() {
		var ignored [16]byte
		for {
			n, _, err := conn.ReadFromUnix(ignored[:])
			if err != nil {
				return // the socket is closed; after any other error, the daemon still polls
			}
			if n > 0 { // else it is the test of Hangs
				c.Set()
			}
		}
	})
	return w, nil
}

// Close removes the socket.
func (w *Waker) Close() error {
	err := errors.Join(os.Remove(w.path), w.conn.Close())
	w.end.Wait()
	return err
}

// Poke wakes the daemon that listens in dir, after a commit. It never blocks, and needs no
// error: a daemon that misses the poke polls the state once a second.
func Poke(dir string) {
	// If the socket is full, its reader wakes anyway.
	_ = connect(dir, func(fd int) error { return unix.Sendto(fd, []byte{1}, unix.MSG_NOSIGNAL, nil) })
}

// Alive reports whether a daemon listens in dir. It does not wake the daemon and, unlike
// Lock, never keeps one from starting.
func Alive(dir string) bool {
	return connect(dir, func(int) error { return nil }) == nil
}

// hungAfter is the time in which a daemon reads from its socket, also on a busy server.
const hungAfter = 3 * time.Second

// Hangs reports whether the daemon that listens in dir does not read from its socket, as while its process
// is stopped. That takes 3 s. It does not wake the daemon.
func Hangs(dir string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), hungAfter)
	defer cancel()
	// Send an empty datagram, then wait until the send queue is empty: the daemon has read it then.
	sent := false
	return errors.Is(connect(dir, func(fd int) error {
		return wait.Soon(ctx, 20*time.Millisecond, func() (read bool, err error) {
			if !sent { // the socket may be full
				_, err := unix.Write(fd, nil)
				sent = err == nil
				return err != nil && !errors.Is(err, unix.EAGAIN), nil
			}
			unread, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
			return err != nil || unread == 0, nil
		})
	}), context.DeadlineExceeded)
}

// Since returns the time at which the daemon began to listen in dir, to the
// millisecond, or zero if none does.
func Since(dir string) time.Time {
	info, err := os.Lstat(filepath.Join(dir, wakeName))
	if err != nil || !Alive(dir) {
		return time.Time{}
	}
	return info.ModTime().Truncate(time.Millisecond)
}

// connect calls use with a socket that is connected to the daemon in dir. It fails if none listens there.
func connect(dir string, use func(fd int) error) error {
	address, release, err := sockets.Name(dir, wakeName)
	if err != nil {
		return err
	}
	defer release()
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if err := unix.Connect(fd, &unix.SockaddrUnix{Name: address}); err != nil {
		return err
	}
	return use(fd)
}
