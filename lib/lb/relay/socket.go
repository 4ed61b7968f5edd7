package relay

import (
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"
)

// This file has the options of the relay's sockets; see socket(7), ip(7) and tcp(7).

func newSocket(addr netip.Addr) (int, error) {
	family := unix.AF_INET6
	if addr.Is4() {
		family = unix.AF_INET
	}
	return unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_TCP)
}

// allowSource lets a socket be bound to a foreign address. Anybody may use any loopback address.
func allowSource(fd int, addr netip.Addr) error {
	switch {
	case addr.IsLoopback():
		return nil
	case addr.Is4():
		return unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_TRANSPARENT, 1)
	}
	return unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_TRANSPARENT, 1)
}

// shareAddress lets other sockets have the same port, such as a service that starts at one that a visitor happens to use.
func shareAddress(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) }

// choosePortLate has the kernel choose the port when it knows the destination, so that connections can share ports.
func choosePortLate(fd int) error {
	return unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
}

func sendAtOnce(fd int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1) }

// keepAlive has a socket notice within two minutes that its peer has lost power, and keeps a firewall from forgetting it.
func keepAlive(fd int) error {
	return errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 60),
	)
}

// A service that cannot write for a minute gives up on its visitor. So the relay keeps little for a slow one, and announces
// a segment size that keeps the service's own buffer small, which the kernel would otherwise size for the loopback's 64 kB.
const (
	unsentBytes  = 128 << 10
	receiveBytes = 64 << 10
	segmentBytes = 7000
)

// prepareForService sets the options of a connection to a service.
func prepareForService(fd int) error {
	return errors.Join(
		sendAtOnce(fd),
		keepAlive(fd),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, receiveBytes),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_MAXSEG, segmentBytes),
	)
}

// resetOnClose has close(2) send a reset.
func resetOnClose(fd int) error {
	return unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
}

// reportWhenSent has a socket count as writable only when it has sent everything.
func reportWhenSent(fd int) error {
	return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, 1)
}

// isSending reports whether a connection is still open and has data that it has not sent.
func isSending(fd int) bool {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	return err == nil && info.State != unix.BPF_TCP_CLOSE && info.Notsent_bytes > 0
}

// bindListener prepares a socket for listen. Its connections inherit the options, and are accepted together with their header.
func bindListener(fd int, at netip.AddrPort) error {
	err := errors.Join(
		shareAddress(fd),
		sendAtOnce(fd),
		keepAlive(fd),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 10),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, 6),
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_FREEBIND, 1), // The address may come up later.
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 1),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentBytes),
	)
	if err != nil {
		return err
	}
	return unix.Bind(fd, toKernel(at))
}

// listen starts listening, also after stopListening.
func listen(fd int) error {
	if err := shareAddress(fd); err != nil { // Earlier connections may still have the port.
		return err
	}
	return unix.Listen(fd, 1<<16-1) // The kernel lowers that to net.core.somaxconn.
}

// stopListening leaves a socket bound. With SO_REUSEADDR, another one could still listen at its address.
func stopListening(fd int) error {
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 0); err != nil {
		return err
	}
	return unix.Shutdown(fd, unix.SHUT_RD)
}

func toKernel(at netip.AddrPort) unix.Sockaddr {
	if at.Addr().Is4() {
		return &unix.SockaddrInet4{Addr: at.Addr().As4(), Port: int(at.Port())}
	}
	return &unix.SockaddrInet6{Addr: at.Addr().As16(), Port: int(at.Port())}
}

func fromKernel(addr unix.Sockaddr) netip.AddrPort {
	switch addr := addr.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(addr.Addr), uint16(addr.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(addr.Addr), uint16(addr.Port))
	}
	return netip.AddrPort{}
}
