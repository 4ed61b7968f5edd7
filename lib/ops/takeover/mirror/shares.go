package mirror

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"iwx/lib/cluster/standby/changes"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/wait"
)

// Shares looks after the manager's mirrored shares. It keeps a journal of changes for each one that the standby asks about.
type Shares struct {
	Server  *local.Server
	Log     *slog.Logger
	Cluster func() *desired.Cluster // nil while unknown

	mu     sync.Mutex
	open   map[string]*changes.Journal
	failed map[string]string // why a share cannot be watched, as last logged
}

// Watch keeps the kernel's queues of changes short, and closes journals that are no longer needed. It returns when there
// is no standby.
func (s *Shares) Watch(ctx context.Context) error {
	for pause := time.Second; wait.Sleep(ctx, wait.Beat(pause)) == nil; {
		pause = time.Second
		c := s.Cluster()
		s.mu.Lock()
		for share, j := range s.open {
			if c != nil && (c.Standby.Node == "" || !c.Config.Standby.Continuous || !slices.Contains(c.Mirrored(), share)) {
				j.Close()
				delete(s.open, share)
				continue
			}
			j.Drain()
			pause = 200 * time.Millisecond
		}
		s.mu.Unlock()
		if c != nil && c.Standby.Node == "" {
			break
		}
	}
	return nil
}

// journal returns the journal of a share, or nil if the standby has to scan it.
func (s *Shares) journal(share string) *changes.Journal {
	if c := s.Cluster(); c == nil || !c.Config.Standby.Continuous || !slices.Contains(c.Mirrored(), share) {
		return nil
	}
	path := filepath.Join("/", s.Server.Root, share)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open, s.failed = map[string]*changes.Journal{}, map[string]string{}
	}
	if j := s.open[share]; j != nil && j.Covers(path) {
		return j
	} else if j != nil {
		j.Close()
		delete(s.open, share)
	}
	j, err := changes.Watch(path, share != mailserver.Mailboxes)
	if err == nil {
		s.open[share] = j
	} else if s.failed[share] != err.Error() {
		s.failed[share] = err.Error()
		s.Log.Info("cannot watch a share for changes; the standby scans it at standby.interval", "share", share, "reason", err)
	}
	return j
}

// Flush writes the shares to disk if there is a standby. What the nodes write is on disk when
// they close the file, but the kernel keeps what the manager's own PHP and SFTP write in memory for half a minute.
// After a power cut, those files would be empty, and the mirror may not have them yet.
func (s *Shares) Flush(context.Context) (err error) {
	c := s.Cluster()
	if c == nil || c.Standby.Node == "" || s.Server.Sandboxed() {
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
}
