package api

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
)

// TestSlowPeers: the server closes the connection of a peer that sends too slowly, or nothing.
func TestSlowPeers(t *testing.T) {
	for _, tt := range []struct {
		name, say string // sent at once, then one byte a second
		plain     bool   // without TLS
		want      string // part of the answer
		after     time.Duration
	}{
		{name: "no handshake", plain: true, after: 10 * time.Second},
		{name: "no request", after: 10 * time.Second},
		{name: "headers", say: "GET /v1/ca HTTP/1.1\r\nHost: x\r\nX: ", after: 10 * time.Second},
		{name: "body", say: "POST /v1/join HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n{",
			want: `{"reason":"malformed","error":"cannot read the request: `, after: 10 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			onWire(t, patient{}, func(t *testing.T, w *wire, _ *pki.CA) {
				begun := time.Now()
				answer := drip(t, w, tt.plain, tt.say)
				if took := time.Since(begun); took < tt.after || took > tt.after+2*time.Second {
					t.Errorf("cut off after %s, want %s", took, tt.after)
				}
				if !strings.Contains(answer, tt.want) {
					t.Errorf("answered %q", answer)
				}
			})
		})
	}
}

// drip sends the text, then one byte a second, until the server closes the connection. It returns
// what the server has sent.
func drip(t *testing.T, w *wire, plain bool, say string) string {
	t.Helper()
	conn, err := w.dial(t.Context(), "", "")
	must(t, err)
	defer conn.Close()
	if !plain {
		secure := tls.Client(conn, pki.FetchConfig())
		must(t, secure.HandshakeContext(t.Context()))
		conn = secure
	}
	var dripping sync.WaitGroup
	if say != "" {
		_, err := io.WriteString(conn, say)
		must(t, err)
		dripping.Go(func() {
			for err := error(nil); err == nil; {
				time.Sleep(time.Second)
				_, err = conn.Write([]byte{' '})
			}
		})
	}
	answer, _ := io.ReadAll(conn) // up to the end of the connection
	conn.Close()
	dripping.Wait()
	return string(answer)
}

// TestStrangersLife: the connection of a stranger ends within 15 seconds, whatever the stranger
// sends.
func TestStrangersLife(t *testing.T) {
	const chunked = "Transfer-Encoding: chunked\r\n\r\n1\r\n{\r\n"
	for _, request := range []string{
		"GET /v1//ca HTTP/1.1\r\nHost: x\r\n\r\n",
		"GET /v1/../v1/ca HTTP/1.1\r\nHost: x\r\n\r\n",
		"OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n",
		"OPTIONS * HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n",
		"CONNECT x:1 HTTP/1.1\r\nHost: x\r\n\r\n",
		"POST /x HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n",
		"POST /x HTTP/1.1\r\nHost: x\r\n" + chunked,
		"POST /v1/poll HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n",
		"POST /v1/ca HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n",
		"GET /v1/ca HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n",
		"GET /v1/ca HTTP/1.1\r\nHost: x\r\nConnection: keep-alive\r\n\r\n",
		"POST /v1/join HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n",
		"POST /v1/join HTTP/1.1\r\nHost: x\r\nContent-Length: 9999999\r\n\r\n",
		"POST /v1/join HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\n" + chunked,
		"POST /v1/join HTTP/1.1\r\nHost: x\r\n" + chunked + "0\r\nTrailer: ",
		strings.Repeat("GET /v1/ca HTTP/1.1\r\nHost: x\r\n\r\n", 9),
		"POST /v1/join HTTP/1.1\r\nHost: x\r\nExpect: x\r\nContent-Length: 9\r\n\r\n",
		"GET /v1/backup/x HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n",
		"GET / HTTP/1.1\r\n\r\n",
		"GET / HTTP/9.9\r\nHost: x\r\n\r\n",
		"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
		"GET / HTTP/1.1\r\nHost: x\r\nUpgrade: h2c\r\nConnection: Upgrade\r\nContent-Length: 9\r\n\r\n",
	} {
		for _, reads := range []bool{true, false} {
			t.Run(fmt.Sprintf("%.40q, reads %v", request, reads), func(t *testing.T) {
				onWire(t, patient{}, func(t *testing.T, w *wire, _ *pki.CA) { endsInTime(t, w, pki.FetchConfig(), request, reads) })
			})
		}
	}
}

// TestLargeCertificate: a stranger cannot make the manager keep a large certificate in memory.
func TestLargeCertificate(t *testing.T) {
	onWire(t, patient{}, func(t *testing.T, w *wire, ca *pki.CA) {
		config := memberConfig(t, ca, time.Hour)
		for range 200 { // 100 KiB
			config.Certificates[0].Certificate = append(config.Certificates[0].Certificate, ca.Cert.Raw)
		}
		conn, err := w.dial(t.Context(), "", "")
		must(t, err)
		defer conn.Close()
		secure := tls.Client(conn, config)
		if _, err := io.WriteString(secure, "GET /v1/ca HTTP/1.1\r\nHost: x\r\n\r\n"); err == nil {
			answer, _ := io.ReadAll(secure)
			t.Errorf("answered %q", answer)
		}
	})
}

