package state

import (
	"context"
	"database/sql"
	"errors"

	"iwx/lib/converge"
)

// ProfileJournal implements converge.Journal: it has this server's profile, and the items that
// were applied.
type ProfileJournal struct{ store *Store }

var _ converge.Journal = ProfileJournal{}

// Profile returns the journal of this server's profile.
func (s *Store) Profile() ProfileJournal { return ProfileJournal{s} }

// Load implements converge.Journal.
func (j ProfileJournal) Load(ctx context.Context) (*converge.Saved, error) {
	saved := &converge.Saved{}
	err := j.store.view(ctx, func(t *tx) error {
		err := t.row(`SELECT version, document, status FROM profile`, nil, []any{&saved.Desired.Version, asJSON(&saved.Desired.Document), asJSON(&saved.Status)})
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return err
		}
		saved.Begun, err = all(t, func(item *converge.Item) []any { return []any{&item.Kind, &item.Name, asJSON(&item.Spec)} },
			`SELECT kind, name, spec FROM profile_item ORDER BY id`)
		return err
	})
	return saved, err
}

// Receive implements converge.Journal.
func (j ProfileJournal) Receive(ctx context.Context, rev converge.Revision) error {
	return j.store.set(ctx, `INSERT INTO profile (id, version, document) VALUES (1, ?, ?)
		ON CONFLICT (id) DO UPDATE SET version = excluded.version, document = excluded.document`, rev.Version, jsonText{rev.Document})
}

// Begin implements converge.Journal.
func (j ProfileJournal) Begin(ctx context.Context, item converge.Item) error {
	return j.store.set(ctx, `INSERT INTO profile_item (kind, name, spec) VALUES (?, ?, ?)
		ON CONFLICT (kind, name) DO UPDATE SET spec = excluded.spec`, item.Kind, item.Name, string(item.Spec))
}

// End implements converge.Journal.
func (j ProfileJournal) End(ctx context.Context, item converge.Item) error {
	return j.store.set(ctx, `DELETE FROM profile_item WHERE kind = ? AND name = ?`, item.Kind, item.Name)
}

// Report implements converge.Journal.
func (j ProfileJournal) Report(ctx context.Context, status converge.Status) error {
	return j.store.set(ctx, `UPDATE profile SET status = ?`, jsonText{status})
}

// Replace deletes the profile, and records items, in their order, as the ones applied to this server.
func (j ProfileJournal) Replace(ctx context.Context, items []converge.Item) error {
	return j.store.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		if err := t.execAll([]string{`DELETE FROM profile`, `DELETE FROM profile_item`}); err != nil {
			return err
		}
		for _, item := range items {
			if err := t.exec(`INSERT INTO profile_item (kind, name, spec) VALUES (?, ?, ?)`, item.Kind, item.Name, string(item.Spec)); err != nil {
				return err
			}
		}
		return nil
	})
}
