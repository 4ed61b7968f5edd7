package state

import (
	"bytes"
	"crypto/sha256"
	"database/sql"
	"errors"

	"iwx/lib/queue"
)

// A cron job pushes the same files again and again, so the body of a push is stored in pieces, and each piece only once.
// The log has a stub in its place. Nothing outside this package sees that: records are read with their whole bodies.

// minPiece is the size in bytes from which a file gets a piece of its own. Smaller pushes are not divided at all.
const minPiece = 1024

// divide returns the pieces of a record's body and the stub that stands for them, or nil if the body is stored whole.
func divide(r *queue.Record) (pieces [][]byte, stub []byte) {
	if r.Kind != queue.KindCommand || len(r.Body) < minPiece || r.IsChange() {
		return nil, nil
	}
	command, err := queue.DecodeCommand(r.Body)
	if err != nil || command.Sensitive {
		return nil, nil
	}
	push := command.Push()
	if push == nil {
		return nil, nil
	}
	stub, err = command.Stub()
	if err != nil || len(stub) >= minPiece {
		return nil, nil
	}

	// The first piece has the list of files, and the last one the time. Small files that follow each other share one.
	offset := bytes.Index(r.Body, command.Stdin)
	cuts := []int{0, offset}
	for _, item := range push.Items {
		if item.Kind != queue.ItemFile || item.Secret { // Only the others are in the standard input.
			continue
		}
		size := len(item.Content)
		if size >= minPiece {
			cuts = append(cuts, offset, offset+size)
		}
		offset += size
	}
	cuts = append(cuts, offset, len(r.Body))
	for i := 1; i < len(cuts); i++ {
		if cuts[i] > cuts[i-1] {
			pieces = append(pieces, r.Body[cuts[i-1]:cuts[i]])
		}
	}
	return pieces, stub
}

// insertPieces stores the pieces of entry seq.
func (t *tx) insertPieces(seq uint64, pieces [][]byte) error {
	for position, content := range pieces {
		digest := sha256.Sum256(content)
		var id int64
		err := t.row(`SELECT id FROM piece WHERE digest = ?`, []any{digest[:]}, []any{&id})
		if errors.Is(err, sql.ErrNoRows) {
			err = t.row(`INSERT INTO piece (digest, content) VALUES (?, ?) RETURNING id`, []any{digest[:], content}, []any{&id})
		}
		if err != nil {
			return err
		}
		if err := t.exec(`INSERT INTO log_piece (seq, position, piece) VALUES (?, ?, ?)`, seq, position, id); err != nil {
			return err
		}
	}
	return nil
}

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
