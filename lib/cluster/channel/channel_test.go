package channel

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/sys/testenv"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// fixture is a manager with one node, whose service "echo" counts its calls.
type fixture struct {
	*testing.T
	dir     string
	ca      *pki.CA
	logKey  ed25519.PrivateKey
	hub     *Hub
	calls   atomic.Int32
	deleted atomic.Bool
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, dir: t.TempDir(), ca: must(pki.NewCA("c", time.Now())), logKey: must(pki.NewLogKey())}
	f.hub = &Hub{TLS: must(pki.ManagerChannel(f.logKey)), Epoch: func() uint64 { return 2 }, Log: slog.New(slog.DiscardHandler)}
	f.hub.Admit = func(_ context.Context, node string, shown *x509.Certificate) error {
		if id, _, err := pki.NodeID(shown); err != nil || id != node || f.deleted.Load() {
			return errors.New("refused")
		}
		return nil
	}
	go f.hub.Serve(t.Context(), f.dir)
	testenv.Until(t, "the hub listens", func() bool {
		_, err := Dial(t.Context(), f.dir, nil, "none")
		return strings.Contains(err.Error(), "too old")
	})
	return f
}

// node returns a newly started daemon of a node that has seen the epoch.
func (f *fixture) node(id string, epoch uint64) *Node {
	key := must(pki.NewKey())
	leaf := must(f.ca.SignNode(must(pki.NewCSR(key)), id, time.Now()))
	creds := pki.NewCredentials(&tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: key, Leaf: leaf})
	return &Node{
		TLS: pki.NodeChannel(pki.LogPublic(f.logKey), creds), Epoch: func() uint64 { return epoch }, Log: f.hub.Log,
		Services: Services{
			"echo": Answering(func(_ context.Context, text string) string { f.calls.Add(1); return text }),
			"endless": func(_ context.Context, _ io.Reader, out io.Writer) (err error) {
				for block := make([]byte, 64<<10); err == nil; {
					_, err = out.Write(block)
				}
				return err
			},
		},
	}
}

// tap is the manager's end of a connection, and keeps what the manager sends, as iwx-api could.
type tap struct {
	net.Conn
	mu   sync.Mutex
	sent []byte
}

func (t *tap) Write(p []byte) (int, error) {
	t.mu.Lock()
	t.sent = append(t.sent, p...)
	t.mu.Unlock()
	return t.Conn.Write(p)
}

func (t *tap) take() (sent []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sent, t.sent = t.sent, nil
	return sent
}

// serve returns the other end of a connection that the node serves, and the result of that.
func (f *fixture) serve(n *Node) (*tap, <-chan error) {
	var ends [2]net.Conn
	for i, fd := range must(unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)) {
		file := os.NewFile(uintptr(fd), "end")
		ends[i] = must(net.FileConn(file))
		file.Close()
	}
	f.Cleanup(func() { ends[0].Close() })
	ended := make(chan error, 1)
	go func() { ended <- n.Serve(f.Context(), ends[1]) }()
	return &tap{Conn: ends[0]}, ended
}

func (f *fixture) connect(n *Node) (*tap, <-chan error) {
	conn, ended := f.serve(n)
	go f.hub.Attach(f.Context(), "n1", conn)
	return conn, ended
}

// member returns the node n1. Only if it is expected does a call wait for its channel.
func member(expected bool) *cluster.Node {
	return &cluster.Node{ID: "n1", Membership: cluster.Member, LastSeen: time.Now(), Status: cluster.Status{State: cluster.StateCurrent, Once: !expected}}
}

func (f *fixture) echo(expected bool) error {
	var answer string
	err := Ask(f.Context(), f.dir, member(expected), "echo", "a secret", &answer)
	if err == nil && answer != "a secret" {
		f.Errorf("the answer is %q", answer)
	}
	return err
}

func TestCallAfterARestartWaitsForANodeThatBacksOff(t *testing.T) {
	testenv.Long(t)
	f := newFixture(t)
	defer time.AfterFunc(AnswerWait+200*time.Millisecond, func() { f.connect(f.node("n1", 2)) }).Stop()
	if err := f.echo(true); err != nil {
		t.Fatal(err)
	}
}

func TestCallCannotBeReadOrRepeated(t *testing.T) {
	f := newFixture(t)
	conn, ended := f.connect(f.node("n1", 2))
	if err := f.echo(true); err != nil {
		t.Fatal(err)
	}
	first := conn.take()
	if err := f.echo(true); err != nil {
		t.Fatal(err)
	}
	second := conn.take()
	if bytes.Contains(second, []byte("secret")) {
		t.Error("the call can be read on its way")
	}

	// Repeat a call within its session, and then the whole session to a restarted node.
	conn.Conn.Write(second)
	<-ended
	conn, ended = f.serve(f.node("n1", 2))
	conn.Conn.Write(append(first, second...))
	if <-ended == nil {
		t.Error("a recorded handshake was accepted")
	}
	if calls := f.calls.Load(); calls != 2 {
		t.Errorf("%d calls were answered, want 2", calls)
	}
}

// Neither iwx-api with the manager's certificate nor a node with its own has the log key.
func TestOnlyTheLogKeyOpensAChannel(t *testing.T) {
	f := newFixture(t)
	key := must(pki.NewKey())
	manager := must(f.ca.SignManager(key.Public(), time.Now()))
	for name, cert := range map[string]tls.Certificate{
		"the manager's certificate":       {Certificate: [][]byte{manager.Raw}, PrivateKey: key},
		"a node's certificate":            *must(f.node("n2", 2).TLS.GetClientCertificate(nil)),
		"the log key's certificate alone": {Certificate: f.hub.TLS.Certificates[0].Certificate, PrivateKey: must(pki.NewLogKey())},
	} {
		conn, ended := f.serve(f.node("n1", 2))
		go tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{cert}}).Handshake()
		select {
		case err := <-ended:
			if err == nil {
				t.Errorf("%s was accepted", name)
			}
		case <-time.After(testenv.Wait()):
			t.Errorf("%s was accepted", name)
		}
	}
}

func TestCallsOnlyReachTheirMember(t *testing.T) {
	f := newFixture(t)
	conn, _ := f.serve(f.node("n2", 2))
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Wait())
	defer cancel()
	if f.hub.Attach(ctx, "n1", conn) == nil || f.echo(false) == nil {
		t.Error("another node has taken the channel")
	}

	f.connect(f.node("n1", 2))
	if err := f.echo(true); err != nil {
		t.Fatal(err)
	}
	f.deleted.Store(true)
	if f.echo(false) == nil {
		t.Error("a deleted node was called")
	}
}

func TestReplacedManagerIsRefused(t *testing.T) {
	f := newFixture(t)
	f.connect(f.node("n1", 3))
	if err := f.echo(true); err == nil || !strings.Contains(err.Error(), "replaced") || f.calls.Load() != 0 {
		t.Errorf("the call of an earlier epoch: %v", err)
	}
}

func TestUnreadCallDelaysNoOther(t *testing.T) {
	f := newFixture(t)
	f.connect(f.node("n1", 2))
	defer must(Dial(t.Context(), f.dir, member(true), "endless")).Close()
	for range 50 {
		if err := f.echo(true); err != nil {
			t.Fatal(err)
		}
	}
}
