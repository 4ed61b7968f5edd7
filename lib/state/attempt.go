package state

import (
	"context"
	"database/sql"
	"math"
	"strings"
	"time"

	"iwx/lib/cluster"
)

// Attempt is an attempt with the node that made it.
type Attempt struct {
	cluster.Attempt
	Node string // id
}

// AttemptFilter selects attempts. Zero fields select all.
type AttemptFilter struct {
	Nodes  []string // IDs; none: all
	Seq    uint64
	Last   uint64 // above Seq: all entries from Seq to this one
	Epoch  uint64
	Failed bool // only those that did not succeed
	Since  time.Time
	Limit  int
	Brief  bool // leaves out the outputs of attempts that succeeded or still run
}

const attemptColumns = attemptFacts + `,
	out_head, out_tail, out_size, err_head, err_tail, err_size`

const attemptFacts = `node, epoch, seq, attempt, started, coalesce(ended, 0), duration, limit_ms, outcome, code, signal, error, note`

// briefColumns are attemptColumns for AttemptFilter.Brief.
const briefColumns = attemptFacts + `,
	iif(` + failed + `, out_head, NULL), iif(` + failed + `, out_tail, NULL), out_size,
	iif(` + failed + `, err_head, NULL), iif(` + failed + `, err_tail, NULL), err_size`

// failed is SQL for an attempt that has ended and did not succeed.
const failed = `outcome NOT IN ('', '` + cluster.OutcomeDone + `')`

// columns returns what attemptColumns are scanned into.
func (a *Attempt) columns() []any {
	return []any{&a.Node, &a.Epoch, &a.Seq, &a.Attempt.Attempt, &a.Started, &a.Ended, &a.Duration, &a.Limit, &a.Outcome, &a.Code, &a.Signal, &a.Error, &a.Note,
		&a.Stdout.Head, &a.Stdout.Tail, &a.Stdout.Size, &a.Stderr.Head, &a.Stderr.Tail, &a.Stderr.Size}
}

// Attempts returns attempts, the newest first. They may take up 256 KiB each, see
// EachAttempt.
func (s *Store) Attempts(ctx context.Context, f AttemptFilter) (list []Attempt, err error) {
	err = s.EachAttempt(ctx, f, func(a Attempt) error {
		list = append(list, a)
		return nil
	})
	return list, err
}

// attemptPage is the number of attempts that are read at a time: some MiB with outputs.
const attemptPage = 64

// EachAttempt calls do with the attempts that the filter selects, the newest first, and stops at its first
// error. It reads them in pages: nothing is locked while do runs, and only one page of outputs is in memory.
func (s *Store) EachAttempt(ctx context.Context, f AttemptFilter, do func(Attempt) error) error {
	columns := attemptColumns
	if f.Brief {
		columns = briefColumns
	}
	where, args := f.where()
	id := int64(math.MaxInt64) // of the last row scanned: the next page begins below it
	for left := f.Limit; f.Limit == 0 || left > 0; left -= attemptPage {
		size := attemptPage
		if f.Limit > 0 {
			size = min(size, left)
		}
		page, err := getAll(ctx, s, func(a *Attempt) []any { return append(a.columns(), &id) },
			`SELECT `+columns+`, id FROM attempt WHERE `+where+` AND id < ? ORDER BY id DESC LIMIT ?`, append(args, id, size)...)
		if err != nil {
			return err
		}
		for _, a := range page {
			if err := do(a); err != nil {
				return err
			}
		}
		if len(page) < size {
			return nil
		}
	}
	return nil
}

// CountAttempts returns the number of attempts; it ignores the filter's limit.
func (s *Store) CountAttempts(ctx context.Context, f AttemptFilter) (int, error) {
	where, args := f.where()
	return getOne[int](ctx, s, `SELECT count(*) FROM attempt WHERE `+where, args...)
}

// where returns the filter as SQL, with its arguments.
func (f *AttemptFilter) where() (string, []any) {
	terms := []string{"TRUE"}
	var args []any
	add := func(term string, arg any) {
		terms = append(terms, term)
		args = append(args, arg)
	}
	if len(f.Nodes) > 0 {
		terms = append(terms, "node IN (?"+strings.Repeat(", ?", len(f.Nodes)-1)+")")
		for _, id := range f.Nodes {
			args = append(args, id)
		}
	}
	if f.Last > f.Seq {
		add("seq >= ?", f.Seq)
		add("seq <= ?", f.Last)
	} else if f.Seq != 0 {
		add("seq = ?", f.Seq)
	}
	if f.Epoch != 0 {
		add("epoch = ?", f.Epoch)
	}
	if f.Failed {
		terms = append(terms, failed)
	}
	if !f.Since.IsZero() {
		add("started >= ?", millis(f.Since))
	}
	return strings.Join(terms, " AND "), args
}

