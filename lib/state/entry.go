package state

import (
	"cmp"
	"context"
	"database/sql"
	"math"

	"iwx/lib/queue"
)

// EntryFilter selects records of the log. Zero fields select all.
type EntryFilter struct {
	Kind     queue.Kind // KindCommand: without changes of the state
	After    uint64     // only those with a higher number
	Last     uint64     // not 0: only those up to this number
	Newest   bool       // begin at the end of the log
	Baseline bool       // only the commands that new nodes replay
	Limit    int
	Matches  func(*queue.Record) bool // decides before it counts towards Limit
}

// where returns the SQL condition of the filter, and its arguments.
func (f *EntryFilter) where() (string, []any) {
	where := ` FROM log WHERE seq > ? AND seq <= ? AND (? = 0 OR kind = ? AND NOT ` + isChange + `)`
	if f.Baseline {
		where += ` AND ` + isBaseline + ` AND seq NOT IN (SELECT seq FROM void WHERE node = '')`
	}
	return where, []any{f.After, cmp.Or(f.Last, math.MaxInt64), f.Kind, f.Kind}
}

// Entries calls each with the records that the filter selects, in order or backwards, and stops at its first
// error. A record is valid only during the call, so that one body at a time is in memory.
func (s *Store) Entries(ctx context.Context, f EntryFilter, each func(*queue.Record) error) error {
	order := "ASC"
	if f.Newest {
		order = "DESC"
	}
	left := f.Limit
	where, args := f.where()
	return s.view(ctx, func(t *tx) error {
		return t.each(`SELECT `+recordColumns+where+` ORDER BY seq `+order, args, func(r *sql.Rows) error {
			rec, err := t.scanRecord(r)
			if err != nil || f.Matches != nil && !f.Matches(&rec) {
				return err
			}
			if err := each(&rec); err != nil {
				return err
			}
			if left--; left == 0 {
				return errStop
			}
			return nil
		})
	})
}

// EntryNumbers returns the numbers of the records that the filter selects, in order, without reading their bodies. It
// ignores Newest, Limit and Matches.
func (s *Store) EntryNumbers(ctx context.Context, f EntryFilter) ([]uint64, error) {
	where, args := f.where()
	return getAll(ctx, s, column[uint64], `SELECT seq`+where+` ORDER BY seq`, args...)
}

// BaselineContaining returns the bodies of the baseline's entries that are short and contain text, oldest first. It
// leaves out those that were cancelled.
func (s *Store) BaselineContaining(ctx context.Context, text string) ([][]byte, error) {
	return getAll(ctx, s, column[[]byte], `SELECT body FROM log WHERE `+isBaseline+`
		AND length(body) < 2048 AND instr(body, CAST(? AS BLOB)) AND seq NOT IN (SELECT seq FROM void WHERE node = '') ORDER BY seq`, text)
}

// CountEntries returns the number of records that Entries would pass to each
// without a limit. Matches gets records without their bodies.
func (s *Store) CountEntries(ctx context.Context, f EntryFilter) (n int, err error) {
	where, args := f.where()
	err = s.view(ctx, func(t *tx) error {
		if f.Matches == nil {
			return t.row(`SELECT count(*)`+where, args, []any{&n})
		}
		return t.each(`SELECT seq, epoch, kind, targets`+where, args, func(r *sql.Rows) error {
			var rec queue.Record
			err := r.Scan(&rec.Seq, &rec.Epoch, &rec.Kind, &rec.Targets)
			if err == nil && f.Matches(&rec) {
				n++
			}
			return err
		})
	})
	return n, err
}

// NotInherited calls each with the commands for node id that a replacement server without the node's state
// does not replay: all except the baseline, voided entries, and those that it has queued as the manager. start is the node's first own entry.
func (s *Store) NotInherited(ctx context.Context, id string, start uint64, each func(*queue.Record) error) error {
	void := map[uint64]bool{}
	voids, err := s.Voids(ctx, 1, math.MaxInt64)
	if err != nil {
		return err
	}
	for _, v := range voids {
		if v.Node == "" || v.Node == id {
			void[v.Seq] = true
		}
	}
	isArrival, err := s.HasArrival(ctx, start)
	if err != nil {
		return err
	}
	void[start] = void[start] || isArrival // The replacement gets one of its own.
	terms, err := s.Terms(ctx)
	if err != nil {
		return err
	}
	return s.Entries(ctx, EntryFilter{Kind: queue.KindCommand, Matches: func(r *queue.Record) bool {
		targets, err := queue.DecodeTargets(r.Targets)
		if terms.ManagerIn(r.Epoch) == id || targets.Predate(start, r.Seq) {
			return false
		}
		return err == nil && !void[r.Seq] && targets.Scope != queue.ScopeBaseline && targets.Include(id, start, r.Seq)
	}}, each)
}

// LastEntry returns the number of the log's last record that is not a change of the state.
func (s *Store) LastEntry(ctx context.Context) (uint64, error) {
	return getOne[uint64](ctx, s, `SELECT coalesce((SELECT seq FROM log WHERE NOT `+isChange+` ORDER BY seq DESC LIMIT 1), 0)`)
}

// NextEntry returns the number of the first record after number seq that is not a change of the
// state; 0 if there is none.
func (s *Store) NextEntry(ctx context.Context, seq uint64) (uint64, error) {
	return getOne[uint64](ctx, s, `SELECT coalesce((SELECT seq FROM log WHERE seq > ? AND NOT `+isChange+` ORDER BY seq LIMIT 1), 0)`, seq)
}

// CountBetween returns how many records there are after number after and up to number last,
// without changes of the state.
func (s *Store) CountBetween(ctx context.Context, after, last uint64) (uint64, error) {
	if after >= last {
		return 0, nil
	}
	return getOne[uint64](ctx, s, `SELECT ?2 - ?1 - count(*) FROM log WHERE seq > ?1 AND seq <= ?2 AND `+isChange, after, last)
}

// LastAttempts returns the last attempt of every node at an entry, without an
// order.
func (s *Store) LastAttempts(ctx context.Context, op queue.OpID) ([]Attempt, error) {
	return getAll(ctx, s, (*Attempt).columns, `SELECT `+attemptColumns+` FROM attempt
		WHERE id IN (SELECT max(id) FROM attempt WHERE seq = ? AND epoch = ? GROUP BY node)`, op.Seq, op.Epoch)
}

// AttemptedEntries returns those numbers from first to last for which the history has an attempt, in any epoch.
func (s *Store) AttemptedEntries(ctx context.Context, first, last uint64) (map[uint64]bool, error) {
	return getPairs[uint64, bool](ctx, s, `SELECT DISTINCT seq, true FROM attempt WHERE seq BETWEEN ? AND ?`, first, last)
}
