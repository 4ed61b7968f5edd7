package queued

import (
	"context"
	"encoding/gob"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/changes"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/wait"
)

// journals has the manager's record of changes for each share that the standby has asked about.
type journals struct {
	sync.Mutex
	open   map[string]*changes.Journal
	failed map[string]string // why a share cannot be watched, as last logged
}

// watchShares keeps the kernel's queues short, and ends the journals when the standby goes.
func (m *managerDaemon) watchShares(ctx context.Context) error {
	for pause := time.Second; wait.Sleep(ctx, pause) == nil; {
		pause = time.Second
		m.journals.Lock()
		for share, j := range m.journals.open {
			if c := m.read.Load(); c.Standby.Node == "" || !c.Config.Standby.Continuous || !slices.Contains(c.Mirrored(), share) {
				j.Close()
				delete(m.journals.open, share)
				continue
			}
			j.Drain()
			pause = 200 * time.Millisecond
		}
		m.journals.Unlock()
	}
	return nil
}

// journal returns the journal of a share, or nil if the standby has to scan it.
func (m *managerDaemon) journal(share string) *changes.Journal {
	if c := m.read.Load(); c == nil || !c.Config.Standby.Continuous || !slices.Contains(c.Mirrored(), share) {
		return nil
	}
	all, path := &m.journals, filepath.Join("/", m.Root, share)
	all.Lock()
	defer all.Unlock()
	if all.open == nil {
		all.open, all.failed = map[string]*changes.Journal{}, map[string]string{}
	}
	if j := all.open[share]; j != nil && j.Covers(path) {
		return j
	} else if j != nil {
		j.Close()
		delete(all.open, share)
	}
	j, err := changes.Watch(path, share != mailserver.Mailboxes)
	if err == nil {
		all.open[share] = j
	} else if all.failed[share] != err.Error() {
		all.failed[share] = err.Error()
		m.log.Info("cannot watch a share for changes; the standby scans it at standby.interval", "share", share, "reason", err)
	}
	return j
}

// serveChanges answers the standby's query. In a switchover, it stops mail before it lists the mailboxes.
func (m *managerDaemon) serveChanges(q standby.Query) (*os.File, error) {
	j := m.journal(q.Share)
	if j == nil {
		return nil, cluster.Refuse(cluster.RefusedMalformed, "", "the manager does not watch %.120q", q.Share)
	}
	var batch *changes.Batch
	if q.Preview {
		batch = j.Preview()
	} else if !q.All {
		batch = j.Take(q.Cursor, false, m.ctx.Now())
	}
	if batch == nil && !q.All {
		return nil, nil
	}
	return m.converse("the list of changes", func(conn *os.File) error {
		if stop := m.beforeMailCopy.Load(); stop != nil && q.All && q.Share == mailserver.Mailboxes {
			if err := (*stop)(); err != nil {
				return err
			}
		}
		if q.All {
			batch = j.Take(q.Cursor, true, m.ctx.Now())
		}
		return gob.NewEncoder(conn).Encode(batch)
	})
}
