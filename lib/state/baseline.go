package state

import (
	"context"
	"database/sql"
	"time"

	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/sys/wait"
)

// outline has the numbers of the entries in the baseline that are not cancelled, in order.
type outline struct {
	pushes     []uint64
	commands   []uint64        // without changes of users, which neither need nor change a pushed file
	isEarlier  map[uint64]bool // the pushes of earlier releases
	hasAdopted bool
}

// outline returns that of the entries before number end.
func (t *tx) outline(end uint64) (*outline, error) {
	o := &outline{isEarlier: map[uint64]bool{}}
	const query = `SELECT seq, (SELECT kind FROM push_entry WHERE push_entry.seq = log.seq) FROM log WHERE ` + isBaseline + ` AND seq < ?
		AND seq NOT IN (SELECT seq FROM log INDEXED BY log_users WHERE ` + isUserOrder + `)
		AND seq NOT IN (` + voidedEntries + `) ORDER BY seq`
	err := t.each(query, []any{end}, func(rows *sql.Rows) error {
		var seq uint64
		var kind sql.NullString
		if err := rows.Scan(&seq, &kind); err != nil {
			return err
		}
		if !kind.Valid {
			o.commands = append(o.commands, seq)
			return nil
		}
		o.pushes = append(o.pushes, seq)
		o.isEarlier[seq] = kind.String == ""
		o.hasAdopted = o.hasAdopted || kind.String == string(queue.RevisionAdoption)
		return nil
	})
	return o, err
}

// passedPushes finds the pushes that a node does not run if its own entries begin at start, since it installs their files
// together with later ones. It does not even need the text of those that are adopted.
func (t *tx) passedPushes(start uint64) (outrun, adopted map[uint64]bool, err error) {
	outrun, adopted = map[uint64]bool{}, map[uint64]bool{}
	o, err := t.outline(start)
	if err != nil || o.pushes == nil {
		return outrun, adopted, err
	}
	var isArriving bool
	if err := t.row(`SELECT `+hasArrival, []any{start}, []any{&isArriving}); err != nil {
		return nil, nil, err
	}
	if !isArriving {
		o.commands = append(o.commands, start)
	}
	points := baseline.SyncPoints(o.pushes, o.commands)
	for _, seq := range o.pushes {
		switch {
		case points[seq]:
		case !o.isEarlier[seq]:
			outrun[seq] = true
		case o.hasAdopted:
			adopted[seq] = true
		}
	}
	return outrun, adopted, nil
}

// Superseded returns the numbers of the baseline's pushes that have nothing left which a new node would get.
func (s *Store) Superseded(ctx context.Context) (map[uint64]bool, error) {
	return get(ctx, s, func(t *tx) (map[uint64]bool, error) {
		history, err := t.revisions()
		if err != nil || history.NeedsAdoption {
			return nil, err
		}
		o, err := t.outline(baseline.End)
		if err != nil {
			return nil, err
		}
		needs, superseded := history.Needs(baseline.End, o.commands), map[uint64]bool{}
		for _, seq := range o.pushes {
			superseded[seq] = !needs.Entries[seq]
		}
		return superseded, nil
	})
}

// expiry is what can be erased of the pushes in the baseline.
type expiry struct {
	head     uint64   // the end of the log when it was read
	horizon  uint64   // the pushes up to this one become final
	entries  []uint64 // in order
	contents []string // their digests
}

// forgetSuperseded erases the pushes and the contents that no server can need again, and returns how many. Pushes that
// are older than keep are final from then on, since withdrawing one would bring back versions that no longer exist.
func (s *Store) forgetSuperseded(ctx context.Context, keep time.Duration, now time.Time) (int64, error) {
	// This reads the whole baseline, so writers do not wait for it.
	found, err := get(ctx, s, func(t *tx) (expiry, error) { return t.findExpiry(keep, now) })
	if err != nil || found.entries == nil && found.contents == nil {
		return 0, err
	}
	return put(ctx, s, func(t *tx) (int64, error) { return t.expire(found) })
}

