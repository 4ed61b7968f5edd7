// Package sockets has what package net lacks: a list of the listening sockets (proc(5)),
// addresses that are not on an interface yet (ip(7)), long names of Unix sockets (unix(7)),
// reserved source ports, and limits for the connections of each peer.
package sockets

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"iwx/lib/sys/atomicfile"

	"golang.org/x/sys/unix"
)

// maxName is the longest name of a Unix socket, unix(7).
const maxName = 107

// Name returns the name of the Unix socket base in dir, to bind or connect to. If the path is
// too long, the name leads through an open descriptor of dir, proc(5). It is valid until
// release is called.
func Name(dir, base string) (name string, release func(), err error) {
	path := filepath.Join(dir, base)
	if len(path) <= maxName {
		return path, func() {}, nil
	}
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	return fmt.Sprintf("/proc/self/fd/%d/%s", fd, base), func() { unix.Close(fd) }, nil
}

// DialUnix connects to the Unix socket base in dir, however long that path is.
func DialUnix(ctx context.Context, dir, base string) (*net.UnixConn, error) {
	name, release, err := Name(dir, base)
	if err != nil {
		return nil, err
	}
	defer release()
	return new(net.Dialer).DialUnix(ctx, "unix", nil, &net.UnixAddr{Name: name, Net: "unix"})
}

// ListenUnix creates the Unix socket base in dir, however long that path is. It replaces a socket that an earlier process
// has left. Closing the listener does not remove the socket.
func ListenUnix(dir, base string) (*net.UnixListener, error) {
	name, release, err := Name(dir, base)
	if err != nil {
		return nil, err
	}
	defer release()
	if err := atomicfile.Remove(filepath.Join(dir, base)); err != nil {
		return nil, err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: name, Net: "unix"})
	if err == nil {
		l.SetUnlinkOnClose(false) // By then, its short name may belong to another socket.
	}
	return l, err
}

// FreeBind returns the Control of a net.ListenConfig with which the address need not be
// on an interface yet: IP_FREEBIND, ip(7), and IPV6_FREEBIND. It sets the given options
// of level SOL_SOCKET, socket(7), too.
func FreeBind(options ...int) func(network, address string, c syscall.RawConn) error {
	return func(network, _ string, c syscall.RawConn) (err error) {
		set := func(fd uintptr) {
			level, option := unix.SOL_IP, unix.IP_FREEBIND
			if strings.HasSuffix(network, "6") {
				level, option = unix.SOL_IPV6, unix.IPV6_FREEBIND
			}
			err = unix.SetsockoptInt(int(fd), level, option, 1)
			for _, option := range options {
				if err == nil {
					err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, option, 1)
				}
			}
		}
		if closed := c.Control(set); closed != nil {
			return closed
		}
		return err
	}
}

// TryDial connects to an address and hangs up at once. A TCP service does not see the connection, so it logs nothing;
// see KernelOnly. With a limit of 0, only ctx ends the wait.
func TryDial(ctx context.Context, network, address string, limit time.Duration) error {
	dialer := net.Dialer{Timeout: limit}
	if strings.HasPrefix(network, "tcp") {
		dialer.Control = func(_, _ string, raw syscall.RawConn) error {
			var refused error
			err := raw.Control(func(fd uintptr) { refused = KernelOnly(int(fd)) })
			return errors.Join(err, refused)
		}
	}
	conn, err := dialer.DialContext(ctx, network, address)
	if err == nil {
		conn.Close()
	}
	return err
}

// KernelOnly prepares a TCP socket for a connection that only the server's kernel sees, provided that it is closed
// right after connect(2). Without TCP_QUICKACK, the last packet of the handshake waits 200 ms for data to go with
// it (tcp(7)). With SO_LINGER at 0, the close sends a reset instead.
func KernelOnly(fd int) error {
	return errors.Join(
		syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_QUICKACK, 0),
		syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1}),
	)
}

// TryBind listens at a TCP address for a moment, with [FreeBind]. The error wraps
// EADDRINUSE if another socket has the port.
func TryBind(ctx context.Context, addr netip.AddrPort, options ...int) error {
	config := net.ListenConfig{Control: FreeBind(options...)}
	l, err := config.Listen(ctx, "tcp", addr.String())
	if err != nil {
		return err
	}
	return l.Close()
}

// Listener is a socket that listens, or a UDP socket that is bound and not connected.
type Listener struct {
	At   netip.AddrPort // an IPv4 address is not mapped to IPv6
	Link string         // "socket:[inode]", the target of its links in /proc/PID/fd
}

// Listeners returns the listeners of a transport, "tcp" or "udp", for IPv4 and IPv6. It reads
// the tables in dir, such as /proc/self/net. It skips a table that it cannot read: a kernel
// without IPv6 has none.
func Listeners(dir, transport string) (list []Listener) {
	state := "0A" // TCP_LISTEN of the kernel's net/tcp_states.h
	if transport == "udp" {
		state = "07" // TCP_CLOSE
	}
	for field := range rows(dir, state, transport, transport+"6") {
		if addr, err := parseAddress(field[1]); err == nil {
			list = append(list, Listener{addr, "socket:[" + field[9] + "]"})
		}
	}
	return list
}

// Program is a process with a socket.
type Program struct {
	PID  int
	Name string // comm, at most 15 bytes
}

