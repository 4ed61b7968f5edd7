package state

import (
	"context"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/queue"
)

// Epochs returns the epochs of a manager's log with their first positions, in order. The last
// one is in force.
func (s *Store) Epochs(ctx context.Context) ([]cluster.Epoch, error) {
	return getAll(ctx, s, func(e *cluster.Epoch) []any { return []any{&e.Number, &e.Since} }, `SELECT epoch, since FROM epoch ORDER BY epoch`)
}

// Withdrawn returns the records of epochs that Recover has taken back.
func (s *Store) Withdrawn(ctx context.Context) ([]queue.Position, error) {
	return getAll(ctx, s, func(p *queue.Position) []any { return []any{&p.Epoch, &p.Seq, asHash(&p.Hash)} }, `SELECT epoch, seq, hash FROM withdrawn`)
}

// SaveTail adds a page of records to a node's tail, the records that it has and this manager lacks. A page
// that begins with the tail's first record replaces the tail. Of a tail that an operator has given up
// (Accepted), it saves no records. Only tail.First and tail.Last are taken from the caller.
//
// It fails with cluster.ErrOutdatedView if the page no longer belongs there, because a recovery has moved the earlier
// pages into the log. Saving it would leave a gap.
func (s *Store) SaveTail(ctx context.Context, node string, tail cluster.Tail, records []queue.Record) error {
	return s.update(ctx, func(t *tx) error {
		var stored cluster.Tail
		if err := t.row(`SELECT tail FROM node WHERE id = ?`, []any{node}, []any{asJSON(&stored)}); err != nil {
			return err
		}
		if err := t.checkPlace(stored, tail.First, &records[0]); err != nil {
			return err
		}
		tail.Head, tail.Accepted = stored.Head, stored.Accepted
		if tail.Accepted {
			if err := t.giveUpAttempts(tail.First, node); err != nil {
				return err
			}
			return t.setTail(node, tail)
		}
		if records[0].Seq == tail.First {
			if err := t.exec(`DELETE FROM tail WHERE node = ?`, node); err != nil {
				return err
			}
		}
		for i := range records {
			r := &records[i]
			err := t.exec(`INSERT OR REPLACE INTO tail (node, seq, epoch, kind, targets, digest, hash, body, erased) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)`,
				node, r.Seq, r.Epoch, r.Kind, r.Targets, r.Digest[:], r.Hash[:], r.Body, r.Erased)
			if err != nil {
				return err
			}
		}
		if err := t.exec(`UPDATE node SET awaited = ? WHERE id = ? AND awaited > 0`, tail.First, node); err != nil {
			return err
		}
		return t.setTail(node, tail)
	})
}

// checkPlace fails unless the record continues the stored tail, or begins a new one. first is where its tail begins.
func (t *tx) checkPlace(stored cluster.Tail, first uint64, record *queue.Record) error {
	if record.Seq != first {
		if stored.First != first || stored.Last.Seq+1 != record.Seq {
			return cluster.ErrOutdatedView
		}
		return nil
	}
	here, err := t.positionAt(first)
	if err != nil {
		return err
	}
	if here == record.Position() {
		return cluster.ErrOutdatedView
	}
	return nil
}

func (t *tx) setTail(node string, tail cluster.Tail) error {
	return t.exec(`UPDATE node SET tail = ? WHERE id = ?`, jsonText{tail}, node)
}

// Tail returns the records of a node's tail that the node has sent, in order.
func (s *Store) Tail(ctx context.Context, node string) ([]queue.Record, error) {
	return get(ctx, s, func(t *tx) ([]queue.Record, error) { return t.tail(node) })
}

func (t *tx) tail(node string) ([]queue.Record, error) {
	return t.records(`SELECT `+recordColumns+` FROM tail WHERE node = ? ORDER BY seq`, []any{node})
}

// forgetTail deletes the records of a node's tail, and saves the given description of it.
func (t *tx) forgetTail(node string, tail cluster.Tail) error {
	if err := t.exec(`DELETE FROM tail WHERE node = ?`, node); err != nil {
		return err
	}
	return t.setTail(node, tail)
}

// Signed implements replay.Journal: it returns the records up to the first with a signature.
func (j *Journal) Signed(ctx context.Context, first uint64) (*queue.Page, error) {
	page := &queue.Page{}
	err := j.store.view(ctx, func(t *tx) (err error) {
		page.Records, err = t.records(`SELECT `+recordColumns+`, sig FROM log
			WHERE seq BETWEEN ?1 AND (SELECT min(seq) FROM log WHERE seq >= ?1 AND sig IS NOT NULL) ORDER BY seq`, []any{first}, &page.Sig)
		return err
	})
	return page, err
}

// EpochBegan implements replay.Journal: it returns the first record of the last epoch.
func (j *Journal) EpochBegan(ctx context.Context) (first uint64, err error) {
	return getOne[uint64](ctx, j.store, `SELECT coalesce(max(seq), 0) FROM log WHERE kind = ?`, queue.KindEpoch)
}

// Before implements replay.Journal: it returns the last attempt before those at the given records.
func (j *Journal) Before(ctx context.Context, first uint64) (id int64, err error) {
	return getOne[int64](ctx, j.store, `SELECT coalesce((SELECT min(id) - 1 FROM attempt WHERE seq >= ?), (SELECT max(id) FROM attempt), 0)`, first)
}

// Drop implements replay.Journal: it removes the last records, from number first on. While one of them runs, it does
// nothing, and returns nil.
func (j *Journal) Drop(ctx context.Context, first uint64) (*replay.Saved, error) {
	return put(ctx, j.store, func(t *tx) (*replay.Saved, error) {
		var busy bool
		err := t.row(`SELECT EXISTS (SELECT 1 FROM attempt WHERE seq >= ? AND ended IS NULL)`, []any{first}, []any{&busy})
		if err != nil || busy {
			return nil, err
		}
		err = t.execAll([]string{
			`DELETE FROM log WHERE seq >= ?1`, `DELETE FROM void WHERE record >= ?1`,
			`UPDATE journal SET done = min(done, ?1 - 1), retry_at = 0`,
		}, first)
		if err != nil {
			return nil, err
		}
		if err := t.giveUpAttempts(first, ""); err != nil {
			return nil, err
		}
		return t.load(j.node)
	})
}