func (t *tx) findExpiry(keep time.Duration, now time.Time) (found expiry, err error) {
	if found.horizon, err = t.baselineHorizon(keep, now); err != nil || found.horizon == 0 {
		return found, err
	}
	head, err := t.head()
	if err != nil {
		return found, err
	}
	found.head = head.Seq
	history, err := t.revisions()
	if err != nil || history.NeedsAdoption {
		return found, err
	}
	o, err := t.outline(baseline.End)
	if err != nil {
		return found, err
	}
	needs, points := history.Needs(found.horizon, o.commands), baseline.SyncPoints(o.pushes, o.commands)

	old, err := all(t, column[uint64], `SELECT seq FROM push_entry CROSS JOIN log USING (seq) WHERE seq <= ? AND `+forBaseline+` ORDER BY seq`,
		found.horizon)
	if err != nil {
		return found, err
	}
	for _, seq := range old {
		if !points[seq] && (!needs.Entries[seq] || o.isEarlier[seq]) {
			found.entries = append(found.entries, seq)
		}
	}
	digests, err := all(t, column[string], `SELECT digest FROM file_content WHERE tracked AND seq <= ?`, found.horizon)
	for _, digest := range digests {
		if !needs.Contents[digest] {
			found.contents = append(found.contents, digest)
		}
	}
	return found, err
}

// expire erases what has expired, unless a later record may need it. The next round then looks again.
func (t *tx) expire(e expiry) (int64, error) {
	var isOutdated bool
	err := t.row(`SELECT EXISTS (SELECT 1 FROM log WHERE seq > ?1 AND `+forBaseline+`) OR EXISTS (SELECT 1 FROM push_entry WHERE seq > ?1)`,
		[]any{e.head}, []any{&isOutdated})
	if err != nil || isOutdated {
		return 0, err
	}
	err = t.execAll([]string{`DELETE FROM final_push WHERE seq <= ?`, `INSERT INTO final_push VALUES (?)`}, e.horizon)
	if err != nil {
		return 0, err
	}
	// An undo is never erased before its push, which would then be in effect again.
	batch := e.entries[:min(len(e.entries), forgetAtOnce)]
	for _, seq := range batch {
		if err := t.erase(seq); err != nil {
			return 0, err
		}
	}
	for _, digest := range e.contents {
		if err := t.exec(`DELETE FROM file_content WHERE digest = ?`, []byte(digest)); err != nil {
			return 0, err
		}
	}
	return int64(len(batch) + len(e.contents)), nil
}

// baselineHorizon returns the last entry up to which the baseline is older than keep, and no server has yet to run it. It
// returns 0 if there is none.
func (t *tx) baselineHorizon(keep time.Duration, now time.Time) (horizon uint64, err error) {
	settled, err := t.settledEverywhere()
	if err != nil {
		return 0, err
	}
	err = t.each(`SELECT seq, body FROM log WHERE `+isBaseline+` AND body IS NOT NULL
		AND seq <= ?1 AND seq < coalesce((SELECT min(value) FROM (`+inBacklog+`)), ?1 + 1) ORDER BY seq`, []any{settled}, func(r *sql.Rows) error {
		var seq uint64
		var body sql.RawBytes // The stub of a push that is stored in pieces has its time too.
		if err := r.Scan(&seq, &body); err != nil {
			return err
		}
		command, err := queue.DecodeCommand(body)
		if err != nil {
			return errStop
		}
		switch age := wait.Since(command.QueuedAt, now); {
		case age == wait.Long: // One of the two clocks is wrong, so the entries that follow decide.
		case age > keep:
			horizon = seq
		default:
			return errStop
		}
		return nil
	})
	return horizon, err
}

// IsFinal reports whether an entry is a push that cannot be cancelled or undone any more.
func (s *Store) IsFinal(ctx context.Context, seq uint64) (bool, error) {
	return getOne[bool](ctx, s, `SELECT EXISTS (SELECT 1 FROM push_entry WHERE seq = ?1) AND EXISTS (SELECT 1 FROM final_push WHERE seq >= ?1)`, seq)
}
