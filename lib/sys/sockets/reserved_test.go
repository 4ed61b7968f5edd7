package sockets

import (
	"context"
	"net"
	"net/netip"
	"os"
	"testing"

	"iwx/lib/sys/testenv"

	"golang.org/x/sys/unix"
)

// TestDialer: root connects from a reserved port, again and again, and from an ordinary one
// once all are taken. Others always connect from an ordinary port.
func TestDialer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	local := netip.MustParseAddr("127.0.0.81")
	d := &Dialer{Dialer: net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(local, 0))}}
	const ports = lastReserved - firstReserved + 1
	for _, held := range []bool{false, true} {
		for i := range 2 * ports {
			conn, err := d.DialContext(t.Context(), "tcp", l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			there, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer there.Close()
			if want := os.Getuid() == 0 && (!held || i < ports); IsReserved(there) != want || Peer(there) != local {
				t.Errorf("connection %d, others held %v: from %s", i, held, there.RemoteAddr())
			}
			if held {
				defer conn.Close()
			} else {
				conn.Close()
			}
		}
	}
}

// TestDialerBehindFirewall: where what comes from reserved ports is dropped, the first attempt
// already connects, from an ordinary port. A tool makes only one.
func TestDialerBehindFirewall(t *testing.T) {
	testenv.NeedRoot(t)
	var config net.ListenConfig
	config.SetMultipathTCP(false) // it takes no filter
	l, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_ABS, K: 0}, // the source port
		{Code: unix.BPF_JMP | unix.BPF_JGE | unix.BPF_K, K: unprivileged, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 16},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
	}
	if closed := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})
	}); closed != nil || err != nil {
		t.Fatal(closed, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Wait())
	defer cancel()
	conn, err := (&Dialer{}).DialContext(ctx, "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if port := conn.LocalAddr().(*net.TCPAddr).Port; port < unprivileged {
		t.Errorf("connected from port %d", port)
	}
}
