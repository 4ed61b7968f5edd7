package state

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// A manager that is lost for good would take with it all that was changed since the last daily backup:
// sites, certificates, nodes. So every change of the state is also in the log, which the nodes have, and
// iwx-queue recover gets it back from them.

// isChange is SQL for a record of the log that holds a change: its targets are queue.ChangeTargets,
// encoded. They are written out, as in the index log_change, because SQLite uses that index only for the
// same expression.
const isChange = `targets = x'0101010302057374617465'`

// RecordsChanges reports whether changes of the manager's state are recorded in the log.
func (s *Store) RecordsChanges(ctx context.Context) (recorded bool, err error) {
	k, err := get(ctx, s, (*tx).dataKey)
	return k != nil, err
}

// Recovering reports whether members may have changes that this manager lost. Until recover or
// accept, nothing that changes carry can be changed.
func (s *Store) Recovering(ctx context.Context) (recovering bool, err error) {
	err = s.view(ctx, func(t *tx) error {
		err := t.checkRecovered("queue")
		if recovering = fault.CodeOf(err) == fault.Busy; recovering {
			return nil
		}
		return err
	})
	return recovering, err
}

// BeginChanges has changes recorded from now on, beginning with the whole state. They are
// encrypted with the key. sealed is the key, encrypted to the recovery key, and to the standby's
// unless that is "". It fails as MayAppend does.
func (s *Store) BeginChanges(ctx context.Context, key, sealed []byte, standby string) error {
	return s.update(ctx, func(t *tx) error {
		if err := t.mayAppend(); err != nil {
			return err
		}
		err := t.exec(`INSERT INTO data_key (generation, key, sealed, standby, state) SELECT coalesce(max(generation), 0) + 1, ?, ?, ?, coalesce(max(state), 0) FROM data_key`, key, sealed, standby)
		if err != nil {
			return err
		}
		return t.recordState()
	})
}

// SaveSettings records the text of iwx.toml, so that a restored manager gets it back. It fails as
// MayAppend does.
func (s *Store) SaveSettings(ctx context.Context, text string) error {
	return s.set(ctx, `INSERT INTO settings (id, text) VALUES (1, ?1) ON CONFLICT (id) DO UPDATE SET text = ?1 WHERE text <> ?1`, text)
}

// Settings returns the text of iwx.toml that was recorded last; "" if there is none.
func (s *Store) Settings(ctx context.Context) (text string, err error) {
	return get(ctx, s, (*tx).settings)
}

// settings returns the text of iwx.toml; "" if it is not known.
func (t *tx) settings() (text string, err error) {
	err = t.row(`SELECT coalesce(max(text), '') FROM settings`, nil, []any{&text})
	return text, err
}

// After so many records in the log, or so many bytes of changes, the whole state is recorded
// again. That limits what nodes keep, and what a recovery applies.
const (
	stateEvery     = 5000
	stateEverySize = 8 << 20
)

// MaxKept is the most space that a node needs for changes, in bytes, while a whole state has up to 28 MiB.
const MaxKept = 64 << 20

// KeptByNodes returns how many bytes of changes a node keeps at times: the last whole state with the
// changes after it, and the next one until the node has all of that.
func (s *Store) KeptByNodes(ctx context.Context) (size int64, err error) {
	return getOne[int64](ctx, s, `SELECT 2 * state_size + ? FROM data_key ORDER BY generation DESC LIMIT 1`, stateEverySize)
}

// RecordState appends the whole state to the log if that is due: the log lacks changes, or has many since the
// last whole state. It does nothing while MayAppend fails.
func (s *Store) RecordState(ctx context.Context) error {
	// Encrypt outside the write transaction, for which others wait: with thousands of sites it takes seconds.
	// Append the result only if the state has not changed meanwhile.
	const tries = 3
	for range tries {
		var k *dataKey
		var bodies [][]byte
		err := s.view(ctx, func(t *tx) (err error) {
			if k, err = t.dataKey(); err != nil || k == nil || !k.due || t.mayAppend() != nil {
				k = nil
				return err
			}
			bodies, err = t.sealState(*k)
			return err
		})
		if err != nil || k == nil {
			return err
		}
		unchanged := false
		err = s.update(ctx, func(t *tx) error {
			current, err := t.dataKey()
			if err != nil || current == nil || t.mayAppend() != nil {
				return err
			}
			if unchanged = current.Generation == k.Generation && current.unrecorded == k.unrecorded && current.last == k.last; !unchanged {
				return nil
			}
			return t.appendState(k, bodies)
		})
		if err != nil || unchanged {
			return err
		}
	}
	// The state keeps changing: encrypt it within the transaction.
	return s.update(ctx, func(t *tx) error {
		if t.mayAppend() != nil {
			return nil
		}
		return t.recordState()
	})
}

