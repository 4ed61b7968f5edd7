package state

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// Draft is an entry that has no number yet.
type Draft struct {
	Kind      queue.Kind
	Targets   queue.Targets
	Body      []byte
	Sensitive bool
}

// Append adds entries to the manager's log, all of them or none, and returns
// the number of the first; the others follow it. It fails as MayAppend does.
func (s *Store) Append(ctx context.Context, drafts ...Draft) (first queue.OpID, err error) {
	return put(ctx, s, func(t *tx) (queue.OpID, error) { return t.appendNew(drafts) })
}

// appendNew is append for new entries, which must wait while MayAppend fails.
func (t *tx) appendNew(drafts []Draft) (first queue.OpID, err error) {
	if err := t.mayAppend(); err != nil {
		return first, err
	}
	return t.append(drafts)
}

// append adds records to the end of the log, and returns the number of the first.
func (t *tx) append(drafts []Draft) (first queue.OpID, err error) {
	head, err := t.head()
	if err != nil {
		return first, err
	}
	epoch, err := t.epoch()
	if err != nil {
		return first, err
	}
	first = queue.OpID{Epoch: epoch, Seq: head.Seq + 1}
	for i := range drafts {
		d := &drafts[i]
		r := queue.Next(head, epoch, d.Kind, d.Targets, d.Body)
		if err := t.insertRecord(&r, d.Sensitive, nil); err != nil {
			return first, err
		}
		t.conn.capture.appendedSize += len(d.Body) + recordSize
		if d.Targets.Rolling > 0 {
			if err := t.openRoll(r.Seq); err != nil {
				return first, err
			}
		}
		head = r.Position()
	}
	t.conn.capture.appended += len(drafts)
	return first, nil
}

// insertRecord stores a record in the log, with sig, its signature or nil. For a change of the state, it
// erases the earlier changes that this one covers. For a push or a void record, it fills the table of those.
func (t *tx) insertRecord(r *queue.Record, sensitive bool, sig []byte) error {
	body := r.Body
	if r.Erased {
		body = r.Stub
	}
	err := t.exec(`INSERT INTO log (seq, epoch, kind, targets, digest, hash, body, erased, sensitive, sig) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)`,
		r.Seq, r.Epoch, r.Kind, r.Targets, r.Digest[:], r.Hash[:], body, r.Erased, sensitive, sig)
	if err != nil || r.Body == nil {
		return err
	}
	if r.IsChange() {
		s, err := queue.DecodeSealed(r.Body)
		if err != nil || s.Covered == 0 {
			return nil // if it cannot be read, a later version made it
		}
		return t.eraseChanges(s.Covered)
	}
	if r.Kind == queue.KindCommand {
		return t.indexPush(r)
	}
	if r.Kind != queue.KindVoid {
		return nil
	}
	// Save which entry a void record names, and for which nodes. If it cannot be read, the replay
	// halts there.
	v, err := queue.DecodeVoid(r.Body)
	if err != nil {
		return nil
	}
	targets, err := queue.DecodeTargets(r.Targets)
	if err != nil {
		return nil
	}
	nodes := targets.Nodes
	if targets.Scope != queue.ScopeNodes {
		nodes = []string{""}
	}
	for _, node := range nodes {
		err := t.exec(`INSERT OR IGNORE INTO void (seq, node, disposition, who, reason, at, record) VALUES (?, ?, ?, ?, ?, ?, ?)`,
			v.Seq, node, string(v.Disposition), v.Who, v.Reason, v.At, r.Seq)
		if err != nil {
			return err
		}
	}
	return nil
}

// Head returns the position of the log's last record; the zero Position for an
// empty log.
func (s *Store) Head(ctx context.Context) (queue.Position, error) { return get(ctx, s, (*tx).head) }

func (t *tx) head() (queue.Position, error) {
	return t.position(`SELECT epoch, seq, hash FROM log ORDER BY seq DESC LIMIT 1`)
}

// Targets returns the encoded targets of a record; nil when there is none with that
// epoch and number.
func (s *Store) Targets(ctx context.Context, entry queue.OpID) ([]byte, error) {
	return getOne[[]byte](ctx, s, `SELECT targets FROM log WHERE seq = ? AND epoch = ?`, entry.Seq, entry.Epoch)
}

// PositionAt returns the position of record seq; the zero Position when it is
// not in the log.
func (s *Store) PositionAt(ctx context.Context, seq uint64) (queue.Position, error) {
	return get(ctx, s, func(t *tx) (queue.Position, error) { return t.positionAt(seq) })
}