// TestDeletedNodesLife: the connection of a deleted node ends as soon as that of a stranger.
func TestDeletedNodesLife(t *testing.T) {
	for _, request := range []string{
		"GET /v1/hello HTTP/1.1\r\nHost: x\r\n\r\n",
		"POST /v1/report HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n",
		"POST /v1/poll HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n",
		"GET /v1/backup/x HTTP/1.1\r\nHost: x\r\n\r\n",
		"GET /v1/hello HTTP/1.1\r\nHost: x",
	} {
		t.Run(fmt.Sprintf("%.40q", request), func(t *testing.T) {
			onWire(t, &gate{refusal: cluster.Refuse(cluster.RefusedDeleted, "", "node web1 was deleted")}, func(t *testing.T, w *wire, ca *pki.CA) {
				endsInTime(t, w, memberConfig(t, ca, time.Hour), request, false)
			})
		})
	}
}

// endsInTime fails the test unless the server closes a connection within 15 seconds after the
// request.
func endsInTime(t *testing.T, w *wire, config *tls.Config, request string, reads bool) {
	t.Helper()
	begun := time.Now()
	here, there := net.Pipe()
	defer here.Close()
	closed := make(chan struct{})
	w.conns <- &watched{Conn: there, closed: closed}
	secure := tls.Client(here, config)
	_, err := io.WriteString(secure, request)
	must(t, err)
	if reads {
		go io.Copy(io.Discard, secure)
	}
	<-closed
	if took := time.Since(begun); took > 16*time.Second {
		t.Errorf("it was open for %s", took)
	}
}

// watched is a connection whose Close closes a channel.
type watched struct {
	net.Conn
	once   sync.Once
	closed chan struct{}
}

func (w *watched) Close() error {
	w.once.Do(func() { close(w.closed) })
	return w.Conn.Close()
}

// TestSilentHandshakes: strangers that are silent in the middle of their handshakes do not
// delay another one.
func TestSilentHandshakes(t *testing.T) {
	onWire(t, patient{}, func(t *testing.T, w *wire, _ *pki.CA) {
		for i := range 20 {
			conn, err := w.dial(t.Context(), "", "")
			must(t, err)
			defer conn.Close()
			go tls.Client(&silentClient{conn, i%2 == 0, t.Context()}, pki.FetchConfig()).HandshakeContext(t.Context())
		}
		synctest.Wait()
		begun := time.Now()
		conn, err := w.dial(t.Context(), "", "")
		must(t, err)
		defer conn.Close()
		if res := exchange(t, tls.Client(conn, pki.FetchConfig()), "GET /v1/ca HTTP/1.1\r\nHost: x\r\n\r\n"); res.StatusCode != http.StatusOK || time.Since(begun) > 0 {
			t.Errorf("answered %s after %s", res.Status, time.Since(begun))
		}
	})
}

// silentClient is the connection of a client that sends its first message and nothing more. It may
// also stop reading.
type silentClient struct {
	net.Conn
	reads bool
	ctx   context.Context
}

func (c *silentClient) Read([]byte) (int, error) {
	if c.reads {
		io.Copy(io.Discard, c.Conn)
	}
	<-c.ctx.Done()
	return 0, io.EOF
}

// TestNoCertificate: a stranger who requests a member's path loses the connection.
func TestNoCertificate(t *testing.T) {
	onWire(t, patient{}, func(t *testing.T, w *wire, _ *pki.CA) {
		conn, err := w.dial(t.Context(), "", "")
		must(t, err)
		defer conn.Close()
		secure := tls.Client(conn, pki.FetchConfig())
		go io.WriteString(secure, "GET /v1/hello HTTP/1.1\r\nHost: x\r\n\r\n")
		res, err := http.ReadResponse(bufio.NewReader(secure), nil)
		must(t, err)
		if res.StatusCode != http.StatusForbidden || !res.Close {
			t.Errorf("a stranger on a member's path: %s, to be closed: %v", res.Status, res.Close)
		}
	})
}

// from is a connection from a given address and port.
type from struct {
	net.Conn
	at string
}

func (f from) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(f.at)) }

// known implements Rules with a member at 192.0.2.9.
type known struct{ patient }

func (known) MemberAt(addr netip.Addr) bool { return addr == netip.MustParseAddr("192.0.2.9") }