// Owners returns the processes that listen at addr, or at its port on all addresses. transport is "tcp" or
// "udp". It reads proc(5) below the directory root. Without privileges, it finds only processes of the
// same user.
func Owners(root, transport string, addr netip.AddrPort) (list []Program) {
	var links []string
	for _, l := range Listeners(filepath.Join(root, "proc/self/net"), transport) {
		if l.At.Port() == addr.Port() && (l.At.Addr() == addr.Addr() || l.At.Addr().IsUnspecified()) {
			links = append(links, l.Link)
		}
	}
	if links == nil {
		return nil
	}
	fds, _ := filepath.Glob(filepath.Join(root, "proc/[0-9]*/fd/*")) // the pattern is valid
	for _, fd := range fds {
		target, err := os.Readlink(fd)
		if err != nil || !slices.Contains(links, target) {
			continue
		}
		dir := filepath.Dir(filepath.Dir(fd))
		pid, err := strconv.Atoi(filepath.Base(dir))
		comm, err2 := os.ReadFile(filepath.Join(dir, "comm"))
		if err == nil && err2 == nil {
			list = append(list, Program{pid, strings.TrimSpace(string(comm))})
		}
	}
	return list
}

// parseAddress reads "0100007F:09B0". The kernel prints the address as
// 32-bit words in the machine's byte order, the port as a number; all machines
// that iwx is built for are little-endian.
func parseAddress(text string) (netip.AddrPort, error) {
	addr, port, _ := strings.Cut(text, ":")
	n, err := strconv.ParseUint(port, 16, 16)
	if err != nil {
		return netip.AddrPort{}, err
	}
	raw, err := hex.DecodeString(addr)
	if err != nil || len(raw) != 4 && len(raw) != 16 {
		return netip.AddrPort{}, fmt.Errorf("socket address %q", text)
	}
	for word := range slices.Chunk(raw, 4) {
		slices.Reverse(word)
	}
	a, _ := netip.AddrFromSlice(raw)
	return netip.AddrPortFrom(a.Unmap(), uint16(n)), nil
}

// ServeHTTP calls serve, a method Serve of the server, until ctx is done. It then closes all
// connections, and returns when all handlers and calls of ConnState have ended: the caller
// can close what they use. It returns the error of serve, or nil if ctx has ended it.
func ServeHTTP(ctx context.Context, server *http.Server, serve func() error) error {
	var open sync.WaitGroup
	follow := server.ConnState
	server.ConnState = func(conn net.Conn, state http.ConnState) {
		// A new connection is counted before serve returns: serve calls this itself for StateNew, and the
		// goroutine of the connection for all other states.
		if state == http.StateNew {
			open.Add(1)
		}
		if follow != nil {
			follow(conn, state)
		}
		if state == http.StateClosed || state == http.StateHijacked { // the latter is its handler's from then on
			open.Done()
		}
	}
	ctx, stop := context.WithCancel(ctx)
	closed := make(chan struct{})
	context.AfterFunc(ctx, func() { server.Close(); close(closed) })
	err := serve()
	stop()
	<-closed
	open.Wait()
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// Ports that a Dialer connects from. No service is assigned to them (RFC 6335 §6), and the NFS
// client has others.
const (
	firstReserved = 288
	lastReserved  = 307
)

// unprivileged is the first port that any program can use, see ip_unprivileged_port_start in
// ip(7).
const unprivileged = 1024

// IsReserved reports whether the peer connects from a port that only root can use there.
func IsReserved(conn net.Conn) bool {
	tcp, ok := conn.RemoteAddr().(*net.TCPAddr)
	return ok && tcp.Port < unprivileged
}

// reservedWait limits the connection from a reserved port: a firewall may drop it.
const reservedWait = time.Second

// Dialer connects from a reserved port, which proves to the peer that root connects. It uses
// an ordinary port if this process is not privileged, if all reserved ports are in use, and if
// the peer does not answer the reserved one.
type Dialer struct{ net.Dialer }

// DialContext makes a TCP connection from a reserved port. It tries each of them, beginning at a random
// one, while they are in use. After any other failure, or if all are in use, it connects from an ordinary
// port.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	const ports = lastReserved - firstReserved + 1
	for i, start := 0, rand.IntN(ports); i < ports; i++ {
		from := &net.TCPAddr{Port: firstReserved + (start+i)%ports}
		if local, ok := d.LocalAddr.(*net.TCPAddr); ok {
			from.IP, from.Zone = local.IP, local.Zone
		}
		reserved := d.Dialer
		reserved.LocalAddr, reserved.Timeout = from, reservedWait
		// Without SO_REUSEADDR, a port could have a connection to one peer only.
		reserved.Control = func(_, _ string, c syscall.RawConn) (err error) {
			closed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
			return errors.Join(closed, err)
		}
		conn, err := reserved.DialContext(ctx, network, address)
		if err == nil {
			// Close resets the connection: in TIME_WAIT, tcp(7), it would keep the port for a minute.
			_ = conn.(*net.TCPConn).SetLinger(0) // the connection works without it
			return conn, nil
		}
		if !errors.Is(err, unix.EADDRINUSE) && !errors.Is(err, unix.EADDRNOTAVAIL) {
			break
		}
	}
	return d.Dialer.DialContext(ctx, network, address)
}

// Control calls do with the descriptor of conn.
func Control(conn syscall.Conn, do func(fd int) error) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) { failed = do(int(fd)) })
	return cmp.Or(err, failed)
}
