package standby_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"iwx/lib/cluster/standby"
	"iwx/lib/sys/testenv"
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

// TestPowerCut copies the disk below a share's mirror right after a run, which is what a power cut would leave.
func TestPowerCut(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "mkfs.ext4")
	s, dir := newShare(t), t.TempDir()
	runtime.LockOSThread() // the thread ends with the test, and its mounts with it
	must(t, syscall.Unshare(syscall.CLONE_NEWNS))
	must(t, syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""))
	files := standby.Files(s.spec.Directory, "/srv/iwx")
	sh := func(script string) {
		t.Helper()
		if out, err := exec.Command("sh", "-ec", "cd $0; "+script, dir, s.path, files).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	sh(`truncate -s 16M disk; mkfs.ext4 -q disk; mkdir -p $2; mount -o loop disk $2; rmdir $2/lost+found`)
	defer syscall.Unmount(files, syscall.MNT_DETACH)
	sh(`for n in $(seq 50); do echo $n >$1/$n; done`)
	_, err := s.Run(t.Context(), s.spec)
	must(t, err)
	sh(`cp disk cut; umount -l $2; mount -o loop cut $2; diff -r $1 $2`)
}

// BenchmarkMirror copies 100,000 files of 4 KB, of which one in a hundred has changed: by the mirror, and by plain rsync
// through a pipe. sender-s/op is the processor time of the side that has the files, as the manager does.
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
	plain, senderTime := b.TempDir(), timeSenders(b)
	for name, run := range map[string]func() error{
		"iwx": func() error { _, err := s.Run(b.Context(), s.spec); return err },
		"rsync": func() error { // env(1) stands in for ssh, and takes the host for a variable
			return exec.Command("rsync", "-aHAXS", "--delete", "-e", "env", "host=here:"+s.path+"/", plain).Run()
		},
	} {
		must(b, run())
		senderTime()
		b.Run(name, func(b *testing.B) {
			var cpu time.Duration
			for b.Loop() {
				b.StopTimer()
				write(100)
				b.StartTimer()
				must(b, run())
				cpu += senderTime()
			}
			b.ReportMetric(cpu.Seconds()/float64(b.N), "sender-s/op")
		})
	}
}

// timeSenders puts a script into PATH that runs rsync, and notes the processor time of one that serves files. The
// function waits for the next note.
func timeSenders(b *testing.B) func() time.Duration {
	rsync, err := exec.LookPath("rsync")
	must(b, err)
	dir := b.TempDir()
	note := filepath.Join(dir, "time")
	must(b, os.WriteFile(filepath.Join(dir, "rsync"), fmt.Appendf(nil, `#!/bin/bash
[ "$1" = --server ] || exec %[1]s "$@"
TIMEFORMAT='%%Us %%Ss'
{ time %[1]s "$@" 2>/dev/null; } 2>%[2]s.new
mv %[2]s.new %[2]s
`, rsync, note), 0o755))
	b.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return func() (sum time.Duration) {
		var text []byte
		testenv.Until(b, "the sender has ended", func() bool {
			text, err = os.ReadFile(note)
			return err == nil
		})
		must(b, os.Remove(note))
		for field := range strings.FieldsSeq(string(text)) {
			part, err := time.ParseDuration(field)
			must(b, err)
			sum += part
		}
		return sum
	}
}
