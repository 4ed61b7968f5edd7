package state

import (
	"context"
	"database/sql"
	"errors"
)

// Files is what a push stores on the manager, outside the log.
type Files struct {
	Contents    map[string][]byte // by short digest
	IsTracked   bool              // otherwise they are only kept until every member has run the push
	SecretPaths []string          // these stay sensitive for good
}

// saveFiles stores the files of the push with number seq.
func (t *tx) saveFiles(seq uint64, files Files) error {
	for _, path := range files.SecretPaths {
		if err := t.exec(`INSERT OR IGNORE INTO secret_path VALUES (?)`, []byte(path)); err != nil {
			return err
		}
	}
	for digest, content := range files.Contents {
		err := t.exec(`INSERT INTO file_content VALUES (?, ?, ?, coalesce(?, x''))
			ON CONFLICT DO UPDATE SET seq = max(seq, excluded.seq), tracked = tracked OR excluded.tracked`,
			[]byte(digest), seq, files.IsTracked, content)
		if err != nil {
			return err
		}
	}
	return nil
}

// RefillFiles stores contents of the push with number seq that this manager has lacked.
func (s *Store) RefillFiles(ctx context.Context, seq uint64, files Files) error {
	return s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		return t.saveFiles(seq, files)
	})
}

// SecretPaths returns the paths that were once pushed with --sensitive.
func (s *Store) SecretPaths(ctx context.Context) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT path FROM secret_path`)
}

// FileContent returns the content that has a short digest.
func (s *Store) FileContent(ctx context.Context, digest []byte) (content []byte, found bool, err error) {
	err = s.view(ctx, func(t *tx) error {
		return t.row(`SELECT content FROM file_content WHERE digest = ?`, []any{digest}, []any{&content})
	})
	if errors.Is(err, sql.ErrNoRows) {
		return nil, false, nil
	}
	return content, err == nil, err
}

// StoredDigests returns the digests of all contents.
func (s *Store) StoredDigests(ctx context.Context) (map[string]bool, error) {
	return getPairs[string, bool](ctx, s, `SELECT digest, true FROM file_content`)
}

// eraseDelivered erases the contents of the one-off pushes up to seq, unless the manager has yet to run one of those. It
// reports whether there were any.
func (t *tx) eraseDelivered(seq uint64) (bool, error) {
	return t.changes(`DELETE FROM file_content WHERE NOT tracked AND seq <= ? AND seq NOT IN (`+inBacklog+`)`, seq)
}
