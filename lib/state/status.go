package state

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/sys/host"
)

// Statuses returns the members with the state of their queues, by name, without facts and
// certificates, so that it can be called often. It leaves out nodes that are leaving, which
// replay nothing more.
func (s *Store) Statuses(ctx context.Context) ([]cluster.Node, error) {
	return s.statuses(ctx, `membership = 'member'`)
}

// Positions is Statuses with only ID, Name, Start, Status.State and Status.Done, in a third of the time.
func (s *Store) Positions(ctx context.Context) ([]cluster.Node, error) {
	return getAll(ctx, s, func(n *cluster.Node) []any { return []any{&n.ID, &n.Name, &n.Start, &n.Status.State, &n.Status.Done} },
		`SELECT id, name, start, coalesce(status ->> 'word', ''), coalesce(status ->> 'done', 0) FROM node WHERE membership = 'member' ORDER BY name`)
}

// QueuedAt returns the time at which record seq of the log was queued, or that
// of the first later record with a time; zero if there is none.
func (s *Store) QueuedAt(ctx context.Context, seq uint64) (at time.Time, err error) {
	err = s.view(ctx, func(t *tx) error {
		return t.each(`SELECT body, coalesce((SELECT max(at) FROM void WHERE record = log.seq), 0) FROM log
			WHERE seq >= ? AND (kind = ? AND body IS NOT NULL OR seq IN (SELECT record FROM void)) ORDER BY seq LIMIT 1`, []any{seq, queue.KindCommand}, func(r *sql.Rows) error {
			var body sql.RawBytes // It can be megabytes long, so avoid a copy.
			var voided int64
			if err := r.Scan(&body, &voided); err != nil {
				return err
			}
			if at = cluster.TimeFromMillis(voided); !at.IsZero() {
				return nil
			}
			c, err := queue.DecodeCommand(body)
			if err == nil {
				at = c.QueuedAt
			}
			return err
		})
	})
	return at, err
}

// EpochBegan returns the time at which the manager began the epoch in force, by
// setup (zero), restore, recover or accept.
func (s *Store) EpochBegan(ctx context.Context) (at time.Time, err error) {
	body, err := first(getAll(ctx, s, column[[]byte], `SELECT body FROM log
		WHERE seq = (SELECT since FROM epoch ORDER BY epoch DESC LIMIT 1) AND kind = ? AND body IS NOT NULL`, queue.KindEpoch))
	if err != nil || body == nil {
		return at, err
	}
	e, err := queue.DecodeEpoch(*body)
	if err == nil {
		at = cluster.TimeFromMillis(e.At)
	}
	return at, err
}

// Facts returns the facts that a node last reported.
func (s *Store) Facts(ctx context.Context, id string) (host.Facts, error) {
	nodes, err := get(ctx, s, func(t *tx) ([]cluster.Node, error) { return t.nodes(`WHERE id = ?`, id) })
	if err != nil || len(nodes) == 0 {
		return host.Facts{}, err
	}
	return nodes[0].Facts, nil
}

// Baselines returns, for each node, how many entries of the baseline it has replayed, and how many it has to:
// those before its own first entry that are not voided, and its arrival. It reads the baseline once, however many
// nodes there are.
func (s *Store) Baselines(ctx context.Context, nodes []*cluster.Node) ([]cluster.Progress, error) {
	var ends []uint64 // the numbers up to which entries are counted, in order
	for _, n := range nodes {
		ends = append(ends, n.Status.Done, n.Start-1)
	}
	slices.Sort(ends)
	progress, upTo := make([]cluster.Progress, len(nodes)), map[uint64]int{}
	return progress, s.view(ctx, func(t *tx) error {
		// Count the entries of the baseline up to each of these numbers.
		last, total := uint64(0), 0
		for _, end := range slices.Compact(ends) {
			var more int
			if err := t.row(`SELECT count(*) FROM log WHERE `+isBaseline+` AND seq > ? AND seq <= ?`, []any{last, end}, []any{&more}); err != nil {
				return err
			}
			total += more
			last, upTo[end] = end, total
		}
		// Subtract each node's voided entries.
		for i, n := range nodes {
			var void cluster.Progress
			err := t.row(`SELECT count(*), coalesce(sum(seq <= ?), 0) FROM log WHERE `+isBaseline+` AND seq < ? AND seq IN (SELECT seq FROM void WHERE node IN ('', ?))`,
				[]any{n.Status.Done, n.Start, n.ID}, []any{&void.Total, &void.Done})
			if err != nil {
				return err
			}
			progress[i] = cluster.Progress{Done: upTo[min(n.Status.Done, n.Start-1)] - void.Done, Total: upTo[n.Start-1] - void.Total}
			var isArriving bool
			if err := t.row(`SELECT `+hasArrival, []any{n.Start}, []any{&isArriving}); err != nil {
				return err
			}
			if isArriving && !n.Settled(n.Start) {
				progress[i].Total++
			}
		}
		return nil
	})
}

// forBaseline is SQL for a record with queue.ScopeBaseline: its targets begin with that, encoded.
const forBaseline = `substr(targets, 1, 4) = x'01010102'`

// isBaseline is the condition of the index log_baseline, see isChange.
const isBaseline = `kind = 1 AND erased = 0 AND ` + forBaseline

// StatusesWithLeaving is Statuses with the nodes that are leaving.
func (s *Store) StatusesWithLeaving(ctx context.Context) ([]cluster.Node, error) {
	return s.statuses(ctx, belongs)
}

// Unsettled is Statuses of the members that are not done with entry seq.
func (s *Store) Unsettled(ctx context.Context, seq uint64) ([]cluster.Node, error) {
	return s.statuses(ctx, `membership = 'member' AND coalesce(json_extract(status, '$.done'), 0) < ?`, seq)
}

func (s *Store) statuses(ctx context.Context, where string, args ...any) ([]cluster.Node, error) {
	return get(ctx, s, func(t *tx) ([]cluster.Node, error) { return t.statuses(where, args...) })
}

func (t *tx) statuses(where string, args ...any) ([]cluster.Node, error) {
	return all(t, func(n *cluster.Node) []any {
		return []any{
			&n.ID, &n.Name, &n.Membership, &n.Start, asTime(&n.JoinedAt), asTime(&n.EndedAt), &n.EndedBy, asTime(&n.LastSeen), asTime(&n.SilentSince), &n.Refused, asJSON(&n.Status),
			&n.Paused, &n.Retry, &n.RetrySeq, &n.StopSeq, &n.StopBy, asJSON(&n.Tail), asAddr(&n.Address), asAddr(&n.SourceAddr), asAddr(&n.FormerAddr), asTime(&n.ReachableSince), &n.Fetched, &n.MaybeLostFrom, asJSON(&n.WentBack),
			&n.Protocol,
		}
	}, `SELECT id, name, membership, start, joined_at, ended_at, ended_by, last_seen, silent_since, refused, status, paused, retry, retry_seq, stop_seq, stop_by, tail, address, connects, former, heard_since, fetched, awaited, went_back,
		serves_mail
		FROM node WHERE `+where+` ORDER BY name`, args...)
}
