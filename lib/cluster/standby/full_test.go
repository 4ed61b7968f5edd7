package standby

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster/standby/changes"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/testenv"
)

// TestFullMirror checks that a full mirror takes no new file, and recovers when a file is deleted on the manager.
func TestFullMirror(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "rsync")
	share, to, run := t.TempDir(), t.TempDir(), t.TempDir()
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	runtime.LockOSThread() // The mount namespace ends with this thread.
	must(unix.Unshare(unix.CLONE_NEWNS))
	must(unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	must(unix.Mount("none", to, "tmpfs", 0, "size=4m"))
	defer unix.Unmount(to, unix.MNT_DETACH)
	must(os.WriteFile(share+"/"+marker, nil, 0o600), os.WriteFile(share+"/new", []byte("x"), 0o600),
		os.WriteFile(to+"/"+marker, nil, 0o600), os.WriteFile(to+"/large", make([]byte, 4050<<10), 0o600))

	m := &Mirror{Log: slog.New(slog.DiscardHandler)}
	m.Open = func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		return Serve(ctx, run, share, full, Urgent, m.Log)
	}
	apply := func() error {
		return m.apply(t.Context(), share, to, &Position{}, &changes.Batch{Copy: []string{"new"}, Remove: []string{"large"}}, false)
	}
	if err := apply(); !strings.Contains(fmt.Sprint(err), "apart from the reserve") || atomicfile.Exists(to+"/new") {
		t.Fatalf("the full mirror has not refused the file: %v", err)
	}
	if err := apply(); err != nil || !atomicfile.Exists(to+"/new") {
		t.Fatalf("the mirror has not recovered: %v", err)
	}
}
