package vip_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/lb/vip"
	"iwx/lib/sys/testenv"
)

func run(ctx context.Context, name string, args ...string) ([]byte, error) {
	return exec.CommandContext(ctx, name, args...).CombinedOutput()
}

// listen answers at two ports of an address: it sends back what it gets.
func (s *server) listen(at string) {
	s.t.Helper()
	for _, port := range []string{"80", "22"} {
		s.do(func() {
			l, err := net.Listen("tcp", net.JoinHostPort(at, port))
			must(s.t, err)
			s.t.Cleanup(func() { l.Close() })
			go func() {
				for {
					conn, err := l.Accept()
					if err != nil {
						return
					}
					go func() { io.Copy(conn, conn); conn.Close() }()
				}
			}()
		})
	}
}

func (s *server) connect(at, port string, limit time.Duration) (conn net.Conn, err error) {
	s.t.Helper()
	s.do(func() { conn, err = net.DialTimeout("tcp", net.JoinHostPort(at, port), limit) })
	if err == nil {
		s.t.Cleanup(func() { conn.Close() })
	}
	return conn, err
}

// ask sends a byte, and waits for the answer.
func ask(conn net.Conn, limit time.Duration) error {
	_ = conn.SetDeadline(time.Now().Add(limit))
	_, err := conn.Write([]byte("?"))
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	return err
}

// short is a time in which nothing arrives that is dropped.
const short = 100 * time.Millisecond

func late(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)
}

// TestHold: new connections to a held address wait, those that are open and those to other ports go on, and the
// kernel ends the hold.
func TestHold(t *testing.T) {
	testenv.Need(t, "nft")
	manager, node := link(t)
	for _, at := range []string{"192.0.2.1", "2001:db8::1"} {
		manager.listen(at)
		hold := func(limit time.Duration) {
			manager.do(func() { must(t, vip.Hold(t.Context(), run, []netip.Addr{netip.MustParseAddr(at)}, limit, 22)) })
		}
		open, err := node.connect(at, "80", testenv.Wait())
		must(t, err)
		hold(time.Hour)
		if _, err := node.connect(at, "80", short); !late(err) {
			t.Errorf("%s: a new connection: %v", at, err)
		}
		_, err = node.connect(at, "22", testenv.Wait())
		must(t, err)
		must(t, ask(open, testenv.Wait()))
		manager.do(func() { vip.Release(t.Context(), run) })
		_, err = node.connect(at, "80", testenv.Wait())
		must(t, err)
		hold(time.Second)
		_, err = node.connect(at, "80", testenv.Wait())
		must(t, err)
	}
}

// TestHoldAllBut: the manager and the listed servers can still connect, and all others wait.
func TestHoldAllBut(t *testing.T) {
	testenv.Need(t, "nft")
	manager, node := link(t)
	for _, prefix := range []string{"192.0.2.", "2001:db8::"} {
		at := prefix + "1"
		manager.listen(at)
		holdAllBut := func(server string) {
			hold := vip.HoldAllBut([]netip.Addr{netip.MustParseAddr(server)})
			manager.do(func() { must(t, hold(t.Context(), run, []netip.Addr{netip.MustParseAddr(at)}, time.Hour)) })
		}
		holdAllBut(prefix + "3")
		if _, err := node.connect(at, "80", short); !late(err) {
			t.Errorf("%s: a connection from an unlisted server: %v", at, err)
		}
		_, err := manager.connect(at, "80", testenv.Wait())
		must(t, err)
		holdAllBut(prefix + "2")
		_, err = node.connect(at, "80", testenv.Wait())
		must(t, err)
	}
}

// TestHoldPorts: a port that was spared takes no new connections, and keeps those that are open.
func TestHoldPorts(t *testing.T) {
	testenv.Need(t, "nft")
	manager, node := link(t)
	for _, at := range []string{"192.0.2.1", "2001:db8::1"} {
		manager.listen(at)
		manager.do(func() {
			must(t, vip.DelayClients(t.Context(), run, []netip.Addr{netip.MustParseAddr(at)}, time.Hour, 22, 80))
		})
		open, err := node.connect(at, "80", testenv.Wait())
		must(t, err)
		manager.do(func() { must(t, vip.HoldPorts(t.Context(), run, []uint16{80})) })
		if _, err := node.connect(at, "80", short); !late(err) {
			t.Errorf("%s: a new connection: %v", at, err)
		}
		must(t, ask(open, testenv.Wait()))
		_, err = node.connect(at, "22", testenv.Wait())
		must(t, err)
	}
}

// TestDelayClients: open connections wait too, and get their answers later. Then CutClients resets them, also while
// their clients wait, and no other ones.
func TestDelayClients(t *testing.T) {
	testenv.Need(t, "nft", "ss")
	manager, node := link(t)
	for _, at := range []string{"192.0.2.1", "2001:db8::1"} {
		manager.listen(at)
		addresses := []netip.Addr{netip.MustParseAddr(at)}
		client, err := node.connect(at, "80", testenv.Wait())
		must(t, err)
		admin, err := node.connect(at, "22", testenv.Wait())
		must(t, err)
		manager.do(func() { must(t, vip.DelayClients(t.Context(), run, addresses, time.Hour, 22)) })
		if err := ask(client, short); !late(err) {
			t.Errorf("%s: an open connection: %v", at, err)
		}
		if _, err := node.connect(at, "80", short); !late(err) {
			t.Errorf("%s: a new connection: %v", at, err)
		}
		must(t, ask(admin, testenv.Wait()))
		manager.do(func() { vip.Release(t.Context(), run) })
		_ = client.SetDeadline(time.Now().Add(testenv.Wait()))
		_, err = client.Read(make([]byte, 1)) // the answer to what was dropped
		must(t, err)

		manager.do(func() { must(t, vip.DelayClients(t.Context(), run, addresses, time.Hour, 22)) })
		manager.do(func() { must(t, vip.CutClients(t.Context(), run, addresses, 22)) })
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("%s: a client that waits: %v", at, err)
		}
		must(t, ask(admin, testenv.Wait()))
		manager.do(func() { vip.Release(t.Context(), run) })
	}
}

// TestDelayFiles: all clients of NFS wait but one.
func TestDelayFiles(t *testing.T) {
	testenv.Need(t, "nft")
	manager, node := link(t)
	manager.do(func() {
		l, err := net.Listen("tcp", "192.0.2.1:2049")
		must(t, err)
		t.Cleanup(func() { l.Close() })
	})
	for except, waits := range map[string]bool{"192.0.2.3": true, "2001:db8::3": true, "192.0.2.2": false} {
		manager.do(func() { must(t, vip.DelayFiles(t.Context(), run, time.Hour, netip.MustParseAddr(except))) })
		limit := testenv.Wait()
		if waits {
			limit = short
		}
		if _, err := node.connect("192.0.2.1", "2049", limit); late(err) != waits || !waits && err != nil {
			t.Errorf("all but %s: %v", except, err)
		}
	}
	manager.do(func() { vip.Release(t.Context(), run) })
	_, err := node.connect("192.0.2.1", "2049", testenv.Wait())
	must(t, err)
}
