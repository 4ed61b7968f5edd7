package state

import (
	"context"
	"database/sql"
	"slices"
	"time"
)

// maxHistory limits the attempts that are kept of a node, in bytes: 128 with as much output
// as there can be, or about 50,000 without. SaveReport checks it whenever the node has reported
// historyStep more, and Prune for one node after the other.
const (
	maxHistory  = 32 << 20
	historyStep = 1 << 20

	attemptSize = 400 // bytes of an attempt without its texts and output, with its indexes
)

// A transaction that removes history is small, since other writers wait for it.
const (
	maxRemoved      = 256     // attempts
	maxRemovedBytes = 1 << 20 // of their output
)

// Prune deletes the attempts that ended before the given time, and of every node all but the newest keep
// ones, within maxHistory. It keeps the first and the last attempt at an entry that is not settled, and on a
// node all that are not reported. Of former members, it deletes the outputs. It uses small transactions, so
// that other writers do not wait long.
//
// It reads all attempts of only one node, which changes with the hour of before. Of the others it reads the
// oldest, up to the first that stays. That misses an excess of bytes, and what a wrong clock has put out of
// order.
func (s *Store) Prune(ctx context.Context, before time.Time, keep int) (pruned int64, err error) {
	var nodes, gone []string
	err = s.view(ctx, func(t *tx) (err error) {
		nodes, err = all(t, column[string], attemptNodes)
		if err == nil {
			gone, err = all(t, column[string], `SELECT id FROM node WHERE membership IN ('left', 'deleted')`)
		}
		return err
	})
	hour := uint64(before.Unix() / 3600)
	for i, node := range nodes {
		if err != nil {
			return pruned, err
		}
		find := (*tx).oldestExcess
		if uint64(i) == hour%uint64(len(nodes)) {
			find = (*tx).allExcess
		}
		var n int64
		n, err = s.prune(ctx, node, func(t *tx) ([]kept, error) { return find(t, node, before, keep) })
		pruned += n
	}
	for _, node := range gone {
		if err == nil {
			err = s.dropOutputs(ctx, node)
		}
	}
	return pruned, err
}

// attemptNodes selects the nodes that have attempts, by one search of the index for each.
const attemptNodes = `WITH RECURSIVE found (node) AS (SELECT min(node) FROM attempt
	UNION ALL SELECT (SELECT min(node) FROM attempt WHERE node > found.node) FROM found WHERE node IS NOT NULL)
	SELECT node FROM found WHERE node IS NOT NULL`

// kept is an attempt that takes up space.
type kept struct {
	id   int64
	size int // bytes
}

// keptSize is SQL for the size of an attempt's texts and output. It does not read them.
const keptSize = `octet_length(error) + octet_length(note) + coalesce(length(out_head), 0) + coalesce(length(out_tail), 0) + coalesce(length(err_head), 0) + coalesce(length(err_tail), 0)`

// allExcess returns a node's attempts that ended before the given time, or are beyond the newest keep ones or
// maxHistory bytes. It reads all of the node's attempts.
func (t *tx) allExcess(node string, before time.Time, keep int) (excess []kept, err error) {
	number, total := 0, 0
	err = t.each(`SELECT id, coalesce(ended, started), `+keptSize+` FROM attempt WHERE node = ? ORDER BY id DESC`, []any{node}, func(r *sql.Rows) error {
		var a kept
		var ended int64
		err := r.Scan(&a.id, &ended, &a.size)
		number, total = number+1, total+a.size+attemptSize
		if number > keep || total > maxHistory || ended < millis(before) {
			excess = append(excess, a)
		}
		return err
	})
	return excess, err
}

// oldestExcess returns a node's oldest attempts, as long as they ended before the given time or are beyond
// the newest keep ones. It counts the others in the index, and does not read them.
func (t *tx) oldestExcess(node string, before time.Time, keep int) (excess []kept, err error) {
	var number int
	if err := t.row(`SELECT count(*) FROM attempt WHERE node = ?`, []any{node}, []any{&number}); err != nil {
		return nil, err
	}
	err = t.each(`SELECT id, coalesce(ended, started), `+keptSize+` FROM attempt WHERE node = ? ORDER BY id`, []any{node}, func(r *sql.Rows) error {
		var a kept
		var ended int64
		if err := r.Scan(&a.id, &ended, &a.size); err != nil {
			return err
		}
		if number-len(excess) <= keep && ended >= millis(before) {
			return errStop
		}
		excess = append(excess, a)
		return nil
	})
	return excess, err
}

// prune deletes the attempts of a node that find returns, except those that must stay. It returns how many.
func (s *Store) prune(ctx context.Context, node string, find func(*tx) ([]kept, error)) (int64, error) {
	var old []kept
	err := s.view(ctx, func(t *tx) (err error) {
		if old, err = find(t); err != nil || len(old) == 0 {
			return err
		}
		// The newest row stays, so that SQLite never reuses a row id: reports rely on them. On a node, the
		// rows after reported stay too; a manager has no journal, and gets a number above all rows.
		var newest, first, last, reported int64
		err = t.row(`SELECT coalesce((SELECT max(id) FROM attempt), 0), coalesce((SELECT reported FROM journal), ?)`, []any{int64(1) << 62}, []any{&newest, &reported})
		if err != nil {
			return err
		}
		// The first and the last attempt at the entry that is not settled stay. The plus has SQLite search by
		// entry, and not read all attempts of the node.
		err = t.row(`SELECT coalesce(min(id), 0), coalesce(max(id), 0) FROM attempt WHERE +node = ?1 AND attempt > 0
			AND (seq > (SELECT done FROM journal) OR seq = (SELECT json_extract(status, '$.blocked.seq') FROM node WHERE id = ?1))`, []any{node}, []any{&first, &last})
		old = slices.DeleteFunc(old, func(a kept) bool { return a.id == newest || a.id == first || a.id == last || a.id > reported })
		return err
	})
	if err != nil {
		return 0, err
	}
	return int64(len(old)), s.execInBatches(ctx, old, `DELETE FROM attempt WHERE id = ?`)
}

// dropOutputs deletes the outputs of a node's attempts.
func (s *Store) dropOutputs(ctx context.Context, node string) error {
	list, err := getAll(ctx, s, func(a *kept) []any { return []any{&a.id, &a.size} },
		`SELECT id, `+keptSize+` FROM attempt WHERE node = ? AND coalesce(out_head, out_tail, err_head, err_tail) IS NOT NULL`, node)
	if err != nil {
		return err
	}
	return s.execInBatches(ctx, list, `UPDATE attempt SET out_head = NULL, out_tail = NULL, err_head = NULL, err_tail = NULL WHERE id = ?`)
}

// execInBatches runs the statement with the id of each attempt, in small transactions, since other writers wait
// for them.
func (s *Store) execInBatches(ctx context.Context, list []kept, statement string) error {
	for len(list) > 0 {
		n, size := 0, 0
		for n < min(len(list), maxRemoved) && size < maxRemovedBytes {
			size += list[n].size
			n++
		}
		err := s.update(ctx, func(t *tx) error {
			for _, a := range list[:n] {
				if err := t.exec(statement, a.id); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		list = list[n:]
	}
	return nil
}
