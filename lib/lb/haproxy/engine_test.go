//go:build !lab

package haproxy

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/lb"
	"iwx/lib/sys/testenv"
)

func TestServersComeAndGoWithoutAReload(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	a, b := newEcho(t, "web1", "127.0.0.1"), newEcho(t, "web2", "127.0.0.1")
	apply(t, e, table1(key, lb.Virtual{}, reals{a.addr: a.real(100)}))
	before, held := masterStatus(t, e), mustDial(t, key)
	for _, step := range []struct {
		servers reals
		want    string
	}{
		{reals{a.addr: a.real(0), b.addr: b.real(100)}, "web2"}, // a is added, and b drained
		{reals{a.addr: a.real(255), b.addr: b.real(0)}, "web1"}, // and back
		{reals{b.addr: b.real(1)}, "web2"},                      // deleted, with a connection
		{reals{a.addr: a.real(7)}, "web1"},                      // and added again
	} {
		apply(t, e, table1(key, lb.Virtual{}, step.servers))
		for range 4 {
			if got := mustDial(t, key).server; got != step.want {
				t.Errorf("%v: %s answers", step.servers, got)
			}
		}
		if err := held.say("still here"); err != nil {
			t.Errorf("%v: a connection from before: %v", step.servers, err)
		}
	}
	if after := masterStatus(t, e); after.reloads != before.reloads {
		t.Errorf("%d reloads", after.reloads-before.reloads)
	}
}

// If the disk was full, the configuration is written as soon as that is possible, even if there is
// nothing else to change.
func TestConfigurationThatWasNotWrittenIsWrittenLater(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	web := newEcho(t, "web1", "127.0.0.1")
	apply(t, e, table1(key, lb.Virtual{}, reals{web.addr: web.real(100)}))
	old, err := os.ReadFile(e.config)
	if err != nil {
		t.Fatal(err)
	}
	config := e.config
	e.config = fullDisk(t, old)
	ops := lb.Diff(table1(key, lb.Virtual{}, reals{web.addr: web.real(7)}), observe(t, e))
	if err := e.Apply(t.Context(), ops); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("on a full disk: %v", err)
	}
	if err := e.Apply(t.Context(), nil); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("on a disk that is still full: %v", err)
	}
	e.config = config // there is space again
	if err := e.Apply(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	if text, _ := os.ReadFile(e.config); !bytes.Contains(text, []byte(" weight 7 ")) {
		t.Errorf("%s", text)
	}
}

// fullDisk returns a file with the text on a file system without free space.
func fullDisk(t *testing.T, text []byte) string {
	dir := t.TempDir()
	if err := unix.Mount("none", dir, "tmpfs", 0, "size=64k"); err != nil {
		t.Fatal("mounting takes root: ", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, 0) })
	path := filepath.Join(dir, "haproxy.cfg")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	fill, err := os.Create(filepath.Join(dir, "fill"))
	if err != nil {
		t.Fatal(err)
	}
	defer fill.Close()
	for err == nil {
		_, err = fill.Write(make([]byte, 4096))
	}
	return path
}

func TestWeightsShareConnections(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	a, b := newEcho(t, "web1", "127.0.0.1"), newEcho(t, "web2", "127.0.0.1")
	apply(t, e, table1(key, lb.Virtual{}, reals{a.addr: a.real(30), b.addr: b.real(90)}))
	count := map[string]int{}
	for range 40 {
		count[mustDial(t, key).server]++
	}
	if count["web1"] != 10 || count["web2"] != 30 {
		t.Errorf("of 40 connections: %v", count)
	}
}

func TestSourceHashSharesClientsAmongLaterServers(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	servers := reals{}
	for _, name := range []string{"web1", "web2", "web3", "web4"} {
		echo := newEcho(t, name, "127.0.0.1")
		servers[echo.addr] = echo.real(100)
		apply(t, e, table1(key, lb.Virtual{Scheduler: "sh"}, maps.Clone(servers)))
	}
	count := map[string]int{}
	for i := range 600 {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, byte(10+i/200), byte(1+i%200))}}
		conn, err := dialer.DialContext(t.Context(), "tcp", key.String())
		if err != nil {
			t.Fatal(err)
		}
		greeting, err := bufio.NewReader(conn).ReadString('\n')
		conn.Close()
		if err != nil {
			t.Fatal(err)
		}
		count[greeting]++
	}
	shares := slices.Sorted(maps.Values(count))
	if len(shares) != 4 || shares[0] < 120 || shares[3] > 180 {
		t.Errorf("of 600 clients: %v", count)
	}
}

