package state

import (
	"context"
	"database/sql"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/sys/wait"
)

// forgetAtOnce limits the texts that one call of Forget erases.
const forgetAtOnce = 10000

// Forget erases the texts of entries that are older than keep and
// that everyone is done with: every member on the manager, this server on a
// node. It returns how many.
//
// The records themselves stay, some 200 bytes each, so that new nodes, and those that were away for long, can verify the
// chain of hashes from the first one on. Nodes that join later replay the baseline, so only its superseded pushes are
// erased. Changes of the state are erased once a whole state is recorded after them.
func (s *Store) Forget(ctx context.Context, keep time.Duration, now time.Time) (int64, error) {
	commands, err := s.forgetCommands(ctx, keep, now)
	if err != nil {
		return 0, err
	}
	pushes, err := s.forgetSuperseded(ctx, keep, now)
	return commands + pushes, err
}

// forgetCommands is Forget for the entries outside the baseline.
func (s *Store) forgetCommands(ctx context.Context, keep time.Duration, now time.Time) (int64, error) {
	// Mostly there are none, and others need not wait while the log is read.
	old, err := get(ctx, s, func(t *tx) ([]uint64, error) { return t.forgettable(keep, now) })
	if err != nil || len(old) == 0 {
		return 0, err
	}
	return put(ctx, s, func(t *tx) (int64, error) {
		old, err := t.forgettable(keep, now)
		for _, seq := range old {
			if err == nil {
				err = t.erase(seq)
			}
		}
		return int64(len(old)), err
	})
}

// forgettable returns the numbers of up to forgetAtOnce commands that are settled everywhere and older than
// keep, without the baseline and changes of the state. It stops at the first younger one.
func (t *tx) forgettable(keep time.Duration, now time.Time) (old []uint64, err error) {
	settled, err := t.settledEverywhere()
	if err != nil {
		return nil, err
	}
	err = t.each(`SELECT seq, targets, body FROM log WHERE kind = ? AND erased = 0 AND body IS NOT NULL
		AND seq <= ? AND NOT `+isChange+` AND NOT `+forBaseline+`
		AND seq NOT IN (`+inBacklog+`) ORDER BY seq`, []any{queue.KindCommand, settled}, func(r *sql.Rows) error {
		var seq uint64
		var encoded, body []byte
		if err := r.Scan(&seq, &encoded, &body); err != nil {
			return err
		}
		if _, err := queue.DecodeTargets(encoded); err != nil {
			return nil // what a newer iwx wrote stays
		}
		c, err := queue.DecodeCommand(body)
		if err != nil || len(old) == forgetAtOnce {
			return errStop
		}
		switch age := wait.Since(c.QueuedAt, now); {
		case age == wait.Long: // one of the two clocks is wrong; the entry stays, and holds up no later one
		case age > keep:
			old = append(old, seq)
		default:
			return errStop
		}
		return nil
	})
	return old, err
}

// settledEverywhere returns the last record that every member is done with, or on a node the last that it is done with.
func (t *tx) settledEverywhere() (seq uint64, err error) {
	id, err := t.identity()
	if err != nil {
		return 0, err
	}
	query := `SELECT coalesce((SELECT done FROM journal), 0)`
	if id.Role == cluster.RoleManager {
		query = `SELECT coalesce(min(coalesce(json_extract(status, '$.done'), 0)), (SELECT max(seq) FROM log), 0) FROM node WHERE ` + belongs
	}
	err = t.row(query, nil, []any{&seq})
	return seq, err
}
