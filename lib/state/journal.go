package state

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/queue"
)

// Journal implements replay.Journal: it has the records that a node has received, its
// position, and the running attempt.
type Journal struct {
	store *Store
	node  string
	start uint64
}

var _ replay.Journal = (*Journal)(nil)

// Journal returns the journal of this server, which is a node.
func (s *Store) Journal(id *cluster.Identity) *Journal {
	return &Journal{store: s, node: id.NodeID, start: id.Start}
}

// Load returns the content of the journal.
func (j *Journal) Load(ctx context.Context) (*replay.Saved, error) {
	return get(ctx, j.store, func(t *tx) (*replay.Saved, error) { return t.load(j.node) })
}

// load reads a node's journal: its position, its orders, and the phase of the first entry that is not
// settled.
func (t *tx) load(node string) (*replay.Saved, error) {
	saved := &replay.Saved{}
	st := &saved.State
	err := t.row(`SELECT done, retry_at, retry_seen, reported, orders, epoch, heard_at FROM journal, contact`, nil,
		[]any{&st.Done, asTime(&st.RetryAt), &st.RetrySeen, &saved.Reported, asJSON(&saved.Orders), &saved.Epoch, asTime(&saved.AnsweredAt)})
	if err != nil {
		return nil, err
	}
	st.Paused, st.WaitAt, st.Trouble = saved.Orders.Paused, saved.Orders.WaitAt, saved.Orders.Trouble
	st.StopSeq, st.StopBy = saved.Orders.StopSeq, saved.Orders.StopBy
	if saved.Position, err = t.head(); err != nil {
		return nil, err
	}
	st.Head = saved.Position.Seq
	// Add the attempts at the first entry that is not settled.
	var boot string
	tried, err := all(t, func(a *Attempt) []any { return append(a.columns(), &boot) },
		`SELECT `+attemptColumns+`, boot FROM attempt WHERE node = ? AND seq > ? AND attempt > 0 ORDER BY id`, node, st.Done)
	if err != nil || len(tried) == 0 {
		return saved, err
	}
	last := &tried[len(tried)-1]
	st.Attempt = last.Attempt.Attempt
	switch {
	case last.Ended == 0:
		st.Phase = replay.Running
		saved.Open = &replay.Open{Attempt: last.Attempt, Boot: boot}
	case last.Outcome == cluster.OutcomeUnknown:
		st.Phase = replay.UnknownOutcome
	default:
		st.Phase = replay.Halted
	}
	ended := slices.DeleteFunc(tried, func(a Attempt) bool { return a.Ended == 0 })
	if n := len(ended); n > 0 {
		saved.Blocked = replay.Block(nil, &ended[0].Attempt, st.RetryAt) // the entry was already blocked by the first failure
		if n > 1 {
			saved.Blocked = replay.Block(saved.Blocked, &ended[n-1].Attempt, st.RetryAt)
		}
	}
	return saved, nil
}

// Ahead returns the records that are not settled, in order, up to limit, and
// fewer when their texts are large; at least one, if there is one.
func (j *Journal) Ahead(ctx context.Context, limit int) ([]replay.Pending, error) {
	var list []replay.Pending
	size := 0
	err := j.eachAhead(ctx, `TRUE`, 0, limit, func(rec *queue.Record, p replay.Pending) error {
		if size += len(rec.Body); size > queue.MaxPage && len(list) > 0 {
			return errStop
		}
		list = append(list, p)
		return nil
	})
	return list, err
}

// Later calls next with each command that this node is going to run after entry seq, in order. It stops when
// next returns false, and at a record that cannot be read.
func (j *Journal) Later(ctx context.Context, seq uint64, next func(*queue.Command) bool) error {
	return j.eachAhead(ctx, `NOT `+isChange, seq, noLimit, func(rec *queue.Record, p replay.Pending) error {
		if !p.Unreadable && (!p.Addressed || p.Void != "" || p.Erased) {
			return nil
		}
		if c, err := queue.DecodeCommand(rec.Body); p.Unreadable || err != nil || !next(c) {
			return errStop
		}
		return nil
	})
}

// noLimit is the LIMIT with which SQLite returns all rows.
const noLimit = -1

// eachAhead calls do with up to limit records after number seq that are not settled and meet a condition,
// in order, until it returns errStop.
func (j *Journal) eachAhead(ctx context.Context, where string, seq uint64, limit int, do func(*queue.Record, replay.Pending) error) error {
	return j.store.view(ctx, func(t *tx) error {
		return t.each(`SELECT log.seq, epoch, kind, targets, digest, hash, body, erased, coalesce(max(void.disposition), '')
			FROM log LEFT JOIN void ON void.seq = log.seq AND void.node IN ('', ?)
			WHERE log.seq > max(?, (SELECT done FROM journal)) AND `+where+` GROUP BY log.seq ORDER BY log.seq LIMIT ?`, []any{j.node, seq, limit}, func(r *sql.Rows) error {
			var void queue.Disposition
			rec, err := t.scanRecord(r, &void)
			if err != nil {
				return err
			}
			return do(&rec, replay.Describe(&rec, j.node, j.start, void))
		})
	})
}

// Command returns the text of an entry.
func (j *Journal) Command(ctx context.Context, seq uint64) (*queue.Command, error) {
	r, err := j.store.Record(ctx, seq)
	if err != nil {
		return nil, err
	}
	return queue.DecodeCommand(r.Body)
}

