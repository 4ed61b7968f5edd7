package standby_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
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