// random returns a table of some of the keys.
func random(rng *rand.Rand, keys []netip.AddrPort) lb.Table {
	table := lb.Table{}
	for i, key := range keys {
		if rng.IntN(4) == 0 {
			continue
		}
		v := lb.Virtual{
			Name:       fmt.Sprintf("port %d on %s", key.Port(), key.Addr()),
			Scheduler:  []string{"wlc", "rr", "wrr", "lc", "sh"}[rng.IntN(8)%5],
			Forwarding: lb.Proxy,
			HTTP:       i == 0,
			Proxy:      rng.IntN(8) == 0,
			Servers:    map[netip.AddrPort]lb.Real{},
		}
		if rng.IntN(3) == 0 {
			v.Persistence = 300 * time.Second
		}
		for n := range 4 {
			host := netip.AddrFrom4([4]byte{127, 0, 1, byte(n)})
			if n == 3 {
				host = netip.MustParseAddr("2001:db8::3")
			}
			if rng.IntN(2) == 0 {
				v.Servers[netip.AddrPortFrom(host, 8080)] = lb.Real{Name: fmt.Sprintf("web%d.x", n), Weight: rng.IntN(4) * 85, Local: n == 0}
			}
		}
		table[key] = v
	}
	return table
}

func TestObserveReturnsWhatWasApplied(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	e := newEngine(t)
	keys := []netip.AddrPort{testenv.FreePort(t, "127.0.0.9"), testenv.FreePort(t, "127.0.0.9"), testenv.FreePort(t, "::1")}
	apply(t, e, random(rng, keys))
	for i := range 12 {
		want := random(rng, keys)
		if len(want) == 0 {
			continue
		}
		apply(t, e, want)
		if got := observe(t, e); !reflect.DeepEqual(got, want) {
			t.Fatalf("table %d: got\n%v\nwant\n%v", i, got, want)
		}
		// A start would read the same table.
		text, err := os.ReadFile(e.config)
		if err != nil || string(text) != e.configText(want) {
			t.Fatalf("table %d: the configuration is not that of the table: %v\n%s", i, err, text)
		}
	}
}

func TestReloadKeepsWhatTheServersAreLike(t *testing.T) {
	e, key, other := newEngine(t), testenv.FreePort(t, "127.0.0.9"), testenv.FreePort(t, "127.0.0.9")
	a, b, c := newEcho(t, "web1", "127.0.0.1"), newEcho(t, "web2", "127.0.0.1"), newEcho(t, "web3", "127.0.0.1")
	want := table1(key, lb.Virtual{}, reals{a.addr: a.real(100)})
	apply(t, e, want)
	want[key].Servers[b.addr], want[key].Servers[c.addr] = b.real(20), c.real(0)
	apply(t, e, want)
	held := mustDial(t, key)
	want[other] = table1(other, lb.Virtual{}, reals{b.addr: b.real(100)})[other]
	apply(t, e, want)
	if got := observe(t, e); !reflect.DeepEqual(got, want) {
		t.Errorf("after a reload: got\n%v\nwant\n%v", got, want)
	}
	if err := held.say("hello"); err != nil {
		t.Errorf("a connection from before the reload: %v", err)
	}
	for range 10 {
		if got := mustDial(t, key).server; got == "web3" {
			t.Error("a drained server answers after a reload")
		}
	}
	want[key].Servers[c.addr] = c.real(100)
	apply(t, e, want)
	testenv.Until(t, "web3 answers", func() bool { return mustDial(t, key).server == "web3" })
}

