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

// A worker that starts in the first seconds after a takeover finds a stale share. That must not mark its site as failing.
func TestStaleShareIsNoFaultOfTheSite(t *testing.T) {
	root, err := os.MkdirTemp("", "sited") // t.TempDir is too long for a socket.
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(root)
	s := &Supervisor{Units: unit.On(root, nil), Log: slog.New(slog.DiscardHandler), Now: time.Now}
	if err := s.Open(); err != nil {
		t.Fatal(err)
	}
	worker := newWorker()
	worker.site = &unit.Site{Domain: "shop.example"}
	worker.Own = &site.Program{Name: "queue"}
	s.sites["shop.example"] = worker.site

	for range 2 {
		stale := &fs.PathError{Op: "stat", Path: "/srv/iwx/home/ann", Err: syscall.ESTALE}
		s.recordExit(worker, &run{began: s.Now()}, stale)
		s.exited(worker, &run{began: s.Now()}, stale)
	}
	if state := s.ProgramState("shop.example", worker.Name); state.Name != "queue" || state.Result != "" {
		t.Errorf("after a stale share, the program is recorded as %+v", state)
	}
	if notices := s.Notices(); notices != nil {
		t.Errorf("a stale share caused %v", notices)
	}
	if worker.retryAt.IsZero() {
		t.Error("the worker is not started again")
	}

	s.exited(worker, &run{began: s.Now()}, errors.New("exit status 1"))
	if notices := s.Notices(); len(notices) != 1 {
		t.Errorf("a crash caused %v, want one notice", notices)
	}
}
