package state

import (
	"context"
	"errors"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/queue"
)

// A manager may be behind if it lacks a push or a run that an earlier manager has applied, or that it has applied itself
// on a disk that has since gone back in time. Entries that were only for the nodes do not count.

// managerEntry is a push or a run from an earlier term, or from this server's lost history.
type managerEntry struct {
	queue.OpID
	targets   queue.Targets
	recovered bool // this server had queued it, and has got it back from the nodes
	isLost    bool // it was recovered without its text
}

// Missed returns the pushes and runs after a record that have had no effect on this manager's files.
func (s *Store) Missed(ctx context.Context, after uint64) (map[uint64]bool, error) {
	terms, err := s.Terms(ctx)
	if err != nil {
		return nil, err
	}
	if len(terms) == 0 {
		return nil, errors.New("this server is not a manager")
	}
	place := managerPlace{terms: terms, term: terms[len(terms)-1]}
	entries, err := s.managerEntries(ctx, after, place.term.Epoch)
	if err != nil || len(entries) == 0 {
		return nil, err
	}
	if place.Backlog, err = s.Backlog(ctx); err != nil {
		return nil, err
	}
	place.voids, err = getPairs[uint64, queue.Disposition](ctx, s,
		`SELECT seq, disposition FROM void WHERE seq > ? AND node = ? AND record >= ?`, after, place.term.Server, place.Start)
	if err != nil {
		return nil, err
	}
	cancelled, err := getPairs[uint64, bool](ctx, s,
		`SELECT seq, true FROM void WHERE seq > ? AND (node = '' OR disposition = ?)`, after, queue.Cancelled)
	if err != nil {
		return nil, err
	}

	missed := map[uint64]bool{}
	for _, entry := range entries {
		hasIt := place.hasApplied(entry)
		if (cancelled[entry.Seq] || entry.isLost) && !place.hasQueued(entry) {
			if hasIt, err = s.isLevelWithNodes(ctx, entry, place.term.Server); err != nil {
				return nil, err
			}
		}
		if !hasIt {
			missed[entry.Seq] = true
		}
	}
	return missed, nil
}

// managerEntries returns the candidates for Missed. termEpoch is the first epoch of this manager's term.
func (s *Store) managerEntries(ctx context.Context, after, termEpoch uint64) ([]managerEntry, error) {
	const query = `WITH term_start (seq) AS (SELECT min(since) FROM epoch WHERE epoch >= ?2),
		candidate (seq, recovered, lost) AS (
			SELECT seq, recovered, path = ?3 FROM pushed WHERE seq > ?1 AND (recovered OR seq < (SELECT seq FROM term_start))
				AND (path <> ?4 OR seq IN ran_on_manager)
			UNION ALL SELECT seq, false, false FROM ran_on_manager WHERE seq > ?1 AND seq < (SELECT seq FROM term_start))
		SELECT seq, epoch, targets, max(recovered), max(lost) FROM candidate JOIN log USING (seq) GROUP BY seq`
	columns := func(e *managerEntry) []any {
		return []any{&e.Seq, &e.Epoch, asTargets(&e.targets), &e.recovered, &e.isLost}
	}
	return getAll(ctx, s, columns, query, after, termEpoch, unknownPath, commandPath)
}

// managerPlace is the manager's own place in the queue.
type managerPlace struct {
	Backlog
	terms cluster.Terms
	term  cluster.Term                 // the current one
	voids map[uint64]queue.Disposition // the entries that were skipped or marked as done for this server
}

// hasQueued reports whether this server has queued the entry on the disk that it has now.
func (p *managerPlace) hasQueued(e managerEntry) bool {
	return p.terms.ManagerIn(e.Epoch) == p.term.Server && e.Seq >= p.Start && !e.recovered
}

// hasApplied reports whether this server has queued the entry, or has run it as a node or in a catch-up.
func (p *managerPlace) hasApplied(e managerEntry) bool {
	if disposition, isVoided := p.voids[e.Seq]; isVoided {
		return disposition == queue.Completed
	}
	if e.Epoch >= p.term.Epoch {
		return false // Nothing replays the lost entries of the manager's own term.
	}
	if _, isOwed := slices.BinarySearch(p.Entries, e.Seq); isOwed || e.Seq > p.Seen {
		return false
	}
	return p.hasQueued(e) || e.targets.Include(p.term.Server, p.Start, e.Seq) && !e.targets.Predate(p.Start, e.Seq)
}

// isLevelWithNodes decides by the recorded attempts whether the manager has an entry that was cancelled or lost. It
// does if it has run the entry. A cancelled entry that no node has run does not matter either.
func (s *Store) isLevelWithNodes(ctx context.Context, e managerEntry, manager string) (bool, error) {
	ranOn, err := getAll(ctx, s, column[string], `SELECT node FROM attempt WHERE epoch = ? AND seq = ? AND outcome = ?`,
		e.Epoch, e.Seq, cluster.OutcomeDone)
	if err != nil {
		return false, err
	}
	return slices.Contains(ranOn, manager) || len(ranOn) == 0 && !e.isLost, nil
}
