package pulse

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// TestQueues looks at one queue several times. Each letter is a waiting connection.
func TestQueues(t *testing.T) {
	for _, tt := range []struct{ name, looks, stalled string }{
		{"empty", ". . .", "---"},
		{"one waits for a moment", "a . .", "---"},
		{"one waits on", "a a a a", "--!!"},
		{"and more come", "a ab abc abcd", "--!!"},
		{"it goes on", "a a a . .", "--!--"},
		{"one was accepted", "ab ab ab b b b b b b b", "--!------!"},
		{"always full, and in motion", "abcd bcde cdef defg", "----"},
		{"always full, slowly", "abcd bcde bcde cdef cdef", "--!--"},
		{"empty now and then", "a . a . a a a", "------!"},
		{"another each time", "a b c d", "----"},
		{"the connections that wait are unknown", "? ? ? ?", "----"},
	} {
		var q acceptQueues
		got := ""
		for _, look := range strings.Fields(tt.looks) {
			var cookies []uint64
			for _, c := range strings.Trim(look, ".?") {
				cookies = append(cookies, uint64(c))
			}
			slices.Reverse(cookies) // the kernel has no order
			err := q.update(map[uint16]bool{80: look != ".", 25: false}, func(found func(uint16, uint64)) error {
				for _, c := range cookies {
					found(80, c)
				}
				found(443, 'x')
				return nil
			})
			must(t, err)
			if len(q.stalled()) > 0 {
				got += "!"
			} else {
				got += "-"
			}
		}
		if got != tt.stalled {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.stalled)
		}
	}
}

// connect opens this many connections to a listener.
func connect(t testing.TB, l net.Listener, n int) (list []net.Conn) {
	t.Helper()
	for range n {
		c, err := net.Dial(l.Addr().Network(), l.Addr().String())
		must(t, err)
		t.Cleanup(func() { c.Close() })
		list = append(list, c)
	}
	return list
}

// TestStalled uses a real socket whose program accepts nothing at first, with clients that connect,
// give up, and are accepted in the end.
func TestStalled(t *testing.T) {
	testenv.NeedIPv6(t)
	for _, at := range []string{"127.0.0.1", "::1"} {
		l, port := listen(t, "tcp", at)
		var reader Reader
		defer reader.Close()
		look := func(want bool) {
			t.Helper()
			p, err := reader.Read(Watch{Ports: []uint16{port}})
			must(t, err)
			if slices.Contains(p.Stalled, port) != want {
				t.Errorf("%s: stalled at %v", at, p.Stalled)
			}
		}
		accept := func() net.Conn {
			c, err := l.Accept()
			must(t, err)
			t.Cleanup(func() { c.Close() })
			return c
		}
		look(false)
		clients := connect(t, l, 2)
		look(false)
		look(false)
		look(true)
		clients[0].Close() // its connection still waits in the queue
		look(true)
		connect(t, l, 1)
		look(true)
		accept()
		for range 1 + restReads + 1 {
			look(false)
		}
		look(true)
		accept()
		accept()
		look(false)
		look(false)
		look(false)
	}
}

// TestBusyIsNotStalled: if there are always waiting connections, but one was accepted between two
// looks, the service works.
func TestBusyIsNotStalled(t *testing.T) {
	l, port := listen(t, "tcp", "127.0.0.1")
	connect(t, l, 30)
	var reader Reader
	defer reader.Close()
	for range 20 {
		p, err := reader.Read(Watch{Ports: []uint16{port}})
		must(t, err)
		if len(p.Stalled) > 0 {
			t.Fatal("stalled")
		}
		c, err := l.Accept()
		must(t, err)
		defer c.Close()
	}
}

// BenchmarkLookAtQueue measures a look at a server with this many connections, one of which waits.
func BenchmarkLookAtQueue(b *testing.B) {
	for _, connections := range []int{100, 5000} {
		b.Run(fmt.Sprint(connections), func(b *testing.B) {
			l, port := listen(b, "tcp", "127.0.0.1")
			for range connections {
				connect(b, l, 1)
				c, err := l.Accept()
				must(b, err)
				b.Cleanup(func() { c.Close() })
			}
			connect(b, l, 1)
			var reader Reader
			defer reader.Close()
			for b.Loop() {
				if _, err := reader.Read(Watch{Ports: []uint16{port}}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
