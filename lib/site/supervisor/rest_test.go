package supervisor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	must(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
}

// withService returns a supervisor with one running service, which accepts no requests by itself.
func withService(t *testing.T, now func() time.Time) (*Supervisor, *service) {
	t.Helper()
	root, err := os.MkdirTemp("", "sited") // t.TempDir is too long for a socket.
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(root) })
	s := &Supervisor{Units: unit.On(root, nil), Log: slog.New(slog.DiscardHandler), Now: now}
	must(t, s.Open())
	sleep := exec.Command("sleep", "600")
	must(t, sleep.Start())
	t.Cleanup(func() { _, _ = sleep.Process.Kill(), sleep.Wait() })

	svc := &service{Service: unit.Service{Name: "shop", Client: uint32(os.Getuid())}}
	svc.site = &unit.Site{Domain: "shop.example", Dir: root + "/home/shop"}
	svc.run = &run{process: sleep.Process, quit: syscall.SIGTERM, began: now()}
	must(t, s.listen(svc, nil))
	s.services[svc.Name], s.running[svc] = svc, true
	return s, svc
}

// background runs a loop until the test ends.
func background(t *testing.T, loop func(context.Context) error) {
	ended := panics.Start(func() error { return loop(t.Context()) })
	t.Cleanup(func() { must(t, <-ended) })
}

func until(t *testing.T, s *Supervisor, what string, holds func() bool) {
	t.Helper()
	testenv.Until(t, what, func() (done bool) {
		s.locked("test", func() { done = holds() })
		return done
	})
}

func TestBacklogsAreCheckedOnlyWhileRequestsWait(t *testing.T) {
	s, svc := withService(t, time.Now)
	background(t, s.Serve)
	background(t, func(ctx context.Context) error { return s.WatchBacklogs(ctx, func() {}) })
	for range 2 {
		until(t, s, "the loop rests", func() bool { return len(s.sleepers) == 1 && svc.armed && svc.queue == nil })
		request, err := net.Dial("unix", s.SiteSocket(svc.Name))
		must(t, err)
		until(t, s, "the request is noticed", func() bool { return svc.queue != nil && !svc.armed })
		takeWaiting(svc.socket, 1, func(*os.File) {})
		request.Close()
	}
}

func TestRest(t *testing.T) {
	s, _ := withService(t, time.Now)
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Wait())
	defer cancel()
	needed := false
	rest := func(limit time.Duration) error {
		_, err := s.rest(ctx, limit, func() bool { return needed })
		return err
	}
	must(t, rest(time.Millisecond)) // The safety net ends it without an event.

	ended := panics.Start(func() error { return rest(time.Hour) })
	until(t, s, "the loop rests", func() bool { return len(s.sleepers) == 1 })
	s.locked("test", func() { needed = true })
	must(t, <-ended)
}

func TestOnlyTheSelfTestLetsReclaimRest(t *testing.T) {
	s, svc := withService(t, time.Now)
	if !s.hasPrograms() {
		t.Error("a running site is not looked after")
	}
	svc.site.Domain = unit.SelfTest
	withWorker := &unit.Site{Workers: []unit.Service{{Own: &site.Program{}}}}
	s.census.add(withWorker, 1)
	if !s.hasPrograms() {
		t.Error("a worker that waits for the lease is not looked after")
	}
	s.census.add(withWorker, -1)
	if s.hasPrograms() {
		t.Error("the self-test keeps the loop busy")
	}
}

func TestUpgradeStopsAService(t *testing.T) {
	for _, lost := range []bool{false, true} {
		t.Run(fmt.Sprint("event lost: ", lost), func(t *testing.T) {
			now := time.Unix(1e9, 0)
			s, svc := withService(t, func() time.Time { return now })
			libraries := filepath.Join(s.Root, "etc/ld.so.cache")
			must(t, os.MkdirAll(filepath.Dir(libraries), 0o700))
			svc.run.basis = readBases(s.Root).of(svc.site, &svc.Service)
			watch := newBasisWatch()
			defer watch.close()
			s.stopOutdated(watch)
			if svc.run == nil {
				t.Fatal("it has stopped without a change")
			}
			if lost {
				watch.files.Close()
				now = now.Add(safetyNet)
			}
			writeFile(t, libraries, "new")
			until(t, s, "the service stops", func() bool {
				s.stopOutdated(watch)
				return svc.run == nil
			})
		})
	}
}

func TestProcessTableIsReadOnlyForUsersWithProcesses(t *testing.T) {
	isUser := func(uid uint32) bool { return uid == uint32(os.Getuid()) }
	for group, want := range map[string]bool{
		"/system.slice/cron.service":                                true,
		`/system.slice/system-iwx\x2dsftp.slice/iwx-sftp@1.service`: true,
		"/system.slice/apache2.service":                             false,
		fmt.Sprintf("/user.slice/user-%d.slice", os.Getuid()):       true,
		fmt.Sprintf("/user.slice/user-%d.slice", os.Getuid()+1):     false,
	} {
		root := t.TempDir()
		writeFile(t, root+"/system.slice/ssh.service/cgroup.procs", "")
		writeFile(t, root+group+"/cgroup.procs", fmt.Sprintln(os.Getpid()))
		if got := hasSlice(root+"/user.slice", isUser) || hasStrays(root, "/system.slice", isUser); got != want {
			t.Errorf("%s: got %v, want %v", group, got, want)
		}
	}
}
