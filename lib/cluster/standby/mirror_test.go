package standby_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"iwx/lib/cluster/standby"
)

// TestFormerManager: the first run keeps the files that it replaces or deletes, and later ones do not.
func TestFormerManager(t *testing.T) {
	s := newShare(t)
	files := standby.Files(s.spec.Directory, "/srv/iwx")
	must(t, os.MkdirAll(filepath.Join(files, "uploads"), 0o755))
	must(t, os.WriteFile(filepath.Join(files, "uploads", "last.jpg"), []byte("picture"), 0o644))
	must(t, os.WriteFile(filepath.Join(files, "page"), []byte("edited"), 0o644))
	must(t, os.WriteFile(filepath.Join(s.path, ".iwx-mirrored"), nil, 0o600))
	for _, text := range []string{"as mirrored", "edited again"} {
		must(t, os.WriteFile(filepath.Join(s.path, "page"), []byte(text), 0o644))
		_, err := s.Run(t.Context(), s.spec)
		must(t, err)
		s.now = s.now.Add(time.Hour)
	}
	for name, want := range map[string]string{"uploads/last.jpg": "picture", "page": "edited"} {
		kept, _ := filepath.Glob(filepath.Join(s.spec.Directory, "replaced/*/srv/iwx", name))
		if len(kept) != 1 {
			t.Fatalf("%s is kept as %q", name, kept)
		}
		if text, err := os.ReadFile(kept[0]); string(text) != want {
			t.Errorf("%s: %q, %v", name, text, err)
		}
	}
}

// BenchmarkMirror copies 100,000 files of 4 KB, of which one in a hundred has changed: by the mirror, and by rsync from one
// directory to another. cpu-s/op counts the programs on both sides.
func BenchmarkMirror(b *testing.B) {
	const files, perDirectory = 100_000, 100
	s := newShare(b)
	write := func(step int) {
		for i := 0; i < files; i += step {
			dir := filepath.Join(s.path, fmt.Sprint(i/perDirectory))
			must(b, os.MkdirAll(dir, 0o755))
			must(b, os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), fmt.Appendf(make([]byte, 4096), "%v", time.Now()), 0o644))
		}
	}
	write(1)
	plain := b.TempDir()
	for name, run := range map[string]func() error{
		"iwx":   func() error { _, err := s.Run(b.Context(), s.spec); return err },
		"rsync": func() error { return exec.Command("rsync", "-aHAXS", "--delete", s.path+"/", plain).Run() },
	} {
		must(b, run())
		b.Run(name, func(b *testing.B) {
			var cpu time.Duration
			for b.Loop() {
				b.StopTimer()
				write(100)
				cpu -= childrenTime()
				b.StartTimer()
				must(b, run())
				cpu += childrenTime()
			}
			b.ReportMetric(cpu.Seconds()/float64(b.N), "cpu-s/op")
		})
	}
}

// childrenTime returns the processor time of the programs that have ended.
func childrenTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_CHILDREN, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
