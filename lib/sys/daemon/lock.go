package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
)

// Lock makes sure that only one daemon of a unit runs on a server. It locks the file at
// path, and writes the daemon's process id into it, until the returned file is closed or
// the process ends. The file stays. If another process has the lock, the error names that
// process, and has exit code 4.
func Lock(path, unit string) (io.Closer, error) {
	f, err := flock.Open(path)
	if err != nil {
		return nil, fmt.Errorf("lock: %w", err)
	}
	err = flock.TryLock(f)
	if errors.Is(err, flock.ErrTaken) {
		defer f.Close()
		holder := "another process"
		text, _ := io.ReadAll(io.LimitReader(f, 32))
		if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
			holder = fmt.Sprintf("process %d", pid)
		}
		return nil, fault.Hint(fault.New(fault.Busy, "%s is held by %s: the daemon is already running", path, holder),
			"systemctl status %s", unit)
	}
	if err == nil {
		err = f.Truncate(0)
	}
	if err == nil {
		_, err = f.WriteString(strconv.Itoa(os.Getpid()) + "\n")
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("lock: %w", err)
	}
	return f, nil
}

// Reload has the daemon with a run directory and a lock file read its settings again. It does nothing if the
// daemon is not running.
func Reload(dir, lock string) error {
	if !Alive(dir) {
		return nil
	}
	text, err := os.ReadFile(lock)
	if err != nil {
		return err
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || pid <= 0 {
		return nil // it is starting, and has yet to write its pid
	}
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("cannot reload process %d: %w", pid, err)
	}
	return nil
}

// lockEvery is the interval at which WaitLock tries to lock.
const lockEvery = 20 * time.Millisecond

// WaitLock waits for the lock of the file at path, which keeps apart the processes of this
// server that do the same kind of work. The lock lasts until the file is closed here and in
// the children that were given it, or these processes end. After limit it fails with code
// Busy, and doing says in the error what the other process does: "changing sites".
func WaitLock(ctx context.Context, path string, limit time.Duration, doing string) (*os.File, error) {
	if err := atomicfile.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	f, err := flock.Open(path)
	if err != nil {
		return nil, fmt.Errorf("lock: %w", err)
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err = flock.Retry(limited, lockEvery, func() error { return flock.TryLock(f) })
	if err == nil {
		return f, nil
	}
	f.Close()
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("another process is still %s: %w", doing, ctx.Err())
	case limited.Err() != nil:
		return nil, fault.New(fault.Busy, "another process has been %s for %s", doing, limit)
	}
	return nil, err
}
