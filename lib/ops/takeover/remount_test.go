package takeover

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"iwx/lib/converge/storage"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

type silent struct{ quiet }

func (silent) AnnounceIfSlow(string) func() { return func() {} }

// TestShareOnOwnDisk moves a real file system into the mirror, and mounts it again as a boot would.
func TestShareOnOwnDisk(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "mkfs.ext4")
	root := t.TempDir()
	runtime.LockOSThread() // the thread ends with the test, and its mounts with it
	if err := syscall.Unshare(syscall.CLONE_NEWNS); err != nil {
		t.Fatal(err)
	}
	sh := func(script string) {
		t.Helper()
		if out, err := exec.Command("sh", "-exc", "cd $0; "+script, root, root+"/srv/iwx", root+"/mirror/files/srv/iwx").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	sh(`mount --make-rprivate /; mkdir -p etc $1 $2; touch $1/hidden $2/stale
		truncate -s 16M disk; mkfs.ext4 -q disk; mount -o loop disk $1; touch $1/page`)
	defer sh(`umount -l $1 $2 || true`)
	r := &rejoining{Host: &setup.Host{Ctx: t.Context(), Server: &local.Server{Caller: local.Caller{UI: silent{}}, Paths: host.At(root)}}}
	r.Config.Standby.Directory, r.plan = "/mirror", rejoinPlan{Disks: []string{"/srv/iwx"}, Aside: root + "/aside"}
	for fstab, want := range map[string]string{
		`#$0/disk $1 ext4 loop`:                           "it is not in ",
		`$0/disk $1 ext4 loop\n$1/home $0/home none bind`: "is in the way",
		`$0/missing $1 ext4 loop`:                         "that failed",
	} {
		sh(`printf "` + fstab + `\n" | tee before >etc/fstab`)
		if err := r.moveShare("/srv/iwx"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", fstab, err)
		}
		sh(`cmp before etc/fstab; test -e $1/page`)
	}
	const fstab = `printf "# $1\n$0/disk\t%s  ext4 loop 0 2\nnone $1-other tmpfs noauto\n" `
	sh(fstab + `$1/ >etc/fstab`)
	for range 2 {
		if err := r.moveShare("/srv/iwx"); err != nil {
			t.Fatal(err)
		}
		sh(fstab + `$2 | cmp - etc/fstab; ls $2/page aside/srv/iwx/stale aside/srv/iwx.hidden/hidden; test ! -e $1/page`)
		sh(`umount $2; mount --all --fstab etc/fstab`)
	}
}

// A share that should be mounted shows stale files while it is not.
func TestAShareThatIsNotMountedIsRefused(t *testing.T) {
	root := t.TempDir()
	r := &rejoining{Host: &setup.Host{Server: &local.Server{Paths: host.At(root)}}}
	r.Config.Standby.Directory = "/mirror"
	share, mirror := root+"/srv/iwx", root+"/mirror/files/srv/iwx"
	unit := filepath.Join(storage.UnitDir, "srv-iwx.mount")
	for _, tt := range []struct{ file, text, want string }{
		{"etc/fstab", "/dev/vda1 / ext4\n", ""},
		{"etc/fstab", "/dev/vdb1 " + mirror + " ext4\n", ""},
		{"etc/fstab", "/dev/vdb1 " + share + " ext4 nofail\n", "but is not mounted"},
		{unit, mirrorUnit(mirror, "/srv/iwx"), "is not mounted at"},
	} {
		file := filepath.Join(root, tt.file)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(tt.text), 0o644)); err != nil {
			t.Fatal(err)
		}
		if err := r.checkNotHidden("/srv/iwx"); (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%q: %v", tt.text, err)
		}
	}
}
