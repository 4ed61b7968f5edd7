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
	err = s.view(ctx, func(t *tx) error {
		var joined, made int64
		err := t.row(`SELECT coalesce(min(joined_at), 0), (SELECT coalesce(max(at), 0) FROM backup),
			EXISTS (SELECT 1 FROM standby WHERE recipient <> '' AND recipient <> (SELECT coalesce(max(standby), '') FROM backup))
			FROM node WHERE membership = 'member'`, nil, []any{&joined, &made, &lacks})
		lacks = joined != 0 && (lacks || made == 0 || wait.NewestFirst(time.UnixMilli(joined), time.UnixMilli(made), now) < 0)
		return err
	})
	return lacks, err
}

// LastBackup returns the backup that was noted last, nil if there is none. The
// file may be gone, also because this state is itself of a backup.
func (s *Store) LastBackup(ctx context.Context) (*Backup, error) {
	return first(getAll(ctx, s, func(b *Backup) []any { return []any{&b.Name, &b.Size, &b.SHA256, asTime(&b.At), &b.Standby} }, `SELECT name, size, sha256, at, standby FROM backup`))
}

// Snapshot describes this server's last snapshots of files.
type Snapshot struct {
	Repository string
	At         time.Time // of the last one that succeeded; zero: none has
	FailedAt   time.Time // of a later one that failed; zero: none has
	Error      string    // why
	Began      time.Time // the last run, even if it has not ended
}

// SetSnapshot saves the state of the snapshots.
func (s *Store) SetSnapshot(ctx context.Context, n Snapshot) error {
	return s.set(ctx, `INSERT INTO snapshot (id, repository, at, failed_at, error, began) VALUES (1, ?, ?, ?, ?, ?)
		ON CONFLICT (id) DO UPDATE SET repository = excluded.repository, at = excluded.at, failed_at = excluded.failed_at, error = excluded.error, began = excluded.began`,
		n.Repository, millis(n.At), millis(n.FailedAt), n.Error, millis(n.Began))
}

// LastSnapshot returns the state of the snapshots in a repository. Only Repository is set if there was no
// run.
func (s *Store) LastSnapshot(ctx context.Context, repository string) (Snapshot, error) {
	row := func(n *Snapshot) []any {
		return []any{&n.Repository, asTime(&n.At), asTime(&n.FailedAt), &n.Error, asTime(&n.Began)}
	}
	n, err := first(getAll(ctx, s, row, `SELECT repository, at, failed_at, error, began FROM snapshot WHERE repository = ?`, repository))
	if n == nil {
		return Snapshot{Repository: repository}, err
	}
	return *n, err
}

// SetMailLost notes that this manager is restored without the cluster's mailboxes. An earlier loss stays noted
// until MailRecovered.
func (s *Store) SetMailLost(ctx context.Context, at time.Time) error {
	return s.set(ctx, `INSERT INTO mail_lost (id, at) VALUES (1, ?) ON CONFLICT DO NOTHING`, millis(at))
}

// MailLost returns when the mailboxes were lost that are still missing, the zero time if none are.
func (s *Store) MailLost(ctx context.Context) (at time.Time, err error) {
	list, err := getAll(ctx, s, func(at *time.Time) []any { return []any{asTime(at)} }, `SELECT at FROM mail_lost`)
	if len(list) > 0 {
		at = list[0]
	}
	return at, err
}

// MailRecovered notes that the mailboxes are back.
func (s *Store) MailRecovered(ctx context.Context) error { return s.set(ctx, `DELETE FROM mail_lost`) }
