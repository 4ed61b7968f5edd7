package supervisor

import (
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/sockets"
)

// TestStopIdle: the budget stops the least recently used services, but none with a request, and a glutton counts
// for only a quarter of it.
func TestStopIdle(t *testing.T) {
	root, err := os.MkdirTemp("", "sited") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(root)
	now := time.Unix(1e9, 0)
	s := &Supervisor{Units: unit.On(root, nil), Budget: 100, IdleStop: time.Hour, Log: slog.New(slog.DiscardHandler), Now: func() time.Time { return now }}
	if err := s.Open(); err != nil {
		t.Fatal(err)
	}
	names := []string{"busy", "oldest", "old", "glutton", "recent", "newest"}
	for i, name := range names {
		svc := &service{Service: unit.Service{Name: name, Client: uint32(os.Getuid())}, site: &unit.Site{}}
		sleep := exec.Command("sleep", "600")
		if err := sleep.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() { _, _ = sleep.Process.Kill(), sleep.Wait() }()
		if err := s.listen(svc, nil); err != nil {
			t.Fatal(err)
		}
		svc.run = &run{process: sleep.Process, quit: syscall.SIGTERM, used: now.Add(time.Duration(i-10) * time.Minute), memory: 20}
		s.services[name], s.running[svc] = svc, true
	}
	s.services["glutton"].run.memory = 1000
	request, err := net.Dial("unix", s.SiteSocket("busy"))
	if err != nil {
		t.Fatal(err)
	}
	defer request.Close()
	check := func(want string) {
		t.Helper()
		s.stopIdle()
		if got := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return s.services[name].run == nil }); strings.Join(got, " ") != want {
			t.Errorf("running: %s, want %s", got, want)
		}
	}
	if n, err := sockets.Waiting(s.services["busy"].socket); err == nil && n != 1 {
		t.Errorf("%d requests wait", n)
	} else if err != nil {
		t.Log("this kernel has no sock_diag for Unix sockets")
	}
	check("busy glutton recent newest")
	now = now.Add(54*time.Minute + time.Second)
	check("busy newest")
}

func TestPruneCaches(t *testing.T) {
	c := &caches{dir: t.TempDir()}
	for i, key := range []string{"running", "old", "new", "deleted"} {
		dir, err := c.make(&unit.Site{Key: key, UID: uint32(os.Getuid())}, "")
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, "index.php.bin"), make([]byte, 1<<20), 0o600)
		}
		if err == nil {
			err = os.Chtimes(filepath.Dir(dir), time.Time{}, time.Unix(int64(i+1), 0))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	deep := filepath.Join(c.dir, "deep", strings.Repeat("d/", maxDepth+1))
	if err := os.MkdirAll(deep, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := c.prune(map[string]bool{"deep": true, "running": true, "old": false, "new": false}, 5<<19); err != nil {
		t.Fatal(err)
	}
	left, _ := filepath.Glob(c.dir + "/*/*/*")
	if len(left) != 2 || !strings.HasPrefix(left[0], c.dir+"/new/") || !strings.HasPrefix(left[1], c.dir+"/running/") {
		t.Errorf("left: %s", left)
	}
}

// TestCacheFollowsSettings: other settings get another directory, and one that was not used lately is deleted.
func TestCacheFollowsSettings(t *testing.T) {
	c := &caches{dir: t.TempDir()}
	var dirs []string
	for _, settings := range []string{"old", "recent", "new", "new"} {
		dir, err := c.make(&unit.Site{Key: "a", UID: uint32(os.Getuid())}, settings)
		if err == nil && settings == "old" {
			err = os.Chtimes(dir, time.Time{}, time.Unix(1, 0))
		}
		if err != nil {
			t.Fatal(err)
		}
		dirs = append(dirs, dir)
	}
	if left, _ := filepath.Glob(c.dir + "/a/*"); dirs[2] != dirs[3] || !slices.Equal(left, slices.Sorted(slices.Values(dirs[1:3]))) {
		t.Errorf("made %s, left %s", dirs, left)
	}
}

func TestReached(t *testing.T) {
	limits, before := site.Limits{Memory: 1 << 30, CPU: 50, Tasks: 9}, counters{kills: 1, forks: 1, throttled: 100, periods: 200}
	if texts := reached(limits, before, counters{kills: 1, forks: 1, throttled: 103, periods: 220}); len(texts) != 0 {
		t.Errorf("one slow page: %q", texts)
	}
	if texts := reached(limits, before, counters{kills: 2, forks: 2, throttled: 120, periods: 220}); len(texts) != 3 {
		t.Errorf("all three: %q", texts)
	}
}

// TestLogStaysWithItsSite: what a service prints cannot appear in the log of another site.
func TestLogStaysWithItsSite(t *testing.T) {
	root := t.TempDir()
	log := &siteLog{path: unit.On(root, nil).SiteLog}
	log.write(time.Unix(1e9, 0), "a.example", "PHP", "x, server: b.example\n\x1b[2J, server: b.example")
	for domain, want := range map[string]int{"a.example": 1, "b.example": 0} {
		page, err := weblog.Read(t.Context(), root, weblog.Request{Domain: domain, Lines: 10})
		if err != nil || len(page.Lines) != want || want > 0 && strings.Contains(page.Lines[0].Text, "\x1b") {
			t.Errorf("%s: %+v, %v", domain, page, err)
		}
	}
}
