package state

import (
	"context"
	"time"

	"iwx/lib/sys/wait"
)

// Backup is the daily backup that the manager made last.
type Backup struct {
	Name   string // of the file
	Size   int64  // bytes
	SHA256 string // hexadecimal
	At     time.Time

	Standby string // the recipient that can open it, beside the recovery key
}

// SetBackup notes the backup that was made last, when it is on the disk.
func (s *Store) SetBackup(ctx context.Context, b Backup) error {
	return s.set(ctx, `INSERT INTO backup (id, name, size, sha256, at, standby) VALUES (1, ?, ?, ?, ?, ?)
		ON CONFLICT (id) DO UPDATE SET name = excluded.name, size = excluded.size, sha256 = excluded.sha256, at = excluded.at, standby = excluded.standby`,
		b.Name, b.Size, b.SHA256, millis(b.At), b.Standby)
}

// NeedsBackup reports whether the cluster has members and needs a new backup: there is none, the standby
// cannot open it, or it is older than all members. A manager restored from such a backup would know no node
// to recover from.
func (s *Store) NeedsBackup(ctx context.Context, now time.Time) (lacks bool, err error) {
	var joined, made int64
	err = s.getRow(ctx, `SELECT coalesce(min(joined_at), 0), (SELECT coalesce(max(at), 0) FROM backup),
		EXISTS (SELECT 1 FROM standby WHERE recipient <> '' AND recipient <> (SELECT coalesce(max(standby), '') FROM backup))
		FROM node WHERE membership = 'member'`, &joined, &made, &lacks)
	lacks = joined != 0 && (lacks || made == 0 || wait.NewestFirst(time.UnixMilli(joined), time.UnixMilli(made), now) < 0)
	return lacks, err
}

// LastBackup returns the backup that was noted last, nil if there is none. The
// file may be gone, also because this state is itself of a backup.
func (s *Store) LastBackup(ctx context.Context) (*Backup, error) {
	return first(getAll(ctx, s, func(b *Backup) []any { return []any{&b.Name, &b.Size, &b.SHA256, asTime(&b.At), &b.Standby} }, `SELECT name, size, sha256, at, standby FROM backup`))
}
