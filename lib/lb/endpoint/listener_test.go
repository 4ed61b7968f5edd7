package endpoint

import (
	"net"
	"net/netip"
	"testing"

	"iwx/lib/sys/sockets"
	"iwx/lib/sys/testenv"
)

// TestListener: addresses without permission get no connection. For the others, a new connection
// replaces the oldest one from the same address.
func TestListener(t *testing.T) {
	plain, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	stranger := netip.MustParseAddr("127.0.0.99")
	l := &sockets.Limited{Listener: plain, PerAddress: maxAddress, Total: maxConns, Allows: func(from netip.Addr) bool { return from != stranger }}
	dial := func(from netip.Addr) net.Conn {
		t.Helper()
		conn, err := (&net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}).Dial("tcp", plain.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	accept := func() *sockets.Conn {
		t.Helper()
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn.(*sockets.Conn)
	}
	isOpen := func(conn *sockets.Conn) bool {
		select {
		case <-conn.Closed:
			return false
		default:
			return true
		}
	}
	dial(netip.MustParseAddr("127.0.0.2"))
	balancer := accept()
	refused := dial(stranger)
	var list []*sockets.Conn
	for range maxAddress + 1 {
		dial(netip.MustParseAddr("127.0.0.3"))
		list = append(list, accept())
	}
	if isOpen(list[0]) || !isOpen(list[1]) || !isOpen(balancer) {
		t.Errorf("open: the oldest %v, the second %v, that of another address %v", isOpen(list[0]), isOpen(list[1]), isOpen(balancer))
	}
	if got := sockets.Peer(list[0].Conn); got != netip.MustParseAddr("127.0.0.3") {
		t.Errorf("the first after the stranger is from %s", got)
	}
	testenv.Until(t, "the stranger's connection is closed", func() bool {
		_, err := refused.Read(make([]byte, 1))
		return err != nil
	})
}