// dataKey is the key in use.
type dataKey struct {
	queue.SealedChange
	key        []byte
	sealed     []byte
	state      uint64 // the first record of the last whole state
	unrecorded int    // how many changes the log lacks, at least
	last       uint64 // the record of the last change
	due        bool   // the whole state is to be recorded
	now        time.Time
}

// dataKey returns the key that encrypts changes in the log, with the state of their recording. It returns nil
// on a node, and on a manager until its daemon first runs.
func (t *tx) dataKey() (*dataKey, error) {
	k := &dataKey{}
	err := t.row(`SELECT generation, key, sealed, state, whole, coalesce((SELECT max(seq) FROM log WHERE `+isChange+`), 0),
		whole OR size > ? OR (SELECT coalesce(max(seq), 0) FROM log) > state + ?, cast(unixepoch('subsec') * 1000 AS INTEGER)
		FROM data_key ORDER BY generation DESC LIMIT 1`, []any{stateEverySize, stateEvery},
		[]any{&k.Generation, &k.key, &k.sealed, &k.state, &k.unrecorded, &k.last, &k.due, asTime(&k.now)})
	if errors.Is(err, sql.ErrNoRows) {
		return nil, nil
	}
	return k, err
}

// allowWhileBlocked marks a transaction that must succeed also while MayAppend fails: it saves what nodes report, or
// ends that wait. The log then lacks its change, until RecordState appends the whole state.
func (t *tx) allowWhileBlocked() { t.conn.capture.allowedWhileBlocked = true }

// maxInPage limits the records of a transaction, in bytes: nodes receive them together, in a
// page of the log, which has room for one entry of queue.MaxBody and a little more.
const maxInPage = queue.MaxBody + 1<<20

// recordSize is about what a record takes in a page beside its body, in bytes.
const recordSize = 400

// authorKey is the key of an Author in a context.
type authorKey struct{}

// Author returns who makes a change, and with which command.
type Author func() (by, command string)

// WithAuthor returns a context whose changes are recorded as those of the author.
func WithAuthor(ctx context.Context, a Author) context.Context {
	return context.WithValue(ctx, authorKey{}, a)
}

// AuthorOf returns the author of a context, or nil.
func AuthorOf(ctx context.Context) Author {
	author, _ := ctx.Value(authorKey{}).(Author)
	return author
}

// DataKeys returns the keys of all changes in the log, by generation: none on a node.
func (s *Store) DataKeys(ctx context.Context) (map[uint64][]byte, error) {
	return getPairs[uint64, []byte](ctx, s, `SELECT generation, key FROM data_key`)
}

// recordChange appends the changes of this transaction to the log, encrypted. It fails as MayAppend does,
// unless the transaction has called allowWhileBlocked. If the changes do not fit into one page, or the log already
// lacks a change, it only notes that the whole state is due. ctx is the writer's, and may have an Author.
func (t *tx) recordChange(ctx context.Context) error {
	if t.conn.capture.reports == nil {
		return nil
	}
	if t.conn.capture.appendedSize > maxInPage {
		return t.noteUnrecordedChange()
	}
	parts, err := t.changed()
	if err != nil || len(parts) == 0 {
		return err
	}
	if err := t.mayDo("change anything"); err != nil {
		if t.conn.capture.allowedWhileBlocked {
			return t.noteUnrecordedChange()
		}
		return err
	}
	k, err := t.dataKey()
	if err != nil || k == nil {
		return err
	}
	if k.unrecorded > 0 {
		return t.noteUnrecordedChange()
	}
	bodies, size := make([][]byte, len(parts)), t.conn.capture.appendedSize
	author := AuthorOf(ctx)
	for i, part := range parts {
		if author != nil {
			part.By, part.Command = author()
		}
		// The last record ends the transaction, and has the number of its records.
		if i == len(parts)-1 {
			k.Records = t.conn.capture.appended + len(parts)
		}
		if bodies[i], err = k.seal(part); err != nil {
			return err
		}
		size += len(bodies[i]) + recordSize
	}
	if size > maxInPage {
		return t.noteUnrecordedChange()
	}
	if err := t.exec(`UPDATE data_key SET size = size + ? WHERE generation = ?`, size, k.Generation); err != nil {
		return err
	}
	return t.appendChanges(bodies)
}

