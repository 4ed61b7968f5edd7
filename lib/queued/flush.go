package queued

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
)

// flushShares writes the shares to disk every second while there is a standby. What the nodes write is on disk when
// they close the file, but the kernel keeps what the manager's own PHP and SFTP write in memory for half a minute.
// After a power cut, those files would be empty, and the mirror may not have them yet.
func (m *managerDaemon) flushShares(ctx context.Context) error {
	pause := func(err error) time.Duration {
		if err != nil {
			return time.Minute
		}
		return time.Second
	}
	return m.repeat(ctx, "cannot write the shares to disk", pause, func(context.Context) (err error) {
		c := m.read.Load()
		if c == nil || c.Standby.Node == "" || m.Sandboxed() {
			return nil
		}
		for _, share := range c.Mirrored() {
			if share == mailserver.Mailboxes { // Dovecot flushes each message
				continue
			}
			if failed := atomicfile.SyncFileSystem(share); !errors.Is(failed, fs.ErrNotExist) { // the export reports a missing share
				err = errors.Join(err, failed)
			}
		}
		return err
	})
}