func (t *tx) positionAt(seq uint64) (queue.Position, error) {
	return t.position(`SELECT epoch, seq, hash FROM log WHERE seq = ?`, seq)
}

func (t *tx) position(query string, args ...any) (queue.Position, error) {
	var p queue.Position
	err := t.row(query, args, []any{&p.Epoch, &p.Seq, asHash(&p.Hash)})
	if errors.Is(err, sql.ErrNoRows) {
		return p, nil
	}
	return p, err
}

func (t *tx) epoch() (epoch uint64, err error) {
	err = t.row(`SELECT max(epoch) FROM epoch`, nil, []any{&epoch})
	return epoch, err
}

// Epoch returns the epoch in force on a manager.
func (s *Store) Epoch(ctx context.Context) (uint64, error) { return get(ctx, s, (*tx).epoch) }

// RaiseEpoch begins a new epoch after a restore, and returns its number. That is above floor, the epoch of
// the state that the backup replaces, so that no number is used twice. Afterwards no member counts as
// connected. at is in unix milliseconds.
func (s *Store) RaiseEpoch(ctx context.Context, floor uint64, reason string, at int64) (epoch uint64, err error) {
	err = s.update(ctx, func(t *tx) error {
		head, err := t.head()
		if err != nil {
			return err
		}
		if epoch, err = t.raiseEpoch(floor, reason, at); err != nil {
			return err
		}
		// Wait for every member: none has connected since the log was restored to its present end. The
		// queue states in the backup are out of date.
		if err := t.exec(`DELETE FROM tail`); err != nil {
			return err
		}
		return t.exec(`UPDATE node SET awaited = ?, silent_since = max(?, last_seen, 1), tail = '{}',
			status = json_set(status, '$.word', '') WHERE `+belongs, head.Seq+1, at)
	})
	return epoch, err
}

// BeginEpoch begins a new epoch above floor. What is known of the members stays. at is in unix
// milliseconds.
func (s *Store) BeginEpoch(ctx context.Context, floor uint64, reason string, at int64) (epoch uint64, err error) {
	return put(ctx, s, func(t *tx) (uint64, error) { return t.raiseEpoch(floor, reason, at) })
}

// raiseEpoch begins an epoch above floor and above all known epochs, and appends its record to the log. at is
// in unix milliseconds.
func (t *tx) raiseEpoch(floor uint64, reason string, at int64) (epoch uint64, err error) {
	head, err := t.head()
	if err != nil {
		return 0, err
	}
	if epoch, err = t.epoch(); err != nil {
		return 0, err
	}
	// If this state is of a manager that another one had replaced, begin an epoch above that one's.
	var fenced uint64
	if err := t.row(`SELECT coalesce(max(epoch), 0) FROM fence`, nil, []any{&fenced}); err != nil {
		return 0, err
	}
	if err := t.exec(`DELETE FROM fence`); err != nil {
		return 0, err
	}
	epoch = max(epoch, floor, fenced) + 1
	if err := t.exec(`INSERT INTO epoch (epoch, since) VALUES (?, ?)`, epoch, head.Seq+1); err != nil {
		return 0, err
	}
	record := queue.Epoch{Parent: head, Reason: reason, At: at}
	_, err = t.append([]Draft{{Kind: queue.KindEpoch, Targets: queue.Targets{Scope: queue.ScopeBaseline}, Body: record.Encode()}})
	return epoch, err
}

const recordColumns = `seq, epoch, kind, targets, digest, hash, body, erased`

// scanRecord reads recordColumns, and whatever columns come after them.
func (t *tx) scanRecord(r *sql.Rows, more ...any) (queue.Record, error) {
	var rec queue.Record
	err := r.Scan(append([]any{&rec.Seq, &rec.Epoch, &rec.Kind, &rec.Targets, asHash(&rec.Digest), asHash(&rec.Hash), &rec.Body, &rec.Erased}, more...)...)
	if rec.Erased {
		rec.Stub, rec.Body = rec.Body, nil
	}
	if err == nil {
		err = t.assemble(&rec)
	}
	return rec, err
}

// records returns the records of a query for recordColumns, and whatever columns come after them.
func (t *tx) records(query string, args []any, more ...any) (list []queue.Record, err error) {
	err = t.each(query, args, func(r *sql.Rows) error {
		rec, err := t.scanRecord(r, more...)
		list = append(list, rec)
		return err
	})
	return list, err
}

