package relay_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/pires/go-proxyproto"

	"golang.org/x/sys/unix"

	"iwx/lib/lb/health"
	"iwx/lib/lb/relay"
	"iwx/lib/sys/testenv"
)

// The addresses of a cluster on one machine.
const (
	manager  = "127.88.0.1"
	external = "127.88.0.2"
	stranger = "127.88.0.3"
	visitor  = "127.88.0.50"
	key      = "0123456789abcdef"
)

// scene is a relay in front of a service that greets with its client's address, and then echoes.
type scene struct {
	*testing.T
	dir     string
	service netip.AddrPort
	stop    func() // ends the service
}

// newScene starts them at an address of the test's own.
func newScene(t *testing.T, addr string) *scene {
	s := &scene{T: t, dir: t.TempDir(), service: netip.AddrPortFrom(netip.MustParseAddr(addr), 8080)}
	s.serve()
	s.startRelay(t.Context())
	spec := relay.Spec{
		Addr: s.service.Addr(), Ports: []uint16{s.service.Port()}, Key: key,
		Managers: []netip.Prefix{netip.MustParsePrefix(manager + "/32")}, Proxies: []netip.Prefix{netip.MustParsePrefix(external + "/32")},
	}
	state, err := relay.Send(t.Context(), s.dir, relay.Order{Settings: &relay.Settings{Version: "first", Spec: spec}})
	if err != nil || state != (relay.State{Version: "first"}) {
		t.Fatalf("%+v, %v", state, err)
	}
	return s
}

func (s *scene) startRelay(ctx context.Context) {
	ready, ended := make(chan struct{}), make(chan error)
	r := &relay.Relay{Dir: s.dir, Log: slog.New(slog.DiscardHandler), Now: time.Now}
	go func() { ended <- r.Run(ctx, func() { close(ready) }) }()
	s.Cleanup(func() { s.must(<-ended) })
	<-ready
}

func (s *scene) serve() {
	listener, err := net.Listen("tcp", s.service.String())
	s.must(err)
	s.stop = func() { listener.Close() }
	s.Cleanup(s.stop)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				fmt.Fprintf(conn, "%s;", conn.RemoteAddr())
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
}

func (s *scene) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *scene) port() netip.AddrPort { return netip.AddrPortFrom(s.service.Addr(), 18080) }

func (s *scene) dial(from string) (*net.TCPConn, error) {
	return net.DialTCP("tcp", &net.TCPAddr{IP: net.ParseIP(from)}, net.TCPAddrFromAddrPort(s.port()))
}

// exchange sends a message, ends its direction, and returns all that comes back.
func (s *scene) exchange(from string, message []byte) []byte {
	s.Helper()
	conn, err := s.dial(from)
	s.must(err)
	defer conn.Close()
	go func() {
		_, _ = conn.Write(message) // The relay may have refused it.
		_ = conn.CloseWrite()
	}()
	answer, _ := io.ReadAll(conn)
	return answer
}

// header returns a header of version 2, with a key unless that is "".
func (s *scene) header(client, key string) []byte {
	h := proxyproto.HeaderProxyFromAddrs(2, net.TCPAddrFromAddrPort(netip.MustParseAddrPort(client)), &net.TCPAddr{IP: net.IPv4(192, 0, 2, 100), Port: 80})
	if key != "" {
		s.must(h.SetTLVs([]proxyproto.TLV{{Type: health.KeyField, Value: []byte(key)}}))
	}
	text, err := h.Format()
	s.must(err)
	return text
}