// TestDeadServerCostsNoConnection: between a server's death and the verdict, HAProxy itself sends
// its connections to another server.
func TestDeadServerCostsNoConnection(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	a, b := newEcho(t, "web1", "127.0.0.1"), newEcho(t, "web2", "127.0.0.1")
	want := table1(key, lb.Virtual{}, reals{a.addr: a.real(100), b.addr: b.real(100)})
	apply(t, e, want)
	b.listener.Close()
	for range 20 {
		if got := mustDial(t, key).server; got != "web1" {
			t.Errorf("%s answers", got)
		}
	}
	if got := observe(t, e); !reflect.DeepEqual(got, want) {
		t.Errorf("what HAProxy sees for itself is no change of ours: got\n%v\nwant\n%v", got, want)
	}
	b.listen(t)
	testenv.Until(t, "web2 answers again", func() bool { return mustDial(t, key).server == "web2" })
}

func TestEndAlsoEndsSessionsOfWorkersBefore(t *testing.T) {
	e, key, other := newEngine(t), testenv.FreePort(t, "127.0.0.9"), testenv.FreePort(t, "127.0.0.9")
	a, b := newEcho(t, "web1", "127.0.0.1"), newEcho(t, "web2", "127.0.0.1")
	want := table1(key, lb.Virtual{}, reals{a.addr: a.real(100)})
	apply(t, e, want)
	old := mustDial(t, key)
	want[other] = table1(other, lb.Virtual{}, reals{b.addr: b.real(100)})[other]
	apply(t, e, want)
	current, alive := mustDial(t, key), mustDial(t, other)
	if got, want := sessions(t, e), map[string]int{"web1": 2, "web2": 1}; !reflect.DeepEqual(got, want) {
		t.Errorf("sessions: got %v, want %v", got, want)
	}
	if n := len(masterStatus(t, e).workers); n != 2 {
		t.Fatalf("there are %d workers", n)
	}
	if err := e.End(t.Context(), a.addr); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]*client{"before the reload": old, "after it": current} {
		if _, err := c.lines.ReadByte(); err == nil || os.IsTimeout(err) {
			t.Errorf("the connection from %s goes on: %v", name, err)
		}
	}
	if err := alive.say("hello"); err != nil {
		t.Errorf("another server's connection: %v", err)
	}
	testenv.Until(t, "the worker from before ends", func() bool { return len(masterStatus(t, e).workers) == 1 })
}

func TestManyHeaders(t *testing.T) {
	e, web := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Set-Cookie"] = slices.Repeat([]string{"session=deleted"}, 1000)
	}))
	t.Cleanup(s.Close)
	apply(t, e, table1(web, lb.Virtual{HTTP: true}, reals{addr(s.Listener.Addr().String()): {Name: "web1", Weight: 1}}))
	answer, err := http.Get("http://" + web.String())
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if len(answer.Cookies()) != 1000 {
		t.Errorf("%s with %d cookies", answer.Status, len(answer.Cookies()))
	}
}

func TestServersGetClientAddresses(t *testing.T) {
	e, web, smtp := newEngine(t), testenv.FreePort(t, "127.0.0.9"), testenv.FreePort(t, "127.0.0.9")
	forwarded := make(chan string, 1)
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		forwarded <- r.Header.Get("X-Forwarded-For")
	}))
	t.Cleanup(s.Close)
	echo := newEcho(t, "web1", "127.0.0.1") // sends back what it receives
	want := table1(web, lb.Virtual{HTTP: true}, reals{addr(s.Listener.Addr().String()): {Name: "web1", Weight: 1}})
	want[smtp] = table1(smtp, lb.Virtual{Proxy: true}, reals{echo.addr: echo.real(100)})[smtp]
	apply(t, e, want)
	answer, err := http.Get("http://" + web.String())
	if err != nil {
		t.Fatal(err)
	}
	answer.Body.Close()
	if got := <-forwarded; got != "127.0.0.1" {
		t.Errorf("X-Forwarded-For is %q", got)
	}
	conn := mustDial(t, smtp)
	header := make([]byte, 28)
	_, err = io.ReadFull(conn.lines, header)
	// Version 2, PROXY, TCP over IPv4, twelve bytes of addresses and ports: PROXY
	// protocol §2.2.
	start := append([]byte("\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x0c"), 127, 0, 0, 1, 127, 0, 0, 9)
	if err != nil || !bytes.HasPrefix(header, start) {
		t.Errorf("the server received % x, %v, want % x…", header, err, start)
	}
}

