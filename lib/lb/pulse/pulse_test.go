package pulse

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/lb/health"
	"iwx/lib/sys/testenv"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// listen opens a socket that listens, at a port that no other test uses at any address.
func listen(t testing.TB, network, host string) (net.Listener, uint16) {
	t.Helper()
	at := testenv.FreePort(t, host)
	l, err := net.Listen(network, at.String())
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l, at.Port()
}

func addrs(list ...string) (out []netip.Addr) {
	for _, a := range list {
		out = append(out, netip.MustParseAddr(a))
	}
	return out
}

func TestListening(t *testing.T) {
	testenv.NeedIPv6(t)
	tests := []struct {
		network, at string
		hears       []string
		deaf        []string
	}{
		{"tcp4", "127.0.0.1", []string{"127.0.0.1"}, []string{"127.0.0.2", "::1"}},
		{"tcp4", "0.0.0.0", []string{"127.0.0.1", "192.0.2.1"}, []string{"::1"}},
		{"tcp6", "::1", []string{"::1"}, []string{"127.0.0.1", "2001:db8::1"}},
		{"tcp6", "::", []string{"::1", "2001:db8::1"}, []string{"127.0.0.1"}}, // net sets IPV6_V6ONLY
		{"tcp", "::", []string{"::1", "127.0.0.1", "192.0.2.1"}, nil},
	}
	var reader Reader
	defer reader.Close()
	for _, tt := range tests {
		l, port := listen(t, tt.network, tt.at)
		p, err := reader.Read(Watch{Ports: []uint16{port, 1}})
		must(t, err)
		for _, a := range addrs(tt.hears...) {
			if !p.ListensAt(netip.AddrPortFrom(a, port)) {
				t.Errorf("%s %s: not listening at %s: %v", tt.network, tt.at, a, p.Listening)
			}
		}
		for _, a := range addrs(tt.deaf...) {
			if p.ListensAt(netip.AddrPortFrom(a, port)) {
				t.Errorf("%s %s: listening at %s: %v", tt.network, tt.at, a, p.Listening)
			}
		}
		l.Close()
		if p, err = reader.Read(Watch{Ports: []uint16{port}}); err != nil || len(p.Listening) > 0 {
			t.Errorf("%s %s: after it was closed: %v, %v", tt.network, tt.at, p.Listening, err)
		}
	}
}

// TestConnectionsAreNoListeners: a connection does not count as a listener, although it has the
// same port.
func TestConnectionsAreNoListeners(t *testing.T) {
	l, port := listen(t, "tcp4", "127.0.0.1")
	c, err := net.Dial("tcp4", l.Addr().String())
	must(t, err)
	defer c.Close()
	l.Close()
	var reader Reader
	defer reader.Close()
	if p, err := reader.Read(Watch{Ports: []uint16{port}}); err != nil || len(p.Listening) > 0 {
		t.Errorf("%v, %v", p.Listening, err)
	}
}

// TestManySockets: the kernel's answer can be longer than one datagram.
func TestManySockets(t *testing.T) {
	var ports []uint16
	for range 700 {
		_, port := listen(t, "tcp4", "127.0.0.1")
		ports = append(ports, port)
	}
	var reader Reader
	defer reader.Close()
	p, err := reader.Read(Watch{Ports: ports})
	must(t, err)
	if len(p.Listening) != len(ports) {
		t.Errorf("%d of %d", len(p.Listening), len(ports))
	}
	if again, err := reader.Read(Watch{Ports: ports}); err != nil || !Equal(&p, &again) {
		t.Errorf("a second look sees otherwise: %v", err)
	}
}

// namespace moves the test to a new network namespace. Its thread is not used again.
func namespace(t *testing.T) (ip func(args ...string)) {
	t.Helper()
	testenv.NeedRoot(t)
	runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
	must(t, unix.Unshare(unix.CLONE_NEWNET))
	return func(args ...string) {
		t.Helper()
		if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
			t.Fatalf("ip %q: %v: %s", args, err, out)
		}
	}
}

func TestVirtualAddresses(t *testing.T) {
	ip := namespace(t)
	vips := addrs("192.0.2.80", "192.0.2.81", "2001:db8::80")
	ip("link", "add", "eth0", "type", "veth", "peer", "eth1")
	ip("link", "set", "eth0", "up")
	ip("link", "set", "lo", "up")
	set := func(name, value string) { must(t, os.WriteFile("/proc/sys/net/ipv4/conf/"+name, []byte(value), 0)) }
	var reader Reader // It has to notice each change at once.
	defer reader.Close()
	look := func(held, noisy []netip.Addr) {
		t.Helper()
		p, err := reader.Read(Watch{VIPs: vips})
		must(t, err)
		if !slices.Equal(p.OnLo, held) || !slices.Equal(p.AnswersARP, noisy) {
			t.Errorf("held %v and noisy %v, want %v and %v", p.OnLo, p.AnswersARP, held, noisy)
		}
	}
	look(nil, nil)
	ip("addr", "add", "192.0.2.80/32", "dev", "lo")
	ip("addr", "add", "2001:db8::80/128", "dev", "lo")
	look(addrs("192.0.2.80", "2001:db8::80"), addrs("192.0.2.80"))
	set("eth0/arp_ignore", "1")
	look(addrs("192.0.2.80", "2001:db8::80"), nil)
	set("eth0/arp_ignore", "0")
	set("all/arp_ignore", "2")
	look(addrs("192.0.2.80", "2001:db8::80"), nil)
	ip("addr", "add", "192.0.2.81/24", "dev", "eth0")
	look(addrs("192.0.2.80", "2001:db8::80"), addrs("192.0.2.81"))
	ip("addr", "del", "192.0.2.80/32", "dev", "lo")
	look(addrs("2001:db8::80"), addrs("192.0.2.81"))

	// A lost event is made up for.
	ip("addr", "del", "192.0.2.81/24", "dev", "eth0")
	reader.interfaces.haveChanged()
	reader.interfaces.age = func() time.Duration { return listAgain }
	look(addrs("2001:db8::80"), nil)
}

