package state

import (
	"bytes"
	"crypto/sha256"

	"iwx/lib/queue"
)

// Release 0.2.3587 has stored the body of a push in pieces, and each piece only once. The log has a stub in its place.
// Nothing outside this package sees that: records are read with their whole bodies.

// minPiece is the size in bytes from which a push was divided. Every stub is shorter.
const minPiece = 1024

// assemble replaces the stub of a record that is stored in pieces by its body. A stub is short, and lacks the digest of
// the record, so other records cost no query.
func (t *tx) assemble(r *queue.Record) error {
	if r.Body == nil || len(r.Body) >= minPiece || sha256.Sum256(r.Body) == r.Digest {
		return nil
	}
	pieces, err := all(t, column[[]byte], `SELECT content FROM log_piece JOIN piece ON id = piece WHERE seq = ? ORDER BY position`, r.Seq)
	if pieces != nil {
		r.Body = bytes.Join(pieces, nil)
	}
	return err
}
