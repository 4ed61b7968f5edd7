package standby_test

import (
	"context"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster/standby"
	"iwx/lib/sys/testenv"
)

// stalled is a connection that blocks after its first MiB.
type stalled struct {
	io.ReadWriteCloser
	read  int
	block func()
}

func (s *stalled) Read(p []byte) (int, error) {
	if s.read > 1<<20 {
		s.block()
	}
	n, err := s.ReadWriteCloser.Read(p)
	s.read += n
	return n, err
}

// stall starts a run, and returns when that is stuck in a large file. finish lets it continue, and waits for its end.
// As with an overloaded manager, the first copy of small changes times out.
func (w *watched) stall(t *testing.T) (finish func()) {
	stuck, done := make(chan struct{}), make(chan error, 1)
	held, release := context.WithCancel(t.Context())
	block := sync.OnceFunc(func() { close(stuck); <-held.Done() })
	open, refused := w.Open, false
	w.OpenExpress = func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		if _, isQuery := standby.ParseQuery(share); !isQuery && !refused {
			refused = true
			return nil, os.ErrDeadlineExceeded
		}
		return open(ctx, share, full)
	}
	w.Open = func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		conn, err := open(ctx, share, full)
		if conn != nil {
			conn = &stalled{conn, 0, block}
		}
		return conn, err
	}
	w.now = w.now.Add(time.Minute)
	go func() { _, err := w.Run(t.Context(), w.spec); done <- err }()
	select {
	case <-stuck:
	case err := <-done:
		t.Fatalf("the run ended early: %v", err)
	}
	return func() { release(); must(t, <-done) }
}

func (w *watched) mirrorHas(test string) bool {
	return exec.Command("sh", "-c", `cd "$0" && `+test, w.copy).Run() == nil
}

// TestExpress checks that small changes pass a large file, both in a batch and in a scan.
func TestExpress(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"batch", "scan"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, r := newWatched(t, nil), rand.New(rand.NewPCG(1, 0))
			w.shell(t, "mkdir random; touch gone; truncate -s 5M video")
			before := w.run(t)
			w.shell(t, "mkdir new; truncate -s 32M new/large")
			if name == "scan" {
				w.restart(t)
			} else {
				w.shell(t, "touch new/same-batch")
			}
			finish := w.stall(t)
			for range 100 {
				change(r, w.path+"/random")
			}
			w.shell(t, "ln -s new link; mv video film; echo text >new/small; rm gone")
			testenv.Until(t, "the small changes", func() bool { return w.mirrorHas("test -s new/small -a ! -e gone") })
			if !w.mirrorHas("test -e video -a ! -L link -a ! -e new/large") || name == "batch" && !w.mirrorHas("test -e new/same-batch") {
				t.Errorf("during the transfer:\n%s", w.differences(t))
			}
			if state, _ := standby.ReadState(w.spec.Directory); !state.AsOf().Equal(before.AsOf()) {
				t.Errorf("the mirror claims progress: %+v", state)
			}
			finish()
			if scan, diff := w.follow(t), w.differences(t); scan || diff != "" {
				t.Errorf("scan %t, differences:\n%s", scan, diff)
			}
		})
	}
}

// TestDeletedDuringCopy checks that the space returns even if the standby is stuck, and that the scan still succeeds.
func TestDeletedDuringCopy(t *testing.T) {
	t.Parallel()
	w := newWatched(t, nil)
	free := func() int64 {
		var stat unix.Statfs_t
		must(t, unix.Statfs(w.path, &stat))
		return int64(stat.Bfree) * stat.Bsize
	}
	w.shell(t, "fallocate -l 1G large; touch small")
	w.restart(t)
	finish, before := w.stall(t), free()
	must(t, os.Remove(w.path+"/large"))
	testenv.Until(t, "the free space", func() bool { return free() > before+1<<29 })
	finish()
	if diff := w.differences(t); diff != "" {
		t.Error(diff)
	}
}
