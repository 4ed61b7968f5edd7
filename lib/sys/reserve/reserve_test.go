package reserve

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

func TestChanges(t *testing.T) {
	for _, tt := range []struct {
		name, options  string
		free, reserved uint64
		uid, gid       uint32
		want           string
	}{
		{"a stock node", "rw", 9 << 30, 1 << 30, 0, 0, ""},
		{"a cloud image", "rw", 9 << 30, 16 << 20, 0, 0, "[tune2fs -r 262145 /dev/x]"},
		{"the reserve is in use", "rw,resuid=7,resgid=10", 0, 1 << 20, 7, 10, ""},
		{"another group", "rw,resgid=101", 9 << 30, 1 << 30, 7, 10, "[tune2fs -u 7 /dev/x][tune2fs -g 10 /dev/x]"},
	} {
		v := volume{host.Filesystem{Size: 20 << 30, Free: tt.free, Reserved: tt.reserved}, host.Mount{Shared: tt.options}, "/dev/x", 4096}
		got := ""
		for _, c := range v.changes(tt.uid, tt.gid) {
			got += fmt.Sprint(c.commands[0])
		}
		if got != tt.want {
			t.Errorf("%s: got %s", tt.name, got)
		}
	}
}

func TestRootFlagLeavesTheMachineAlone(t *testing.T) {
	paths := host.At(t.TempDir())
	if got := changes(paths); got != nil {
		t.Errorf("got %v", got)
	}
	if err := os.MkdirAll(paths.Reserve, 0o700); err != nil || Enabled(paths) {
		t.Errorf("it counts as enabled, or: %v", err)
	}
}

func TestSitesMemory(t *testing.T) {
	for _, gib := range [][5]int64{
		{8, 6, 0, 0, 5}, {8, 1, 5, 5, 5}, {8, 1, 0, 5, 2}, {64, 40, 2, 0, 40},
		{32, 1, 20, 0, 21},  // the first limit on a busy server
		{32, 1, 20, 28, 21}, // MariaDB has grown.
		{32, 0, 21, 21, 21}, // The sites cannot push the limit up.
	} {
		if got := SitesMemory(gib[0]<<30, gib[1]<<30, gib[2]<<30, gib[3]<<30); got != gib[4]<<30 {
			t.Errorf("%v: got %d", gib, got)
		}
	}
}

// smallDisk returns an empty file system of 64 MiB with 3,000 inodes. It is mounted nowhere, so nothing is left behind.
func smallDisk(t *testing.T) string {
	testenv.NeedRoot(t)
	config, err := unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC)
	must(t, err)
	defer unix.Close(config)
	must(t, unix.FsconfigSetString(config, "size", "64m"))
	must(t, unix.FsconfigSetString(config, "nr_inodes", "3000"))
	must(t, unix.FsconfigCreate(config))
	root, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
	must(t, err)
	t.Cleanup(func() { unix.Close(root) })
	return fmt.Sprint("/proc/self/fd/", root)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fill creates files of one size in dir/customer until that fails.
func fill(t *testing.T, dir string, size int64) {
	must(t, os.MkdirAll(dir+"/customer", 0o700))
	for n := 0; allocate(fmt.Sprint(dir, "/customer/", n), size) == nil; n++ {
	}
}

func TestBallast(t *testing.T) {
	for name, size := range map[string]int64{"space": 1 << 20, "inodes": 1} {
		t.Run(name, func(t *testing.T) {
			dir := smallDisk(t)
			b := Ballast{filepath.Join(dir, "ballast"), slog.New(slog.DiscardHandler)}
			expect := func(when string, want int) {
				t.Helper()
				_, err := b.adjust()
				if files, _ := os.ReadDir(b.Dir); err != nil || len(files) != want {
					t.Fatalf("%s: %d files, want %d: %v", when, len(files), want, err)
				}
			}
			expect("not enabled", 0)
			must(t, os.Mkdir(b.Dir, 0o700))
			expect("enabled", 2000)
			for _, left := range []int{1500, 1000, 500, 0, 0} {
				fill(t, dir, size)
				expect("full", left)
			}
			must(t, os.RemoveAll(dir+"/customer"))
			expect("cleaned up", 2000)
		})
	}
}

func TestGuard(t *testing.T) {
	for _, size := range []int64{1 << 20, 1} {
		dir := smallDisk(t)
		ctx, cancel := context.WithTimeout(t.Context(), testenv.Wait())
		defer cancel()
		runs := 0
		for range 2 {
			err := Guard(ctx, dir, func(ctx context.Context) error {
				runs++
				fill(t, dir, size)
				<-ctx.Done()
				return ctx.Err()
			})
			if runs != 1 || !strings.Contains(fmt.Sprint(err), "apart from the reserve") {
				t.Errorf("files of %d bytes: %d runs, %v", size, runs, err)
			}
		}
	}
}
