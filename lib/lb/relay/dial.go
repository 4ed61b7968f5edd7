package relay

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/sockets"
)

const probeLimit = 500 * time.Millisecond

// route has the two ends of a connection to a service.
type route struct{ from, to netip.AddrPort }

// chooseRoute returns a client's route to a service. For a client of the other IP version, it probes the service.
func (s *Spec) chooseRoute(client, service netip.AddrPort) route {
	is4 := client.Addr().Is4()
	standIn := netip.AddrPortFrom(StandIn(is4), service.Port())
	switch {
	case is4 == service.Addr().Is4():
		return route{from: client, to: service}
	case s.OneMachine():
		return route{from: netip.AddrPortFrom(service.Addr(), 0), to: service}
	case s.BothFamilies && !isAbsent(probeFrom(standIn.Addr(), standIn)):
		return route{from: client, to: standIn}
	}
	return route{from: netip.AddrPortFrom(Substitute(client.Addr()), client.Port()), to: service}
}

// open returns a socket that has begun to connect. It has the client's port too if that is free, because the kernel takes
// ever longer to find a port for an address with many connections, as a CDN has.
func (r route) open() (fd int, err error) {
	const firstUnprivileged = 1024
	if r.from.Port() >= firstUnprivileged {
		fd, err = r.openWith(shareAddress)
		if !errors.Is(err, unix.EADDRINUSE) && !errors.Is(err, unix.EADDRNOTAVAIL) {
			return fd, err
		}
	}
	r.from = netip.AddrPortFrom(r.from.Addr(), 0)
	return r.openWith(choosePortLate)
}

// openWith is open for exactly this route. prepare sets a further option of the socket.
func (r route) openWith(prepare func(fd int) error) (int, error) {
	fd, err := newSocket(r.to.Addr())
	if err != nil {
		return -1, err
	}
	err = errors.Join(prepare(fd), allowSource(fd, r.from.Addr()), prepareForService(fd))
	if err == nil {
		err = unix.Bind(fd, toKernel(r.from))
	}
	if err == nil {
		err = unix.Connect(fd, toKernel(r.to))
	}
	if err != nil && err != unix.EINPROGRESS {
		unix.Close(fd)
		return -1, err
	}
	return fd, nil
}

// probe finds out whether a service answers, and whether its replies to other addresses return to the relay. A rejection by
// a firewall has returned too, so the server's own address then decides whether the service is there.
func (s *Spec) probe(service netip.AddrPort) error {
	if s.ProbeFrom.IsValid() && !s.OneMachine() {
		if err := probeFrom(s.ProbeFrom, service); !isAbsent(err) {
			return err
		}
	}
	return probeFrom(service.Addr(), service)
}

// probeFrom connects to a service, which does not notice that; see sockets.KernelOnly.
func probeFrom(from netip.Addr, service netip.AddrPort) error {
	dialer := net.Dialer{Timeout: probeLimit, KeepAlive: -1}
	dialer.Control = func(_, _ string, raw syscall.RawConn) error {
		var failed error
		err := raw.Control(func(fd uintptr) { failed = errors.Join(sockets.KernelOnly(int(fd)), allowSource(int(fd), from)) })
		return errors.Join(err, failed)
	}
	conn, err := dialer.DialTCP(context.Background(), "tcp", netip.AddrPortFrom(from, 0), service)
	if err != nil {
		return err
	}
	return conn.Close()
}

// isAbsent reports whether the error of a connection means that nothing serves its address. A service that is only too
// busy to answer is not absent, and a lack of descriptors says nothing about it.
func isAbsent(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	switch errno {
	case unix.ECONNREFUSED, unix.EHOSTUNREACH, unix.ENETUNREACH, unix.EAFNOSUPPORT, unix.EADDRNOTAVAIL:
		return true
	}
	return false
}
