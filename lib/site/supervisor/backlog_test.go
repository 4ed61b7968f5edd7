package supervisor

import (
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/testenv"
)

// TestSurplus has far too many requests wait for ten seconds, while some end.
func TestSurplus(t *testing.T) {
	const processes = 10
	for _, test := range []struct{ endInSecond, mayWait int }{{0, 20}, {5, 20}, {20, 60}, {100, 300}} {
		var before *backlog
		for call := range 10 * checksPerSecond {
			const waiting = 1000
			q := &backlog{running: map[string]bool{}, waiting: waiting}
			for i := range processes {
				q.running[fmt.Sprint(call*test.endInSecond/checksPerSecond+i)] = true
			}
			may := waiting
			if before != nil { // The first check only records the queue, see relieve.
				may -= q.surplus(before, mayWait)
			}
			if call < checksPerSecond/2 && may != waiting {
				t.Errorf("call %d: only %d may wait, before it is known how fast PHP is", call, may)
			}
			if call == 10*checksPerSecond-1 && (may < test.mayWait-1 || may > test.mayWait) {
				t.Errorf("%d end in a second: %d may wait", test.endInSecond, may)
			}
			before = q
		}
	}
}

func TestReadQueues(t *testing.T) {
	const table = `Num       RefCount Protocol Flags    Type St Inode Path
0000000000000000: 00000002 00000000 00010000 0001 01 41 /run/php/iwx-a-8.2.sock
0000000000000000: 00000002 00000000 00010000 0001 01 42 /run/php/iwx-b-8.2.sock
0000000000000000: 00000002 00000000 00010000 0001 01 43 /run/php/www.sock
0000000000000000: 00000003 00000000 00000000 0001 03 51 /run/php/iwx-a-8.2.sock
0000000000000000: 00000002 00000000 00000000 0001 02 0 /run/php/iwx-a-8.2.sock
0000000000000000: 00000002 00000000 00000000 0001 02 0 /run/php/iwx-a-8.2.sock
0000000000000000: 00000003 00000000 00000000 0001 03 60
`
	queues, err := readQueues(strings.NewReader(table), "/run/php/iwx-")
	if err != nil || len(queues) != 1 {
		t.Fatal(queues, err)
	}
	if q := queues["/run/php/iwx-a-8.2.sock"]; q.waiting != 2 || len(q.running) != 1 || !q.running["51"] {
		t.Errorf("%+v", q)
	}
}

// TestAcceptBriefly: if PHP has taken the last connection, the call returns, and PHP's socket stays as it was.
func TestAcceptBriefly(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	php, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(php)
	if err := errors.Join(unix.Bind(php, &unix.SockaddrUnix{Name: path}), unix.Listen(php, 5)); err != nil {
		t.Fatal(err)
	}
	accepts := func() bool {
		listener, err := unix.FcntlInt(uintptr(php), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer unix.Close(listener)
		accepted := make(chan bool, 1)
		go func() {
			fd, err := acceptBriefly(listener)
			if err != nil {
				t.Error(err)
			}
			accepted <- fd >= 0 && unix.Close(fd) == nil
		}()
		select {
		case is := <-accepted:
			return is
		case <-time.After(testenv.Wait()):
			t.Fatal("it blocks")
			return false
		}
	}
	if accepts() {
		t.Error("accepted a connection that nobody made")
	}
	if flags, err := unix.FcntlInt(uintptr(php), unix.F_GETFL, 0); err != nil || flags&unix.O_NONBLOCK != 0 {
		t.Errorf("the socket of PHP has the flags %#x: %v", flags, err)
	}
	conn, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	testenv.Until(t, "the waiting connection is accepted", accepts)
}
