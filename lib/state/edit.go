package state

import (
	"context"
	"database/sql"
)

// BaselineEdit says that a command of the baseline has changed a pushed file on the manager.
type BaselineEdit struct {
	Seq         uint64
	Fingerprint string // of the file as the command has left it
}

// BaselineEdits returns the last edit of each file, by path. It leaves out those of cancelled entries.
func (s *Store) BaselineEdits(ctx context.Context) (map[string]BaselineEdit, error) {
	edits := map[string]BaselineEdit{}
	err := s.view(ctx, func(t *tx) error {
		return t.each(`SELECT path, seq, fingerprint FROM baseline_edit WHERE seq NOT IN (`+voidedEntries+`)`, nil, func(rows *sql.Rows) error {
			var path []byte
			var edit BaselineEdit
			err := rows.Scan(&path, &edit.Seq, &edit.Fingerprint)
			edits[string(path)] = edit
			return err
		})
	})
	return edits, err
}

// RecordBaselineEdits stores the fingerprints, by path, of the files that entry seq has changed.
func (s *Store) RecordBaselineEdits(ctx context.Context, seq uint64, fingerprints map[string]string) error {
	return s.update(ctx, func(t *tx) error {
		for path, fingerprint := range fingerprints {
			err := t.exec(`INSERT INTO baseline_edit VALUES (?, ?, ?)
				ON CONFLICT (path) DO UPDATE SET seq = excluded.seq, fingerprint = excluded.fingerprint`,
				[]byte(path), seq, fingerprint)
			if err != nil {
				return err
			}
		}
		return nil
	})
}
