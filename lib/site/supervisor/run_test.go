package supervisor

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"syscall"
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/unit"
)

const home = "/srv/iwx/home/ann"

// failWorker has a site's worker fail twice with the same error.
func failWorker(t *testing.T, failure error) (*Supervisor, *service) {
	t.Helper()
	root, err := os.MkdirTemp("", "sited") // t.TempDir is too long for a socket.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(root) })
	s := &Supervisor{Units: unit.On(root, nil), Log: slog.New(slog.DiscardHandler), Now: time.Now}
	if err := s.Open(); err != nil {
		t.Fatal(err)
	}
	worker := newWorker()
	worker.site = &unit.Site{Domain: "shop.example", Dir: home}
	worker.Own = &site.Program{Name: "queue"}
	s.sites["shop.example"] = worker.site

	for range 2 {
		s.recordExit(worker, &run{began: s.Now()}, failure)
		s.exited(worker, &run{began: s.Now()}, failure)
	}
	return s, worker
}

// A worker that starts in the first seconds after a takeover finds the share stale, or meets its remount. That must not
// mark its site as failing.
func TestShareThatIsDownIsNoFaultOfTheSite(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.ESTALE, syscall.EIO, syscall.ENODEV, syscall.EHOSTDOWN} {
		t.Run(errno.Error(), func(t *testing.T) {
			s, worker := failWorker(t, &fs.PathError{Op: "stat", Path: home, Err: errno})
			if state := s.ProgramState("shop.example", worker.Name); state.Name != "queue" || state.Result != "" {
				t.Errorf("the program is recorded as %+v", state)
			}
			if notices := s.Notices(); notices != nil {
				t.Errorf("got the notices %v", notices)
			}
			if worker.retryAt.IsZero() {
				t.Error("the worker is not started again")
			}
		})
	}
}

func TestOtherFailuresOfAWorkerAreReported(t *testing.T) {
	for name, failure := range map[string]error{
		"crash":             errors.New("exit status 1"),
		"missing directory": &fs.PathError{Op: "stat", Path: home, Err: syscall.ENOENT},
		"local disk":        &fs.PathError{Op: "open", Path: "/var/cache/iwx/ann", Err: syscall.EIO},
	} {
		t.Run(name, func(t *testing.T) {
			s, worker := failWorker(t, failure)
			if state := s.ProgramState("shop.example", worker.Name); state.Result == "" {
				t.Errorf("the program is recorded as %+v", state)
			}
			if notices := s.Notices(); len(notices) != 1 {
				t.Errorf("got the notices %v, want one", notices)
			}
		})
	}
}
