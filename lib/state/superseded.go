package state

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/sys/wait"
)

// A push of the baseline is erased once the pushes that supersede it are older than the retention period. Those are final
// from then on, since cancelling or undoing them would bring back versions that no longer exist.

// expiry is what can be erased of the baseline.
type expiry struct {
	head   uint64   // the end of the log when it was read
	erased []uint64 // in order
	final  map[uint64]bool
}

// forgetSuperseded erases the pushes that no server can need again, and returns how many.
func (s *Store) forgetSuperseded(ctx context.Context, keep time.Duration, now time.Time) (int64, error) {
	// This reads the whole baseline, so writers do not wait for it.
	var found expiry
	err := s.View(ctx, func(ctx context.Context) (err error) {
		found, err = s.findExpiry(ctx, keep, now)
		return err
	})
	if err != nil || len(found.erased) == 0 {
		return 0, err
	}
	return put(ctx, s, func(t *tx) (int64, error) { return t.expire(found) })
}

// expire erases the entries, unless a later record may have changed the plan. The next round then makes a new one.
func (t *tx) expire(e expiry) (int64, error) {
	var isOutdated bool
	err := t.row(`SELECT EXISTS (SELECT 1 FROM log WHERE seq > ? AND `+forBaseline+`)`, []any{e.head}, []any{&isOutdated})
	if err != nil || isOutdated {
		return 0, err
	}
	for seq := range e.final {
		if err := t.exec(`INSERT OR IGNORE INTO final_push VALUES (?)`, seq); err != nil {
			return 0, err
		}
	}
	// An undo is never erased before its push, which would then be in effect again.
	batch := e.erased[:min(len(e.erased), forgetAtOnce)]
	for _, seq := range batch {
		if err := t.erase(seq); err != nil {
			return 0, err
		}
	}
	return int64(len(batch)), nil
}

// findExpiry decides which pushes are erased, and which become final.
func (s *Store) findExpiry(ctx context.Context, keep time.Duration, now time.Time) (expiry, error) {
	horizon, err := get(ctx, s, func(t *tx) (uint64, error) { return t.baselineHorizon(keep, now) })
	if err != nil || horizon == 0 {
		return expiry{}, err
	}
	head, err := s.Head(ctx)
	if err != nil {
		return expiry{}, err
	}
	plan := baseline.NewPlan(horizon)
	var old []*baseline.Entry // the pushes up to the horizon, newest first
	undoOf := map[uint64]uint64{}
	err = s.Commands(ctx, EntryFilter{Baseline: true, Newest: true}, func(e *baseline.Entry, _ []Void) bool {
		e.Push = withoutContents(e.Push)
		switch {
		case e.Push == nil:
		case e.Push.IsUndo():
			undoOf[e.Push.Undoes.Seq] = e.Seq
		case e.Seq > horizon && e.Push.Corrects == nil:
			return true // It can still be withdrawn, so it must make no difference.
		}
		plan.Prepend(e)
		if e.Push != nil && e.Seq <= horizon {
			e.Push.Items = e.Push.Named()
			old = append(old, e)
		}
		return true
	})
	if err != nil {
		return expiry{}, err
	}

	found := expiry{head: head.Seq, final: map[uint64]bool{}}
	var kept []*baseline.Entry
	for _, e := range old {
		undo := undoOf[e.Seq]
		switch {
		case e.Push.IsUndo() && plan.Superseded[e.Seq], undo != 0 && undo <= horizon && plan.Superseded[e.Seq]:
			found.erased = append(found.erased, e.Seq)
		case e.Push.IsUndo(), undo != 0:
		case plan.Superseded[e.Seq]:
			found.erased = append(found.erased, e.Seq)
			found.markSuccessors(e.Push, kept)
		default:
			kept = append(kept, e)
		}
	}
	slices.Reverse(found.erased)
	return found, nil
}

// markSuccessors makes those pushes final that have the next version of an erased one's files. later is newest first.
func (e *expiry) markSuccessors(erased *queue.Push, later []*baseline.Entry) {
	for _, next := range slices.Backward(later) {
		if next.Push.Overlap(erased) == "" {
			continue
		}
		e.final[next.Seq] = true
		if next.Push.Replaces(erased) {
			return
		}
	}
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

// FinalPush returns one of the entries that cannot be cancelled or undone any more, or 0 if there is none.
func (s *Store) FinalPush(ctx context.Context, entries ...uint64) (uint64, error) {
	return getOne[uint64](ctx, s, `SELECT seq FROM final_push WHERE seq IN (SELECT value FROM json_each(?))`, jsonText{entries})
}