// Commit writes the changes of one step of the replayer in one transaction. It also erases the bodies that
// the node no longer needs: of settled sensitive entries, and of changes before a whole state.
func (j *Journal) Commit(ctx context.Context, c *replay.Changes) error {
	var erased int64
	err := j.store.update(ctx, func(t *tx) (err error) {
		for i := range c.Records {
			r := &c.Records[i]
			var sig []byte // of the page, with its last record
			if i == len(c.Records)-1 {
				sig = c.Sig
			}
			if err := t.insertRecord(r, r.IsSensitive(), sig); err != nil {
				return err
			}
			if r.Done {
				err := t.exec(`INSERT OR IGNORE INTO void (seq, node, disposition, who, reason, at, record) VALUES (?1, ?2, ?3, 'iwx', ?4, 0, ?1)`,
					r.Seq, j.node, string(queue.Completed), "settled before this server joined")
				if err != nil {
					return err
				}
			}
			if !r.IsChange() {
				continue
			}
			// With the last record of a whole state, a node needs no change before that. The manager keeps
			// them longer, for nodes that are behind.
			if s, err := queue.DecodeSealed(r.Body); err == nil && s.State && s.Records > 0 {
				if err := t.eraseChanges(r.Seq - uint64(s.Records)); err != nil {
					return err
				}
			}
		}
		if c.Ended != nil {
			if err := t.saveAttempt(j.node, "", c.Ended); err != nil {
				return err
			}
		}
		if a := c.NotBegun; a != nil {
			if err := t.exec(`DELETE FROM attempt WHERE node = ? AND epoch = ? AND seq = ? AND attempt = ?`, j.node, a.Epoch, a.Seq, a.Attempt); err != nil {
				return err
			}
		}
		if c.Begun != nil {
			if err := t.saveAttempt(j.node, c.Begun.Boot, &c.Begun.Attempt); err != nil {
				return err
			}
		}
		if c.Settled != 0 {
			if erased, err = t.eraseSensitive(c.Settled); err != nil {
				return err
			}
		}
		if c.Settled == 0 && c.RetrySeen == 0 && c.Reported == 0 && c.Ended == nil && c.Begun == nil {
			return nil
		}
		return t.exec(`UPDATE journal SET done = max(done, ?), retry_seen = max(retry_seen, ?), reported = max(reported, ?), retry_at = ?`,
			c.Settled, c.RetrySeen, c.Reported, millis(c.RetryAt))
	})
	if err == nil && erased > 0 {
		err = j.store.truncateWAL(ctx)
	}
	return err
}

// Unreported returns up to limit attempts that ended after row number after,
// in order, with the number of the last one; fewer when their output is more
// than cluster.MaxOutput, and at least one, if there is one.
func (j *Journal) Unreported(ctx context.Context, after int64, limit int) (list []cluster.Attempt, last int64, err error) {
	last = after
	size := 0
	err = j.store.view(ctx, func(t *tx) error {
		return t.each(`SELECT `+attemptColumns+`, id FROM attempt WHERE id > ? AND ended IS NOT NULL AND node = ? ORDER BY id LIMIT ?`, []any{after, j.node, limit}, func(r *sql.Rows) error {
			var id int64
			var a Attempt
			if err := r.Scan(append(a.columns(), &id)...); err != nil {
				return err
			}
			if size += a.OutputSize(); size > cluster.MaxOutput && len(list) > 0 {
				return errStop
			}
			list, last = append(list, a.Attempt), id
			return nil
		})
	})
	return list, last, err
}

// Contact describes a node's connection to its manager.
type Contact struct {
	AnsweredAt time.Time // the last answer; zero: never
	SilentAt   time.Time // when the requests began to fail; zero: they do not
	Reason     string    // cluster.Refused…, or "" when the manager was not reached
	Error      string
	Hint       string
	Head       uint64 // of the manager's log
	Orders     cluster.Orders
}

// Contact returns the state of this node's connection to its manager.
func (s *Store) Contact(ctx context.Context) (*Contact, error) {
	c := &Contact{}
	err := s.getRow(ctx, `SELECT heard_at, silent_at, reason, error, hint, head, orders FROM contact`,
		asTime(&c.AnsweredAt), asTime(&c.SilentAt), &c.Reason, &c.Error, &c.Hint, &c.Head, asJSON(&c.Orders))
	if errors.Is(err, sql.ErrNoRows) {
		return c, nil
	}
	return c, err
}

// SaveAnswer records an answer of the manager.
func (s *Store) SaveAnswer(ctx context.Context, at time.Time, epoch, head uint64, orders cluster.Orders) error {
	return s.set(ctx, `UPDATE contact SET heard_at = ?, silent_at = 0, reason = '', error = '', hint = '', epoch = max(epoch, ?), head = ?, orders = ?`, millis(at), epoch, head, jsonText{orders})
}

// SaveSilent records that a request failed or was refused. After several failures in a row,
// the time of the first one stays.
func (s *Store) SaveSilent(ctx context.Context, at time.Time, reason, text, hint string) error {
	return s.set(ctx, `UPDATE contact SET silent_at = CASE silent_at WHEN 0 THEN ? ELSE silent_at END, reason = ?, error = ?, hint = ?`, millis(at), reason, text, hint)
}