// TroubledAttempts returns the attempts at the entries from first to last that have failed or have a note: the latest of
// each node and entry, and at most attemptPage in all.
func (s *Store) TroubledAttempts(ctx context.Context, first, last uint64) ([]Attempt, error) {
	return getAll(ctx, s, (*Attempt).columns, `SELECT `+briefColumns+` FROM attempt WHERE id IN (
		SELECT max(id) FROM attempt JOIN log USING (seq, epoch) WHERE seq BETWEEN ? AND ? AND (`+failed+` OR note <> '')
		GROUP BY seq, node ORDER BY seq, node LIMIT ?) ORDER BY seq, id`, first, last, attemptPage)
}

// Attempted returns how many attempts there have been. The newest is never pruned.
func (s *Store) Attempted(ctx context.Context) (uint64, error) {
	return getOne[uint64](ctx, s, `SELECT coalesce(max(id), 0) FROM attempt`)
}

// SaveReport stores a node's report: its status, and the results of attempts. Storing one
// twice changes nothing. It erases sensitive entries that every node has settled, and the
// oldest attempts of a node that has more than maxHistory.
func (s *Store) SaveReport(ctx context.Context, node string, seen time.Time, status cluster.Status, attempts []cluster.Attempt) error {
	var erased int64
	err := s.update(ctx, func(t *tx) (err error) {
		done := status.Done
		var rejoined uint64
		for i := range attempts {
			firstRun, err := t.saveReported(node, &attempts[i])
			if err != nil {
				return err
			}
			// The node has run this entry a second time, so it had gone back to before it.
			if firstRun {
				continue
			}
			// That is expected of a server that has joined again without its state.
			if err := t.row(`SELECT rejoined FROM node WHERE id = ?`, []any{node}, []any{&rejoined}); err != nil {
				return err
			}
			if attempts[i].Seq > rejoined {
				done = min(done, attempts[i].Seq-1)
			}
		}
		// Note if the node has gone back to an older state than it last reported, which is rare. Its progress
		// in a diverged log does not count.
		if status.State != cluster.TroubleDiverged && status.State != cluster.TroubleRewound {
			nodes, err := t.statuses(`id = ? AND json_extract(status, '$.done') > ?`, node, done)
			if err == nil && len(nodes) > 0 {
				_, err = t.noteWentBack(&nodes[0], done, seen)
			}
			if err != nil {
				return err
			}
		}
		if err := t.saveStatus(node, seen, status); err != nil {
			return err
		}
		erased, err = t.eraseSettled()
		return err
	})
	if err == nil && erased > 0 {
		err = s.truncateWAL(ctx)
	}
	if err != nil {
		return err
	}
	// Prune the node's history whenever it has grown by historyStep bytes.
	size := 0
	for i := range attempts {
		size += attemptSize + attempts[i].OutputSize()
	}
	s.mu.Lock()
	growth := s.growth[node] + size
	due := growth >= historyStep
	if due {
		growth = 0
	}
	s.growth[node] = growth
	s.mu.Unlock()
	if due {
		_, err = s.prune(ctx, node, func(t *tx) ([]kept, error) { return t.allExcess(node, time.Time{}, math.MaxInt) })
	}
	return err
}

// CopyAttempts gives nodes, by id, the attempts of another one. Benchmarks fill a state with it: to report half a
// million attempts takes a minute.
func (s *Store) CopyAttempts(ctx context.Context, from string, nodes []string) error {
	return s.note(ctx, `INSERT INTO attempt (node, epoch, seq, attempt, boot, started, ended, duration, outcome)
		SELECT value, epoch, seq, attempt, boot, started, ended, duration, outcome FROM json_each(?) JOIN attempt WHERE node = ?`, jsonText{nodes}, from)
}

// saveReported stores an attempt that a node has reported. If an attempt with this number began at another
// time, the node was restored to an older state and has run the entry again. The new attempt then gets the
// next free number of its sign, so that the first run stays in the history. firstRun is false only for the
// first report of such a repeated attempt.
func (t *tx) saveReported(node string, a *cluster.Attempt) (firstRun bool, err error) {
	storedAs := 0  // under which this attempt is stored already; 0: it is new
	taken := false // another attempt has its number
	find := func(condition string) error {
		return t.each(`SELECT attempt, started FROM attempt WHERE seq = ?1 AND node = ?2 AND epoch = ?3 AND `+condition, []any{a.Seq, node, a.Epoch, a.Attempt}, func(r *sql.Rows) error {
			var existing int
			var started int64
			err := r.Scan(&existing, &started)
			switch {
			case started == a.Started:
				storedAs = existing
			case existing == a.Attempt:
				taken = true
			}
			return err
		})
	}
	if err := find(`attempt = ?4`); err != nil {
		return false, err
	}
	if taken { // it may be here under a free number. Only a few are compared: others wait for this write
		last := `attempt > 0 ORDER BY attempt DESC LIMIT 64`
		if a.Attempt < 0 {
			last = `attempt < 0 ORDER BY attempt LIMIT 64`
		}
		if err := find(last); err != nil {
			return false, err
		}
	}
	kept := *a
	switch {
	case storedAs != 0:
		kept.Attempt = storedAs
	case taken:
		if kept.Attempt, err = t.freeAttempt(node, a.Epoch, a.Seq, a.Attempt); err != nil {
			return false, err
		}
	}
	return storedAs != 0 || !taken, t.saveAttempt(node, "", &kept)
}