// TestWatcherReports: a watcher reports the first state, each change, and again each report that has
// failed.
func TestWatcherReports(t *testing.T) {
	l, port := listen(t, "tcp4", "127.0.0.1")
	type call struct {
		pulse  health.Pulse
		answer chan error
	}
	calls := make(chan call)
	w := Watcher{
		Watch: func(context.Context) (Watch, error) { return Watch{Ports: []uint16{port}}, nil },
		Report: func(ctx context.Context, p health.Pulse) error {
			c := call{p, make(chan error, 1)}
			select {
			case calls <- c:
				return <-c.answer
			case <-ctx.Done():
				return ctx.Err()
			}
		},
		Now: time.Now, Log: slog.New(slog.DiscardHandler),
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	next := func(listening int, answer error) {
		t.Helper()
		select {
		case c := <-calls:
			if len(c.pulse.Listening) != listening {
				t.Errorf("reported %v, want %d", c.pulse.Listening, listening)
			}
			c.answer <- answer
		case <-time.After(testenv.Wait()):
			t.Fatal("nothing was reported")
		}
	}
	next(1, errors.New("nobody there"))
	next(1, nil)
	next(1, nil) // after reportEvery, unchanged
	l.Close()
	next(0, nil)
	cancel()
	must(t, <-ended)
}

// FuzzParse: no answer of the kernel makes the parser panic.
func FuzzParse(f *testing.F) {
	f.Add(make([]byte, answerSize))
	f.Add(append([]byte{unix.AF_INET6}, make([]byte, answerSize+7)...))
	f.Fuzz(func(t *testing.T, data []byte) {
		if k, ok := parse(data); ok && !k.at.IsValid() {
			t.Errorf("%x is taken for %+v", data, k)
		}
	})
}

func BenchmarkLook(b *testing.B) {
	_, port := listen(b, "tcp4", "127.0.0.1")
	var reader Reader
	defer reader.Close()
	for b.Loop() {
		if _, err := reader.Read(Watch{Ports: []uint16{port}}); err != nil {
			b.Fatal(err)
		}
	}
}

// TestWatcherLogsFailureOnce: the pause between two failed reports is no recovery.
func TestWatcherLogsFailureOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		back := time.Now().Add(time.Minute)
		w := Watcher{
			Watch: func(context.Context) (Watch, error) { return Watch{Ports: []uint16{1}}, nil },
			Report: func(context.Context, health.Pulse) error {
				if time.Now().Before(back) {
					return errors.New("nobody there")
				}
				return nil
			},
			Now: time.Now, Log: slog.New(slog.NewTextHandler(&log, nil)),
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		must(t, w.Run(ctx))
		if text := log.String(); strings.Count(text, "cannot report") != 1 || strings.Count(text, "resumed reporting") != 1 {
			t.Errorf("the log is\n%s", text)
		}
	})
}

// TestWatcherBacksOff: a failing manager does not get a report every second, and gets one soon
// after it works again.
func TestWatcherBacksOff(t *testing.T) {
	for _, takes := range []time.Duration{0, time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			fails, reports := true, 0
			w := Watcher{
				Watch: func(context.Context) (Watch, error) { return Watch{Ports: []uint16{1}}, nil },
				Report: func(ctx context.Context, _ health.Pulse) error {
					mu.Lock()
					reports++
					fine := !fails
					mu.Unlock()
					if fine {
						return nil
					}
					select {
					case <-time.After(takes):
						return errors.New("nobody there")
					case <-ctx.Done():
						return ctx.Err()
					}
				},
				Now: time.Now, Log: slog.New(slog.DiscardHandler),
			}
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() { ended <- w.Run(ctx) }()
			// in returns the number of reports within a time.
			in := func(d time.Duration, failing bool) int {
				mu.Lock()
				fails, reports = failing, 0
				mu.Unlock()
				time.Sleep(d) // virtual
				synctest.Wait()
				mu.Lock()
				defer mu.Unlock()
				return reports
			}
			for range 2 {
				in(time.Minute, true)
				if n := in(10*time.Minute, true); n < 45 || n > 75 {
					t.Errorf("each takes %v: %d reports in 10 min", takes, n)
				}
				if in(15*time.Second, false) == 0 {
					t.Errorf("each takes %v: no report within 15 s after the manager is back", takes)
				}
				if n := in(time.Minute, false); n < 11 {
					t.Errorf("each takes %v: %d reports in the minute after that", takes, n)
				}
			}
			cancel()
			must(t, <-ended)
		})
	}
}
