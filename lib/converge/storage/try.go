package storage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// TryLimit is the time limit for a test mount.
const TryLimit = 8 * time.Second

// Try mounts a source on a new directory below dir and unmounts it again. The error has the text of mount(8). Try ends
// soon after TryLimit, even if the server does not answer. Repeating it is safe.
func Try(ctx context.Context, run command.Func, dir string, m Mount) error {
	return try(ctx, run, dir, TryLimit, m, "ro", func(context.Context, string) error { return nil })
}

// cleanupLimit is how long a test that has ended early may take to remove its files and its mount.
const cleanupLimit = 2 * time.Second

// try makes a test mount, calls use with its mount point, and unmounts it.
func try(ctx context.Context, run command.Func, dir string, limit time.Duration, m Mount, access string,
	use func(ctx context.Context, point string) error) error {
	// Only the limit interrupts mount(8), because its helper would go on and leave the mount behind.
	limited, stop := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := reach(ctx, m); err != nil {
		return err
	}
	done := panics.Start(func() error {
		return tryAt(limited, run, dir, m, access, func(point string) error { return use(ctx, point) })
	})
	select {
	case err := <-done:
		if err == nil || limited.Err() == nil {
			return err
		}
	case <-limited.Done():
		select {
		case <-done:
		case <-time.After(cleanupLimit): // The mount command may not even be killable.
		}
	}
	return fmt.Errorf("%s did not respond within %s", m.Source, limit)
}

// reach fails quickly if a mount cannot work.
func reach(ctx context.Context, m Mount) error {
	if m.isCeph() {
		_, err := exec.LookPath("mount.ceph")
		return fault.Hint(map[bool]error{true: errors.New("mount.ceph is not installed")}[err != nil], "iwx-cluster-setup install ceph")
	}
	return fault.Wrap(sockets.TryDial(ctx, "tcp", Endpoint(m.Source), TryLimit/2), "the NFS server is not responding")
}

// tryAt mounts a source on a new directory below dir while use runs.
func tryAt(ctx context.Context, run command.Func, dir string, m Mount, access string, use func(point string) error) error {
	point, err := os.MkdirTemp(dir, "iwx-mount-")
	if err != nil {
		return err
	}
	// These options make a test mount fail instead of wait. timeo is in tenths of a second, retry in minutes, nfs(5).
	keyFile, extra := point+".key", []string{access, "noexec", "nosharecache", "soft", "timeo=20", "retrans=2", "retry=0"}
	if m.isCeph() {
		extra = []string{access, "noexec", "noshare", "mount_timeout=5"}
		err = os.WriteFile(keyFile, []byte(m.Ceph.Secret), 0o600)
		defer os.Remove(keyFile)
	}
	if err == nil {
		_, err = run(ctx, "mount", "-t", m.kind(), "-o", m.options(keyFile, extra...), m.Source, point)
	}
	if exit, _ := errors.AsType[*exec.ExitError](err); exit != nil && m.isCeph() {
		err = fmt.Errorf("client.%s is refused, or Ceph is not responding: %s", m.Ceph.Name, cmp.Or(lastLine(exit.Stderr), exit.Error()))
		err = cmp.Or(Kernel("").checkKey(m.Ceph), err)
	}
	if err != nil {
		return errors.Join(fault.WithStderr(err), os.Remove(point))
	}
	err = use(point)
	// Unmount also after the time limit.
	_, unmountErr := run(context.WithoutCancel(ctx), "umount", "--lazy", "--no-canonicalize", point)
	return errors.Join(err, unmountErr, os.Remove(point))
}

// lastLine returns the last line of a program's messages. mount.ceph(8) begins with the files that it has not found.
func lastLine(text []byte) string {
	text = bytes.TrimSpace(text)
	return string(text[bytes.LastIndexByte(text, '\n')+1:])
}
