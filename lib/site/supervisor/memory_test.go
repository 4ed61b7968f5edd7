package supervisor

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"iwx/lib/site/unit"
)

// memoryServer returns a server with 8 GiB, of which 2 are available and the sites hold 4, and a way to write its files.
func memoryServer(t *testing.T) (*Supervisor, func(path string, content any)) {
	s := &Supervisor{Units: unit.On(t.TempDir(), nil), Log: slog.New(slog.DiscardHandler), Now: time.Now}
	write := func(path string, content any) {
		path = filepath.Join(s.Root, path)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, fmt.Appendln(nil, content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	write("/proc/meminfo", "MemTotal: 8388608 kB\nMemAvailable: 2097152 kB")
	write(allSites+"memory.current", int64(4<<30))
	return s, write
}

func TestAdministratorsMemoryLimit(t *testing.T) {
	for _, c := range []struct {
		file, line string
		mib        int64
	}{
		{"system.control/user.slice.d/50-MemoryMax.conf", "MemoryMax=1073741824", 1024},
		{"system/user.slice.d/10-own.conf", "MemoryMax = 1.5G", 1536},
		{"system/user.slice", "MemoryMax=50.00%", 4096},
		{"system/user.slice", "MemoryMax=5100M", 5100},
		{"system/user.slice", "MemoryMax=7G", 5120},
		{"system/user.slice", "#MemoryMax=1G\nMemoryMax=infinity", 5120},
	} {
		s, write := memoryServer(t)
		write("/etc/systemd/"+c.file, "[Slice]\n"+c.line)
		if got := s.watchMemory(t.Context(), &sharedLimit{bytes: 5 << 30}, nil, nil); got != c.mib<<20 {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestMemoryBlame(t *testing.T) {
	s, write := memoryServer(t)
	var limit sharedLimit
	users := map[uint32]*unit.Site{1: {Domain: "large.example"}, 2: {Domain: "small.example"}}
	expect := func(when, want string) {
		t.Helper()
		limit.bytes = s.watchMemory(t.Context(), &limit, users, map[uint32][]int{1: nil, 2: nil})
		got := ""
		for _, n := range s.Notices() {
			got += n.Domain
		}
		if got != want {
			t.Fatalf("%s: blamed %q", when, got)
		}
	}
	write(allSites+"user-1.slice/memory.current", int64(2500<<20))
	write(allSites+"user-1.slice/memory.events", "oom_kill 1")
	write(allSites+"user-2.slice/memory.current", 1500<<20)
	write(allSites+"memory.events.local", "oom 1")
	expect("a kill before the daemon started", "")

	write(allSites+"user-2.slice/memory.events", "oom_kill 1")
	write(allSites+"memory.events", "oom 2\noom_kill 2")
	expect("a kill at the small site's own limit", "")

	write(allSites+"memory.events.local", "oom 2")
	write(allSites+"user-1.slice/memory.current", 1<<20)
	expect("a kill at the shared limit", "large.example")
}
