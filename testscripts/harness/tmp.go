package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/sys/unix"
)

// privateTmp moves the script into a mount namespace with a /tmp of its own. Every script has its own $TMPDIR, but
// servers such as MariaDB and PHP-FPM do not always use it.
//
// The namespace belongs to the thread that runs the script, so all programs that it starts inherit it.
func privateTmp(env *testscript.Env) error {
	source, err := os.Getwd()
	if err != nil {
		return err
	}
	runtime.LockOSThread() // The thread is never unlocked, so it exits with the script.
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return err
	}
	shared, err := os.Open("/tmp")
	if err != nil {
		return err
	}
	defer shared.Close()
	if err := unix.Mount("tmpfs", "/tmp", "tmpfs", 0, "mode=1777"); err != nil {
		return err
	}
	env.Defer(func() { _ = unix.Unmount("/tmp", unix.MNT_DETACH) }) // testscript then removes its directory.

	// The script's files, the tools, the source, Go's caches and MySQL stay visible if they are below /tmp.
	keep := append(filepath.SplitList(os.Getenv("PATH")), env.WorkDir, source)
	for _, name := range []string{"HOME", "XDG_CACHE_HOME", "GOCACHE", "GOMODCACHE", "GOPATH", "GOTMPDIR", "IWX_MYSQL"} {
		keep = append(keep, os.Getenv(name))
	}
	for _, path := range keep {
		below, ok := strings.CutPrefix(path, "/tmp/")
		name, _, _ := strings.Cut(below, "/")
		if !ok || os.Mkdir("/tmp/"+name, 0o755) != nil { // It is elsewhere, or already mounted.
			continue
		}
		original := fmt.Sprintf("/proc/thread-self/fd/%d/%s", shared.Fd(), name)
		err := unix.Mount(original, "/tmp/"+name, "", unix.MS_BIND|unix.MS_REC, "")
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}
