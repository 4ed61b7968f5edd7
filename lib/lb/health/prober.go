package health

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/sockets"
)

// Prober probes services over the network.
type Prober struct {
	Now func() time.Time
}

// Probe probes a target once, at the level of its check. It is safe for concurrent use. It
// ends after Connect, and Timeout for each answer (see Screened), at the latest, or soon after ctx is done.
// It reads no more than 32 KiB from the service, not counting the TLS handshake.
//
// At level Connect, the service never sees the connection: after the answer of the server's
// kernel, the probe sends a reset in place of the last packet of the handshake. So it fills no
// log and wakes no process. It still notices a service that does not accept connections: when
// too many wait, the server's kernel does not answer.
func (p *Prober) Probe(ctx context.Context, t Target) Result {
	t.Check = t.Check.WithDefaults()
	began := p.Now()
	warning, err := p.probe(ctx, t)
	ended := p.Now()
	result := Result{Outcome: OK, At: ended, Took: ended.Sub(began)}
	switch failed, ok := errors.AsType[*probeError](err); {
	case ok:
		result.Outcome, result.Reason = failed.word, failed.reason
	case err != nil:
		result.Outcome, result.Reason = Failed, err.Error()
	case warning != "":
		result.Outcome, result.Reason = Warning, warning
	}
	return result
}

// probeError is the error of a probe, with the word for its result.
type probeError struct {
	word   Outcome
	reason string
}

func (f *probeError) Error() string { return f.reason }

// probe connects to the target and, above level Connect, speaks its protocol. The warning is set if the service
// works but needs attention, as when its certificate expires soon.
func (p *Prober) probe(ctx context.Context, t Target) (warning string, err error) {
	conn, err := connect(ctx, t, p.Now().Add(t.Check.Connect))
	if err != nil {
		return "", notConnected(err, t.Check.Connect)
	}
	defer conn.Close()
	if t.isHandshakeOnly() {
		return "", nil
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	d := newDialog(conn, t, p.Now)
	if t.OnlyAsks {
		return "", d.sendHeader()
	}
	if err := d.open(); err != nil {
		return "", err
	}
	err = d.converse()
	return d.warning, err
}

// isHandshakeOnly reports whether only the server's kernel answers the probe.
func (t Target) isHandshakeOnly() bool { return t.Check.Level == Connect && !t.OnlyAsks }

// rawSocket is a connection that was made without package net. With hundreds of connections a
// second, that saves a third of the work. And net reports a timeout for an answer that came
// while this server was too busy to notice.
type rawSocket struct{ *os.File }

func (s rawSocket) LocalAddr() net.Addr  { return s.address(unix.Getsockname) }
func (s rawSocket) RemoteAddr() net.Addr { return s.address(unix.Getpeername) }

// address returns the address of one end, an empty one if the connection has ended.
func (s rawSocket) address(get func(fd int) (unix.Sockaddr, error)) net.Addr {
	var end unix.Sockaddr
	if raw, err := s.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { end, _ = get(int(fd)) })
	}
	switch a := end.(type) {
	case *unix.SockaddrInet4:
		return &net.TCPAddr{IP: a.Addr[:], Port: a.Port}
	case *unix.SockaddrInet6:
		return &net.TCPAddr{IP: a.Addr[:], Port: a.Port}
	}
	return &net.TCPAddr{}
}

// connect opens a TCP connection to the target with a raw non-blocking socket, and gives up at the time until.
func connect(ctx context.Context, t Target, until time.Time) (net.Conn, error) {
	family, port := unix.AF_INET6, int(t.Addr.Port())
	var to unix.Sockaddr = &unix.SockaddrInet6{Port: port, Addr: t.Addr.Addr().As16()}
	if ip := t.Addr.Addr().Unmap(); ip.Is4() {
		family, to = unix.AF_INET, &unix.SockaddrInet4{Port: port, Addr: ip.As4()}
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_TCP)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), t.Name)
	if t.isHandshakeOnly() {
		err = sockets.KernelOnly(fd)
	} else {
		err = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1)
	}
	if err == nil {
		err = await(ctx, file, until, func() error { return unix.Connect(fd, to) })
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	return rawSocket{file}, nil
}

// await completes a non-blocking connect(2) on the socket file. It calls connect again whenever the socket is
// writable, which returns the result so far. It calls it once more after the deadline until, in case this
// process was too busy to notice the answer. On success it clears the deadline.
func await(ctx context.Context, file *os.File, until time.Time, connect func() error) error {
	inProgress := func(err error) bool { return err == unix.EINPROGRESS || err == unix.EALREADY }
	result := connect()
	if !inProgress(result) {
		return result
	}
	raw, err := file.SyscallConn()
	if err != nil {
		return err
	}
	if err := file.SetWriteDeadline(until); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { file.SetWriteDeadline(time.Unix(1, 0)) })()
	err = raw.Write(func(uintptr) bool { result = connect(); return !inProgress(result) })
	if errors.Is(err, os.ErrDeadlineExceeded) {
		result = connect()
	}
	switch {
	case result == nil, result == unix.EISCONN:
		return file.SetWriteDeadline(time.Time{})
	case inProgress(result):
		return err
	}
	return result
}

// noConnection begins the reason of a probe that no server has answered.
const noConnection = "no connection within "

// Silent reports whether the server itself did not answer, as without power or network.
func (r Result) Silent() bool {
	return r.Outcome == Unreachable || r.Outcome == TimedOut && strings.HasPrefix(r.Reason, noConnection)
}

// notConnected converts an error of connect to the outcome of a probe; within is the time limit, for the
// message. A local cause, such as a lack of descriptors, gives Unprobed: it says nothing about the service.
func notConnected(err error, within time.Duration) *probeError {
	var errno syscall.Errno
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded), errors.Is(err, syscall.ETIMEDOUT):
		return &probeError{TimedOut, noConnection + durationText(within)}
	case !errors.As(err, &errno):
		return &probeError{Unprobed, err.Error()}
	}
	switch errno {
	case syscall.ECONNREFUSED:
		return &probeError{Refused, "connection refused"}
	case syscall.EHOSTUNREACH, syscall.EHOSTDOWN, syscall.ENETUNREACH, syscall.ENETDOWN:
		return &probeError{Unreachable, errno.Error()}
	case syscall.ECONNRESET:
		return &probeError{Failed, "the connection was reset immediately"}
	}
	return &probeError{Unprobed, errno.Error()}
}