// crowded runs a test while others use all of the processor time that strangers' handshakes get in
// these queues. connect connects from an address and port, and handshake completes the connection.
func crowded(t *testing.T, queues []string, test func(t *testing.T, connect func(at string) net.Conn, handshake func(net.Conn) bool)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ca, creds := authority(t)
		w := newWire()
		ctx, stop := context.WithCancel(t.Context())
		served := make(chan error)
		server := &Server{Rules: known{}, CA: ca.Cert, Creds: creds, Now: time.Now, Log: slog.New(slog.DiscardHandler)}
		for _, queue := range queues {
			for range handshakes() {
				if _, ok := server.limits.acquire(nil, queue, handshakes()); !ok {
					t.Fatal("no turn")
				}
			}
		}
		go func() { served <- server.Serve(ctx, w) }()
		test(t, func(at string) net.Conn {
			here, there := net.Pipe()
			t.Cleanup(func() { here.Close() })
			w.conns <- from{there, at}
			return here
		}, func(conn net.Conn) bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return tls.Client(conn, pki.FetchConfig()).HandshakeContext(ctx) == nil
		})
		stop()
		must(t, <-served)
	})
}

// TestCrowdedNetwork: while handshakes from networks with many connections use all processor time
// for strangers, a handshake from another network does not wait.
func TestCrowdedNetwork(t *testing.T) {
	for name, at := range map[string]string{"one address": "192.0.2.1:%d", "IPv6": "[2001:db8:1:%x::1]:2000", "loopback": "127.0.%d.1:2000"} {
		t.Run(name, func(t *testing.T) {
			crowded(t, []string{"handshake of many"}, func(t *testing.T, connect func(string) net.Conn, handshake func(net.Conn) bool) {
				for i := range fewConns + 1 {
					if got := handshake(connect(fmt.Sprintf(at, i))); got != (i < fewConns) {
						t.Errorf("connection %d from the network: answered %v", i+1, got)
					}
				}
				if !handshake(connect("192.0.2.2:2000")) {
					t.Error("a connection from another network waits")
				}
			})
		})
	}
}

// TestRootAtMember: other programs on a member's server cannot keep the node itself from
// connecting: it does not wait for a turn, and its connections are counted separately.
func TestRootAtMember(t *testing.T) {
	crowded(t, []string{"handshake", "handshake of many", "handshake at 192.0.2.9"}, func(t *testing.T, connect func(string) net.Conn, handshake func(net.Conn) bool) {
		root := connect("192.0.2.9:300")
		for i := range 2 * maxAddress {
			connect(fmt.Sprintf("192.0.2.9:%d", 2000+i))
		}
		if !handshake(root) {
			t.Error("root at a member's address waits for others there")
		}
		for _, at := range []string{"192.0.2.9:2000", "192.0.2.1:300"} {
			if handshake(connect(at)) {
				t.Errorf("%s does not wait for its turn", at)
			}
		}
	})
}

// inviting implements Rules so that everybody has a valid token, and joining takes a while.
type inviting struct{ patient }

func (inviting) MayJoin(context.Context, netip.Addr, string, []byte) (bool, error) { return true, nil }

func (inviting) Join(ctx context.Context, _ netip.Addr, _ *cluster.JoinRequest) (*cluster.JoinAnswer, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(joinLife / 2):
		return &cluster.JoinAnswer{}, nil
	}
}

// TestInvitedStays: a server that joins with a token keeps its connection, however many
// strangers connect meanwhile.
func TestInvitedStays(t *testing.T) {
	onWire(t, inviting{}, func(t *testing.T, w *wire, _ *pki.CA) {
		connect := func(at string) net.Conn {
			here, there := net.Pipe()
			t.Cleanup(func() { here.Close() })
			w.conns <- from{there, at}
			return here
		}
		conn := tls.Client(connect("192.0.2.1:2000"), pki.FetchConfig())
		_, err := io.WriteString(conn, "POST /v1/join HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n{}")
		must(t, err)
		synctest.Wait()
		for i := range maxStrangers {
			connect(fmt.Sprintf("198.18.%d.%d:2000", i/256, i%256))
		}
		if res, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || res.StatusCode != http.StatusOK {
			t.Errorf("answered %+v, %v", res, err)
		}
	})
}

// TestVanishedPeer: a peer without power is given up also while it has not acknowledged an answer.
func TestVanishedPeer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	peer, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	defer peer.Close()
	conn, err := l.Accept()
	must(t, err)
	defer conn.Close()
	detectVanished(conn.(*net.TCPConn))
	raw, err := conn.(*net.TCPConn).SyscallConn()
	must(t, err)
	must(t, raw.Control(func(fd uintptr) {
		limit, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
		if err != nil || limit == 0 || time.Duration(limit)*time.Millisecond > 30*time.Second {
			t.Errorf("the limit is %d ms, %v", limit, err)
		}
	}))
}
