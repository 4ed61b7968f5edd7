package api

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/testenv"
)

// TestCancelledCallClosesFile: a node gives up its request while the answer arrives with a file. Either the
// caller gets the file, or it is closed.
func TestCancelledCallClosesFile(t *testing.T) {
	dir := t.TempDir()
	listener, err := Listen(dir, -1)
	must(t, err)
	defer listener.Close()
	l, err := dial(t.Context(), dir, time.Now)
	must(t, err)
	defer l.conn.Close()
	backend, err := listener.Accept()
	must(t, err)
	defer backend.Close()
	must(t, backend.SetReadDeadline(time.Now().Add(testenv.Wait())))
	r := &remote{link: l, calls: map[uint64]chan *answerHead{}}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	// The body is larger than the socket's buffer, so ask cannot wait for the answer before the test has read
	// the request. Then it finds both the answer and the cancellation, and takes one of them by chance.
	body := make([]byte, 1<<20)
	peer := &link{in: bufio.NewReader(backend)}
	for range 40 {
		file, err := os.Open(os.DevNull)
		must(t, err)
		result := make(chan error, 1)
		go func() {
			_, err := r.ask(ctx, &question{Path: cluster.PathBackup}, body)
			result <- err
		}()
		var q question
		var length int
		for q.Path != cluster.PathBackup { // skip the end of the previous call
			length, err = peer.readHead(&q)
			must(t, err)
		}
		r.deliver(&answerHead{Call: q.Call}, []*os.File{file})
		_, err = io.CopyN(io.Discard, peer.in, int64(length))
		must(t, err)
		cancelled := <-result != nil
		if closed := errors.Is(file.Close(), os.ErrClosed); closed != cancelled {
			t.Fatalf("cancelled: %t, file closed: %t", cancelled, closed)
		}
	}
}

func TestBackendExitsWithUnreadRequest(t *testing.T) {
	dir := t.TempDir()
	listener, err := Listen(dir, -1)
	must(t, err)
	defer listener.Close()
	l, err := dial(t.Context(), dir, time.Now)
	must(t, err)
	backend, err := listener.Accept()
	must(t, err)
	must(t, l.send(&question{Path: pathProgress}, nil))
	must(t, backend.Close())
	if l.send(&question{Path: pathProgress}, nil) == nil {
		t.Error("sent a request to a backend that has exited")
	}

	if err := (&remote{link: l}).run(t.Context(), nil); err != nil {
		t.Errorf("got %v, want an ordinary end", err)
	}
}
