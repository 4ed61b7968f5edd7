package storage

import (
	"context"
	"os/exec"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// detachLimit is the time in which a mount is detached, with those that depend on it.
const detachLimit = 30 * time.Second

// release runs a command that may drop the last reference to a mount. The kernel then has that process close the
// NFS session, which takes many minutes if the server is dead. So release kills the command as soon as done reports
// that it has had its effect, or after detachLimit, and does not wait for it to exit.
func release(ctx context.Context, done func() bool, name string, args ...string) {
	ctx, cancel := context.WithTimeout(ctx, detachLimit)
	defer cancel()
	cmd := exec.Command(name, args...)
	if cmd.Start() != nil {
		return
	}
	go panics.Catch(func() error { defer cancel(); return cmd.Wait() })
	_ = wait.Until(ctx, wait.Every(50*time.Millisecond), func() (bool, error) { return done(), nil })
	_ = cmd.Process.Kill() // it may have ended
}

// removeMountPoint removes a directory from which a share has been unmounted, if it is empty. That also detaches the
// copies of the mount in other mount namespaces, such as those of the sites' PHP.
func removeMountPoint(ctx context.Context, path string) {
	release(ctx, func() bool { return atomicfile.IsMissing(path) }, "rmdir", "--", path)
}
