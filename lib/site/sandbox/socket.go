package sandbox

import (
	"cmp"
	"io"
	"net"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// socket is a connection whose system calls, which never block, bypass Go's scheduler. In a process that mostly waits, an
// ordinary call wakes the runtime's monitor thread, and that costs more than the call itself.
type socket struct {
	net.Conn
	raw  syscall.RawConn
	peer unix.RawSockaddrAny
}

func newSocket(conn net.Conn) *socket {
	s, size := &socket{Conn: conn}, uint32(unix.SizeofSockaddrAny)
	s.raw, _ = conn.(syscall.Conn).SyscallConn() // It only fails for a nil connection.
	_ = s.raw.Control(func(fd uintptr) {
		_, _, _ = unix.RawSyscall(unix.SYS_GETPEERNAME, fd, uintptr(unsafe.Pointer(&s.peer)), uintptr(unsafe.Pointer(&size)))
	})
	return s
}

// transfer receives or sends once. whenReady is the matching method of syscall.RawConn.
func transfer(whenReady func(func(uintptr) bool) error, call uintptr, p []byte) (int, error) {
	var n uintptr
	var errno syscall.Errno
	err := whenReady(func(fd uintptr) bool {
		n, _, errno = unix.RawSyscall6(call, fd, uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)), unix.MSG_NOSIGNAL, 0, 0)
		return errno != unix.EAGAIN
	})
	if err != nil || errno != 0 {
		return 0, cmp.Or(err, error(errno))
	} else if n == 0 {
		return 0, io.EOF
	}
	return int(n), nil
}

func (s *socket) Read(p []byte) (int, error) { return transfer(s.raw.Read, unix.SYS_RECVFROM, p) }

func (s *socket) Write(p []byte) (sent int, err error) {
	for n := 0; sent < len(p) && err == nil; sent += n {
		n, err = transfer(s.raw.Write, unix.SYS_SENDTO, p[sent:])
	}
	return sent, err
}

func (s *socket) CloseWrite() error {
	return s.raw.Control(func(fd uintptr) { _, _, _ = unix.RawSyscall(unix.SYS_SHUTDOWN, fd, unix.SHUT_WR, 0) })
}

// reconnect replaces a TCP connection with a new one to the same peer; see AF_UNSPEC in connect(2). If that fails, so
// does the next read or write.
func (s *socket) reconnect() {
	_ = s.raw.Control(func(fd uintptr) {
		for _, address := range []*unix.RawSockaddrAny{{}, &s.peer} {
			_, _, _ = unix.RawSyscall(unix.SYS_CONNECT, fd, uintptr(unsafe.Pointer(address)), unix.SizeofSockaddrAny)
		}
	})
}