// freeAttempt returns number if no attempt at the entry has it, else the next free
// number of the same sign: an attempt below 0 is at an entry that was given up.
func (t *tx) freeAttempt(node string, epoch, seq uint64, number int) (free int, err error) {
	var taken bool
	var lowest, highest int
	const of = ` FROM attempt WHERE seq = ?1 AND node = ?2 AND epoch = ?3` // a subquery each, which the index answers
	err = t.row(`SELECT EXISTS (SELECT 1`+of+` AND attempt = ?4), min(0, coalesce((SELECT min(attempt)`+of+`), 0)), max(0, coalesce((SELECT max(attempt)`+of+`), 0))`,
		[]any{seq, node, epoch, number}, []any{&taken, &lowest, &highest})
	switch {
	case err != nil || !taken:
		return number, err
	case number < 0:
		return lowest - 1, nil
	}
	return highest + 1, nil
}

// giveUpAttempts gives negative numbers to the attempts at entries from first on, which were given up. That
// frees their numbers for attempts at the entries that take these places in the log. node is "" for every
// node.
func (t *tx) giveUpAttempts(first uint64, node string) error {
	type attempt struct {
		id         int64
		node       string
		epoch, seq uint64
		number     int
	}
	list, err := all(t, func(a *attempt) []any { return []any{&a.id, &a.node, &a.epoch, &a.seq, &a.number} },
		`SELECT id, node, epoch, seq, attempt FROM attempt WHERE seq >= ?1 AND attempt > 0 AND ?2 IN ('', node) ORDER BY id`, first, node)
	if err != nil {
		return err
	}
	for _, a := range list {
		number, err := t.freeAttempt(a.node, a.epoch, a.seq, -a.number)
		if err != nil {
			return err
		}
		if err := t.exec(`UPDATE attempt SET attempt = ? WHERE id = ?`, number, a.id); err != nil {
			return err
		}
	}
	return nil
}

// saveAttempt stores an attempt, or replaces it.
func (t *tx) saveAttempt(node, boot string, a *cluster.Attempt) error {
	var ended any
	if a.Ended != 0 {
		ended = a.Ended
	}
	return t.exec(`INSERT INTO attempt (node, epoch, seq, attempt, boot, started, ended, duration, limit_ms, outcome, code, signal, error, note,
			out_head, out_tail, out_size, err_head, err_tail, err_size)
		VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)
		ON CONFLICT (seq, node, epoch, attempt) DO UPDATE SET boot = excluded.boot, started = excluded.started, ended = excluded.ended,
			duration = excluded.duration, limit_ms = excluded.limit_ms, outcome = excluded.outcome, code = excluded.code, signal = excluded.signal, error = excluded.error, note = excluded.note,
			out_head = excluded.out_head, out_tail = excluded.out_tail, out_size = excluded.out_size,
			err_head = excluded.err_head, err_tail = excluded.err_tail, err_size = excluded.err_size`,
		node, a.Epoch, a.Seq, a.Attempt, boot, a.Started, ended, a.Duration, a.Limit, a.Outcome, a.Code, a.Signal, a.Error, a.Note,
		a.Stdout.Head, a.Stdout.Tail, a.Stdout.Size, a.Stderr.Head, a.Stderr.Tail, a.Stderr.Size)
}

// eraseSettled erases the bodies of the sensitive entries that every member has settled, and returns how
// many. A replaced manager counts as a member for as long as its token lets it rejoin.
func (t *tx) eraseSettled() (int64, error) {
	const oldestSecret = `SELECT min(seq) FROM (SELECT min(seq) AS seq FROM log WHERE sensitive = 1 AND erased = 0
		UNION ALL SELECT min(seq) FROM file_content WHERE NOT tracked)`
	var oldest sql.NullInt64
	if err := t.row(oldestSecret, nil, []any{&oldest}); err != nil || !oldest.Valid {
		return 0, err
	}
	var settled sql.NullInt64
	err := t.row(`SELECT min(coalesce(json_extract(status, '$.done'), 0)) FROM node WHERE membership = 'member'
		OR membership = 'manager' AND name IN (SELECT name FROM token WHERE used_at = 0 AND revoked_at = 0 AND expires_at > unixepoch() * 1000)`,
		nil, []any{&settled})
	if err != nil || !settled.Valid || settled.Int64 < oldest.Int64 {
		return 0, err
	}
	hadFiles, err := t.eraseDelivered(uint64(settled.Int64))
	if err != nil {
		return 0, err
	}
	erased, err := t.eraseSensitive(uint64(settled.Int64))
	if hadFiles {
		erased++
	}
	return erased, err
}
