package replication

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/database/recovery"
)

// KeepRelayLogs links each relay log as soon as MariaDB creates it. It returns when this server has no replica.
func (r *Replica) KeepRelayLogs(ctx context.Context) error {
	dir, _ := recovery.RelayLogs(r.read().Own)
	if dir == "" {
		return nil
	}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return err
	}
	events := os.NewFile(uintptr(fd), "inotify")
	defer events.Close()
	if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_CREATE); err != nil {
		return fmt.Errorf("watch %s: %w", dir, err)
	}
	defer context.AfterFunc(ctx, func() { events.Close() })()
	buffer := make([]byte, 4096)
	for {
		own := r.read().Own
		if current, _ := recovery.RelayLogs(own); current != dir {
			return nil
		}
		if err := errors.Join(recovery.LinkRelayLogs(own), recovery.ExpireRelayLogs(own, recovery.KeptRelayLife)); err != nil {
			return err
		}
		_ = events.SetReadDeadline(r.now().Add(10 * time.Second)) // The read fails too if the file is closed.
		_, err := events.Read(buffer)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
	}
}
