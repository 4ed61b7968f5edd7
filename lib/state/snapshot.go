package state

import (
	"context"
	"time"
)

// Snapshot describes this server's last runs of iwx-backup create.
type Snapshot struct {
	Repository string
	At         time.Time // of the last one that succeeded; zero if none has
	FailedAt   time.Time // of a later one that failed, or At if that had a warning; else zero
	Error      string    // the error or warning
	Began      time.Time // the last run, even if it has not ended; until one succeeds, the first
	Pruned     time.Time // when expired snapshots were last removed
	MailMarked bool      // the mailboxes' directory has had its marker file
}

// SetSnapshot saves the state of the snapshots.
func (s *Store) SetSnapshot(ctx context.Context, n Snapshot) error {
	return s.set(ctx, `INSERT OR REPLACE INTO snapshot (id, repository, at, failed_at, error, began, pruned, mail_marked) VALUES (1, ?, ?, ?, ?, ?, ?, ?)`,
		n.Repository, millis(n.At), millis(n.FailedAt), n.Error, millis(n.Began), millis(n.Pruned), n.MailMarked)
}

// LastSnapshot returns the state of the snapshots in a repository. If there was no run, only Repository and
// MailMarked are set.
func (s *Store) LastSnapshot(ctx context.Context, repository string) (Snapshot, error) {
	row := func(n *Snapshot) []any {
		return []any{&n.Repository, asTime(&n.At), asTime(&n.FailedAt), &n.Error, asTime(&n.Began), asTime(&n.Pruned), &n.MailMarked}
	}
	n, err := first(getAll(ctx, s, row, `SELECT repository, at, failed_at, error, began, pruned, mail_marked FROM snapshot`))
	if n == nil {
		return Snapshot{Repository: repository}, err
	}
	if n.Repository != repository {
		return Snapshot{Repository: repository, MailMarked: n.MailMarked}, err
	}
	return *n, err
}

// The results of a Verification.
const (
	VerifiedOK       = "ok"
	VerifiedRepaired = "repaired" // it was damaged, and is intact now
	VerifiedDamaged  = "damaged"  // something in it cannot be restored
	VerifiedFailed   = "failed"   // it could not be read
)

// Verification is the last result of verifying one part of a repository.
type Verification struct {
	Part   int // 0 stands for the repository as a whole
	At     time.Time
	Result string
	Detail string
}

// Verifications returns the results for the parts of a repository that have been verified, by part.
func (s *Store) Verifications(ctx context.Context, repository string) ([]Verification, error) {
	row := func(v *Verification) []any { return []any{&v.Part, asTime(&v.At), &v.Result, &v.Detail} }
	return getAll(ctx, s, row, `SELECT part, at, result, detail FROM verification WHERE repository = ? ORDER BY part`, repository)
}

// SetVerifications replaces the results for some parts of a repository, and drops those of other repositories.
func (s *Store) SetVerifications(ctx context.Context, repository string, list []Verification) error {
	return s.update(ctx, func(t *tx) error {
		err := t.exec(`DELETE FROM verification WHERE repository <> ?`, repository)
		for _, v := range list {
			if err == nil {
				err = t.exec(`INSERT OR REPLACE INTO verification VALUES (?, ?, ?, ?, ?)`, repository, v.Part, millis(v.At), v.Result, v.Detail)
			}
		}
		return err
	})
}

// SetMailLost notes that this manager is restored without the cluster's mailboxes. An earlier loss stays noted
// until MailRecovered.
func (s *Store) SetMailLost(ctx context.Context, at time.Time) error {
	return s.set(ctx, `INSERT INTO mail_lost (id, at) VALUES (1, ?) ON CONFLICT DO NOTHING`, millis(at))
}

// MailLost returns when the mailboxes were lost that are still missing, the zero time if none are.
func (s *Store) MailLost(ctx context.Context) (at time.Time, err error) {
	err = s.getRow(ctx, `SELECT coalesce(max(at), 0) FROM mail_lost`, asTime(&at))
	return at, err
}

// MailRecovered notes that the mailboxes are back.
func (s *Store) MailRecovered(ctx context.Context) error { return s.set(ctx, `DELETE FROM mail_lost`) }