// TestConnectionsToServersAreKept: requests of one visitor to several servers use open connections,
// since a new connection costs more than a request.
func TestConnectionsToServersAreKept(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	var made atomic.Int64
	servers := reals{}
	for _, name := range []string{"web1", "web2"} {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			if state == http.StateNew {
				made.Add(1)
			}
		}
		s.Start()
		t.Cleanup(s.Close)
		servers[addr(s.Listener.Addr().String())] = lb.Real{Name: name, Weight: 1}
	}
	first := maps.Clone(servers)
	for at := range servers {
		delete(first, at)
		break
	}
	apply(t, e, table1(key, lb.Virtual{HTTP: true}, first)) // of the configuration
	apply(t, e, table1(key, lb.Virtual{HTTP: true}, servers))
	const requests = 40
	for range requests {
		answer, err := http.Get("http://" + key.String())
		if err != nil {
			t.Fatal(err)
		}
		answer.Body.Close()
	}
	if n := made.Load(); n > 10 {
		t.Errorf("%d connections for %d requests", n, requests)
	}
}

// sessions returns the connections by the server's name.
func sessions(t *testing.T, e *Engine) map[string]int {
	t.Helper()
	list, err := e.Sessions(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	table, count := observe(t, e), map[string]int{}
	for _, s := range list {
		count[table[s.Key].Servers[s.Addr].Name] += s.Active
	}
	return count
}

func TestClientStaysWithAServer(t *testing.T) {
	e, key, other := newEngine(t), testenv.FreePort(t, "127.0.0.9"), testenv.FreePort(t, "127.0.0.9")
	a, b := newEcho(t, "web1", "127.0.0.1"), newEcho(t, "web2", "127.0.0.1")
	want := table1(key, lb.Virtual{Persistence: time.Minute}, reals{a.addr: a.real(100), b.addr: b.real(100)})
	apply(t, e, want)
	// A worker can pass on its tables when it has found that there is no older worker.
	testenv.Until(t, "the table can be handed on", func() bool {
		answer, err := e.stats.ask(t.Context(), "show peers")
		return err == nil && strings.Contains(answer, "resync_timeout=<PAST>")
	})
	first := mustDial(t, key).server
	stays := func(when string) {
		t.Helper()
		for range 6 {
			if got := mustDial(t, key).server; got != first {
				t.Errorf("%s: with %s, then with %s", when, first, got)
			}
		}
	}
	stays("at first")

	// Its time counts from the end of the last connection.
	if table, err := e.stats.ask(t.Context(), "show table "+proxyName(key)); err != nil || !strings.Contains(table, " use=7 ") {
		t.Errorf("the client with 7 connections: %s, %v", table, err)
	}
	want[other] = table1(other, lb.Virtual{}, reals{b.addr: b.real(100)})[other]
	apply(t, e, want)
	stays("after a reload")
	drained, rest := a, b
	if first == b.name {
		drained, rest = b, a
	}
	want[key].Servers[drained.addr] = drained.real(0)
	apply(t, e, want)
	first = rest.name
	stays("drained")
}

func TestLastServiceEndsWithItsLastConnection(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	a := newEcho(t, "web1", "127.0.0.1")
	want := table1(key, lb.Virtual{}, reals{a.addr: a.real(100)})
	apply(t, e, want)
	held := mustDial(t, key)
	apply(t, e, lb.Table{})
	testenv.Until(t, "it takes no connection", func() bool { _, err := dial(key); return err != nil })
	if err := held.say("hello"); err != nil {
		t.Errorf("a connection from before: %v", err)
	}
	if _, err := os.Stat(e.config); !os.IsNotExist(err) {
		t.Errorf("the configuration is still there: %v", err)
	}
	held.Close()
	testenv.Until(t, "the instance ends", func() bool { _, err := e.master.status(t.Context()); return err == errNotRunning })
	apply(t, e, lb.Table{})
	apply(t, e, want)
	mustDial(t, key)
	apply(t, e, lb.Table{})
	apply(t, e, want) // while the former worker still has a connection
	mustDial(t, key)
}