func TestOnlyBalancersNameClients(t *testing.T) {
	s := newScene(t, "127.88.1.1")
	good := s.header(visitor+":4711", key)
	tests := []struct {
		name, from string
		header     []byte
		want       string
	}{
		{"the manager's HAProxy", manager, good, visitor + ":4711;hello"},
		{"an external HAProxy", external, s.header(visitor+":4712", ""), visitor + ":4712;hello"},
		{"an external nginx", external, []byte("PROXY TCP4 " + visitor + " 192.0.2.100 4713 80\r\n"), visitor + ":4713;hello"},
		{"a stranger with the key", stranger, good, ""},
		{"a site on the manager", manager, s.header(visitor+":4711", ""), ""},
		{"a site that guesses", manager, s.header(visitor+":4711", key[:15]), ""},
		{"no header", manager, []byte("GET / HTTP/1.0\r\n\r\n"), ""},
		{"half a header", manager, good[:20], ""},
		{"no address", manager, s.header("0.0.0.0:4711", key), ""},
		{"a multicast address", manager, s.header("224.0.0.1:4711", key), ""},
	}
	for _, tt := range tests {
		if got := string(s.exchange(tt.from, append(bytes.Clone(tt.header), "hello"...))); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestLargeTransfer also runs beside idle connections, and from a port that another connection has.
func TestLargeTransfer(t *testing.T) {
	s := newScene(t, "127.88.1.2")
	for i := range 500 {
		idle, err := s.dial(manager)
		s.must(err)
		defer idle.Close()
		if i == 0 {
			_, err = idle.Write(s.header(visitor+":4711", key))
			s.must(err)
			_, err = idle.Read(make([]byte, 64))
			s.must(err)
		}
	}
	data := make([]byte, 20<<20)
	_, _ = rand.Read(data) // It never fails.
	client, echo, _ := bytes.Cut(s.exchange(manager, append(s.header(visitor+":4711", key), data...)), []byte(";"))
	if !bytes.HasPrefix(client, []byte(visitor+":")) || !bytes.Equal(echo, data) {
		t.Errorf("%.40s got %d of %d bytes back", client, len(echo), len(data))
	}
}

// TestPortFollowsService: a balancer can only try another server if the connection is refused.
func TestPortFollowsService(t *testing.T) {
	s := newScene(t, "127.88.1.3")
	target := health.Target{Addr: s.port(), Check: health.Check{Proxy: true, Connect: time.Minute, Timeout: time.Minute}, RelayKey: key, AsksRelay: true, OnlyAsks: true}
	settings := &relay.Settings{Spec: relay.Spec{
		Addr: s.service.Addr(), Ports: []uint16{s.service.Port()}, Key: key, Managers: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")},
	}}
	_, err := relay.Send(t.Context(), s.dir, relay.Order{Settings: settings})
	s.must(err)
	check := func() health.Outcome { return (&health.Prober{Now: time.Now}).Probe(t.Context(), target).Outcome }
	if got := check(); got != health.OK {
		t.Errorf("with the service: %s", got)
	}

	s.stop()
	if got := check(); got != health.Refused {
		t.Errorf("without the service: %s", got)
	}
	testenv.Until(t, "the relay refuses connections", func() bool {
		conn, err := s.dial(manager)
		if err == nil {
			conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED)
	})
	if _, err := net.Listen("tcp", s.port().String()); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("another program can take the port: %v", err)
	}

	s.serve()
	testenv.Until(t, "the relay accepts connections again", func() bool { return check() == health.OK })
}

// A reset of the service must not look like the end of a download, nor cut off what the service has already delivered.
func TestResetIsPassedOn(t *testing.T) {
	s := newScene(t, "127.88.1.9")
	s.stop()
	listener, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(s.service))
	s.must(err)
	defer listener.Close()
	conn, err := s.dial(external)
	s.must(err)
	defer conn.Close()
	_, err = fmt.Fprintf(conn, "PROXY TCP4 %s 192.0.2.1 4711 80\r\n", visitor)
	s.must(err)

	served, err := listener.AcceptTCP()
	s.must(err)
	// The visitor reads nothing yet, so the end of the answer waits in the relay.
	const size = 200_000
	_, err = served.Write(make([]byte, size))
	s.must(err)
	raw, err := served.SyscallConn()
	s.must(err)
	testenv.Until(t, "the relay has taken the answer", func() bool {
		waiting := 0
		s.must(raw.Control(func(fd uintptr) { waiting, err = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) }))
		return err == nil && waiting == 0
	})
	s.must(errors.Join(served.SetLinger(0), served.Close()))
	if answer, err := io.ReadAll(iotest.OneByteReader(conn)); len(answer) != size || !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %d bytes and %v instead of %d and a reset", len(answer), err, size)
	}
}

func TestSubstitute(t *testing.T) {
	of := func(addr string) netip.Addr { return relay.Substitute(netip.MustParseAddr(addr)) }
	if of("2001:db8::1") != of("2001:db8::ffff:2") || of("2001:db8::1") == of("2001:db8:0:1::1") {
		t.Error("an address does not stand for one /64")
	}
	for i := range 1000 {
		if first := of(fmt.Sprintf("2001:db8:%x::1", i)).As4()[0]; first <= 240 || first == 255 {
			t.Fatalf("an address begins with %d", first)
		}
	}
	if got := of("192.0.2.50").String(); got != "64:ff9b::c000:232" {
		t.Errorf("an IPv4 visitor is %s", got)
	}
}