// Records returns up to limit records that follow number after, in order, with up to sizeBytes of bodies and
// targets; at least one, if there is one. They end where a transaction ends, which may exceed both limits if
// there is only one.
func (s *Store) Records(ctx context.Context, after uint64, limit, sizeBytes int) ([]queue.Record, error) {
	var list []queue.Record
	size := 0
	err := s.view(ctx, func(t *tx) error {
		err := t.each(`SELECT `+recordColumns+` FROM log WHERE seq > ? ORDER BY seq LIMIT ?`, []any{after, limit}, func(r *sql.Rows) error {
			rec, err := t.scanRecord(r)
			if err != nil {
				return err
			}
			if size += len(rec.Body) + len(rec.Targets); size > sizeBytes && len(list) > 0 {
				return errStop
			}
			list = append(list, rec)
			return nil
		})
		if err == nil {
			list, err = t.wholeTransactions(list)
		}
		return err
	})
	return list, err
}

// Record returns record seq.
func (s *Store) Record(ctx context.Context, seq uint64) (*queue.Record, error) {
	r, err := first(get(ctx, s, func(t *tx) ([]queue.Record, error) {
		return t.records(`SELECT `+recordColumns+` FROM log WHERE seq = ?`, []any{seq})
	}))
	if r == nil && err == nil {
		err = NoSuchEntry(seq)
	}
	return r, err
}

// NoSuchEntry returns the error for a number beyond the end of the log.
func NoSuchEntry(seq uint64) error {
	return fault.Hint(fault.New(fault.Failed, "no such entry %d in the queue", seq), "iwx-queue list --all")
}

// Void is the effect of a void record: nodes go on without an entry.
type Void struct {
	queue.Void
	Node   string // a node's id, or "" for every node
	Record uint64 // the void record's own number
}

// Voids returns the voids of the entries from first to last.
func (s *Store) Voids(ctx context.Context, first, last uint64) ([]Void, error) {
	return getAll(ctx, s, func(v *Void) []any {
		return []any{&v.Seq, &v.Node, &v.Disposition, &v.Who, &v.Reason, &v.At, &v.Record}
	}, `SELECT seq, node, disposition, who, reason, at, record FROM void WHERE seq BETWEEN ? AND ? ORDER BY seq, record`, first, last)
}

// eraseSensitive erases the bodies of sensitive entries up to seq, and returns
// how many there were. It keeps those that the manager has yet to run.
func (t *tx) eraseSensitive(seq uint64) (int64, error) {
	due, err := all(t, column[uint64], `SELECT seq FROM log WHERE sensitive = 1 AND erased = 0 AND seq <= ?
		AND seq NOT IN (`+inBacklog+`)`, seq)
	for _, seq := range due {
		if err == nil {
			err = t.erase(seq)
		}
	}
	return int64(len(due)), err
}

// erase replaces the body of an entry by a stub. A body that cannot be decoded
// leaves no stub.
func (t *tx) erase(seq uint64) error {
	var body, stub []byte
	if err := t.row(`SELECT body FROM log WHERE seq = ?`, []any{seq}, []any{&body}); err != nil {
		return err
	}
	if c, err := queue.DecodeCommand(body); err == nil && body != nil {
		if stub, err = c.Stub(); err != nil {
			return err
		}
	}
	err := t.execAll([]string{`DELETE FROM push_entry WHERE seq = ?`, `DELETE FROM log_piece WHERE seq = ?`}, seq)
	if err != nil {
		return err
	}
	return t.exec(`UPDATE log SET body = ?, erased = 1 WHERE seq = ?`, stub, seq)
}

// truncateWait limits the wait for readers. After it the write-ahead log stays as it is, and the
// next checkpoint overwrites it.
const truncateWait = 200 * time.Millisecond

// truncateWAL checkpoints the write-ahead log and empties it, since it still has the texts that were just
// erased. It waits only briefly for readers.
func (s *Store) truncateWAL(ctx context.Context) error {
	c, err := s.connect(ctx)
	if err != nil {
		return s.explain(err)
	}
	defer c.close()
	for _, pragma := range []string{
		fmt.Sprintf("PRAGMA busy_timeout = %d", truncateWait.Milliseconds()),
		"PRAGMA wal_checkpoint(TRUNCATE)",
		fmt.Sprintf("PRAGMA busy_timeout = %d", busyWait.Milliseconds()),
	} {
		if _, err := c.raw.ExecContext(ctx, pragma); err != nil {
			c.spoilt = true
			return s.explainWrite(err)
		}
	}
	return nil
}
