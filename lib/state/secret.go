package state

import (
	"context"
	"database/sql"
	"errors"
)

// Secrets is what a push stores about its sensitive files, outside the log.
type Secrets struct {
	Paths    []string          // these stay sensitive for good
	Contents map[string][]byte // by keyed digest; they are kept until every member has run the push
}

// saveSecrets stores the secrets of the push that ends with entry seq.
func (t *tx) saveSecrets(seq uint64, secrets Secrets) error {
	for _, path := range secrets.Paths {
		if err := t.exec(`INSERT OR IGNORE INTO secret_path VALUES (?)`, []byte(path)); err != nil {
			return err
		}
	}
	for digest, content := range secrets.Contents {
		err := t.exec(`REPLACE INTO pending_secret VALUES (?, ?, coalesce(?, x''))`, []byte(digest), seq, content)
		if err != nil {
			return err
		}
	}
	return nil
}

// SecretPaths returns the paths that were once pushed with --sensitive.
func (s *Store) SecretPaths(ctx context.Context) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT path FROM secret_path`)
}

// PendingSecret returns the content of a secret that some member has yet to install.
func (s *Store) PendingSecret(ctx context.Context, digest []byte) (content []byte, found bool, err error) {
	err = s.view(ctx, func(t *tx) error {
		return t.row(`SELECT content FROM pending_secret WHERE digest = ?`, []any{digest}, []any{&content})
	})
	if errors.Is(err, sql.ErrNoRows) {
		return nil, false, nil
	}
	return content, err == nil, err
}

// erasePendingSecrets erases the secrets of the entries up to seq, unless the manager has yet to run one of those. It
// reports whether there were any.
func (t *tx) erasePendingSecrets(seq uint64) (bool, error) {
	return t.changes(`DELETE FROM pending_secret WHERE seq <= ? AND seq NOT IN (`+inBacklog+`)`, seq)
}