// noteUnrecordedChange notes that the log lacks a change, which was too large, came while nothing may be appended, or
// follows such a one. A later record then has the whole state.
func (t *tx) noteUnrecordedChange() error {
	return t.exec(`UPDATE data_key SET whole = whole + 1`)
}

// recordState appends the whole state to the log.
func (t *tx) recordState() error {
	k, err := t.dataKey()
	if err != nil || k == nil {
		return err
	}
	bodies, err := t.sealState(*k)
	if err != nil {
		return err
	}
	return t.appendState(k, bodies)
}

// sealState returns the encrypted bodies of the records for the whole state. The first has the sealed data
// key, and the last the number of records.
func (t *tx) sealState(k dataKey) (bodies [][]byte, err error) {
	k.Key, k.State = k.sealed, true
	err = t.eachPart(func(part *queue.Change, last bool) error {
		if last {
			// Only changes before the previous whole state may be erased: a node may have just a part of this
			// one when the manager is lost.
			k.Records, k.Covered = len(bodies)+1, max(k.state, 1)-1
		}
		body, err := k.seal(part)
		bodies, k.Key = append(bodies, body), nil
		return err
	})
	return bodies, err
}

// appendState appends the bodies from sealState to the log, and resets the counters that make a whole state
// due.
func (t *tx) appendState(k *dataKey, bodies [][]byte) error {
	head, err := t.head()
	if err != nil {
		return err
	}
	if err := t.appendChanges(bodies); err != nil {
		return err
	}
	size := 0
	for _, body := range bodies {
		size += len(body)
	}
	return t.exec(`UPDATE data_key SET state = ?, state_size = ?, whole = 0, size = 0 WHERE generation = ?`, head.Seq+1, size, k.Generation)
}

// seal returns the body of the record for a part of a change.
func (k *dataKey) seal(part *queue.Change) (body []byte, err error) {
	k.Text, err = part.Seal(k.key)
	return k.Encode(k.now), err
}

func (t *tx) appendChanges(bodies [][]byte) error {
	_, err := t.append(lists.Map(bodies, func(body []byte) Draft {
		return Draft{Kind: queue.KindCommand, Targets: queue.ChangeTargets(), Body: body}
	}))
	return err
}

// eraseChanges erases the texts of changes up to a record.
func (t *tx) eraseChanges(last uint64) error {
	return t.exec(`UPDATE log SET body = NULL, erased = 1 WHERE seq <= ? AND erased = 0 AND `+isChange, last)
}

// wholeTransactions ends a list of records where a transaction ends: it removes the beginning of the last
// transaction, or adds the rest if that is the only one. So a node with one record of a transaction has
// all of them, except for the whole state, which is too large for one page.
func (t *tx) wholeTransactions(list []queue.Record) ([]queue.Record, error) {
	if len(list) == 0 {
		return nil, nil
	}
	last := list[len(list)-1].Seq
	// Find the transaction of the next change. Its last record has the number of its records.
	begins, ends := last+1, last
	err := t.each(`SELECT seq, body FROM log WHERE seq > ? AND `+isChange+` ORDER BY seq`, []any{last}, func(r *sql.Rows) error {
		var seq uint64
		var body []byte
		if err := r.Scan(&seq, &body); err != nil {
			return err
		}
		s, err := queue.DecodeSealed(body)
		switch {
		case err != nil:
			return errStop // its text is erased: nobody needs it with the others
		case s.State:
			return errStop // it may come in parts
		case s.Records == 0:
			return nil
		}
		begins, ends = seq+1-uint64(s.Records), seq
		return errStop
	})
	switch {
	case err != nil || begins > last:
		return list, err
	case begins > list[0].Seq:
		return list[:begins-list[0].Seq], nil
	}
	rest, err := t.records(`SELECT `+recordColumns+` FROM log WHERE seq > ? AND seq <= ? ORDER BY seq`, []any{last, ends})
	return append(list, rest...), err
}
