package supervisor

import (
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/sockets"
)

// storedName is the name under which systemd keeps the sockets; see FDSTORE in sd_notify(3).
const storedName = "FDNAME=sockets"

// listening returns the file descriptors of all sockets of the services. The caller holds the lock.
func (s *Supervisor) listening() (fds []int) {
	for _, svc := range s.services {
		if svc.socket != nil {
			fds = append(fds, int(svc.socket.Fd()))
		}
		if conn, is := svc.chunked.(syscall.Conn); is {
			_ = sockets.Control(conn, func(fd int) error { fds = append(fds, fd); return nil }) // It fails only if the socket is closed.
		}
	}
	return fds
}

// storeSockets has systemd keep all sockets for the next process, so that requests wait during a restart instead of
// being refused. If the unit is only stopped, systemd closes them. The caller holds the lock.
func (s *Supervisor) storeSockets() {
	const perMessage = 250 // SCM_MAX_FD is 253.
	for some := range slices.Chunk(s.listening(), perMessage) {
		s.notify("FDSTORE=1\nFDPOLL=0\n"+storedName, some...)
	}
}

// releaseSockets has systemd close its copies of the sockets. They would keep those of a removed site listening.
func (s *Supervisor) releaseSockets() { s.notify("FDSTOREREMOVE=1\n" + storedName) }

func (s *Supervisor) notify(text string, fds ...int) {
	if s.NotifySocket == "" {
		return
	}
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(socket)
		var rights []byte
		if fds != nil {
			rights = unix.UnixRights(fds...)
		}
		err = unix.Sendmsg(socket, []byte(text), rights, &unix.SockaddrUnix{Name: s.NotifySocket}, 0)
	}
	if err != nil {
		s.Log.Warn("cannot pass the sockets to systemd", "error", os.NewSyscallError("sendmsg", err))
	}
}
