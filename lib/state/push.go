package state

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
)

// The table push is an index of the revisions in the log, and of the pushes of earlier releases, which have no kind there.

// voidedEntries is SQL for the entries that were cancelled, or skipped on all nodes.
const voidedEntries = `SELECT seq FROM void WHERE node = ''`

// indexPush adds a record to the index if it is a push.
func (t *tx) indexPush(r *queue.Record) error {
	command, err := queue.DecodeCommand(r.Body)
	if err != nil {
		return nil // A later version has written it.
	}
	const insert = `REPLACE INTO push_entry VALUES (?, ?, ?, ?)`
	if revision := command.RevisionSummary(); revision != nil {
		return t.exec(insert, r.Seq, string(revision.Kind), millis(command.QueuedAt), revision.Changes)
	}
	if push := command.Push(); push != nil {
		return t.exec(insert, r.Seq, "", millis(command.QueuedAt), !push.Unchanged)
	}
	return nil
}

// indexEarlierPushes fills the index from a log that has no revisions yet.
func (t *tx) indexEarlierPushes() error {
	// Every form of a push has one of these words in its arguments, unless it is stored in pieces.
	numbers, err := all(t, column[uint64], `SELECT seq FROM log WHERE kind = ? AND erased = 0 AND (seq IN (SELECT seq FROM log_piece)
		OR instr(body, CAST('iwx-queue' AS BLOB)) OR instr(body, CAST('iwx-push' AS BLOB)))`, queue.KindCommand)
	if err != nil {
		return err
	}
	for _, seq := range numbers {
		records, err := t.records(`SELECT `+recordColumns+` FROM log WHERE seq = ?`, []any{seq})
		if err != nil {
			return err
		}
		if err := t.indexPush(&records[0]); err != nil {
			return err
		}
	}
	return nil
}

// Revisions returns the history of the tracked files, as far as this server's log has it.
func (s *Store) Revisions(ctx context.Context) (*baseline.History, error) {
	return get(ctx, s, func(t *tx) (*baseline.History, error) {
		history, decoded, err := t.revisionsBeyond(s.revisions.Load())
		if errors.Is(err, errRewritten) {
			history, decoded, err = t.revisionsBeyond(nil)
		}
		s.revisions.Store(decoded)
		return history, err
	})
}

// decodedRevisions spares a daemon decoding all revisions again after each push. Nothing changes them.
type decodedRevisions struct {
	through  uint64 // the number of the last one
	byDigest map[string]*queue.Revision
}

// errRewritten says that the log no longer has the decoded revisions, as after a recovery.
var errRewritten = errors.New("the log was rewritten")

func (t *tx) revisions() (*baseline.History, error) {
	history, _, err := t.revisionsBeyond(nil)
	return history, err
}

// revisionsBeyond returns the history and its revisions. It only reads those that follow the known ones, which may be nil.
func (t *tx) revisionsBeyond(known *decodedRevisions) (*baseline.History, *decodedRevisions, error) {
	known = cmp.Or(known, &decodedRevisions{})
	history, decoded := &baseline.History{}, &decodedRevisions{byDigest: map[string]*queue.Revision{}}
	err := t.row(`SELECT EXISTS (SELECT 1 FROM push_entry WHERE kind = '')`, nil, []any{&history.NeedsAdoption})
	if err != nil {
		return nil, nil, err
	}
	const query = `SELECT seq, epoch, targets, digest, iif(seq > ?, body, NULL) FROM push_entry CROSS JOIN log USING (seq)
		WHERE push_entry.kind <> '' ORDER BY seq`
	err = t.each(query, []any{known.through}, func(rows *sql.Rows) (err error) {
		entry := &baseline.Entry{}
		var digest string
		var body []byte
		if err := rows.Scan(&entry.Seq, &entry.Epoch, asTargets(&entry.Targets), &digest, &body); err != nil {
			return err
		}
		entry.Revision = known.byDigest[digest]
		if entry.Revision == nil && entry.Seq <= known.through {
			return errRewritten
		}
		if entry.Revision == nil {
			if entry.Revision, err = decodeRevision(body); err != nil {
				return fmt.Errorf("entry %d: %w", entry.Seq, err)
			}
		}
		decoded.through, decoded.byDigest[digest] = entry.Seq, entry.Revision
		history.Add(entry)
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	return history, decoded, t.addVoids(history)
}

func decodeRevision(body []byte) (*queue.Revision, error) {
	command, err := queue.DecodeCommand(body)
	if err != nil {
		return nil, err
	}
	return queue.DecodeRevision(command.Stdin)
}

// addVoids marks the entries of a history that are skipped, cancelled or undone.
func (t *tx) addVoids(history *baseline.History) error {
	if history.Entries == nil {
		return nil
	}
	// A void without a record of its own only says that the node need not run the entry. It gets those files all the same.
	voids, err := all(t, func(v *Void) []any { return []any{&v.Seq, &v.Node, &v.Disposition} },
		`SELECT seq, node, disposition FROM void WHERE seq >= ? AND record <> seq`, history.Entries[0].Seq)
	for _, void := range voids {
		history.Void(void.Seq, void.Node, void.Disposition)
	}
	history.MarkUndone()
	return err
}

// RevisionsStamp returns a text that changes whenever the result of Revisions may describe another state.
func (s *Store) RevisionsStamp(ctx context.Context) (string, error) {
	return getOne[string](ctx, s, `SELECT concat_ws(' ', (SELECT max(seq) FROM push_entry), (SELECT max(record) FROM void),
		(SELECT epoch FROM log ORDER BY seq DESC LIMIT 1))`)
}

// EarlierPushes calls each with the pushes and undos of earlier releases that are not cancelled, in order.
func (s *Store) EarlierPushes(ctx context.Context, each func(queue.OpID, queue.Targets, *queue.Command) error) error {
	numbers, err := getAll(ctx, s, column[uint64], `SELECT seq FROM push_entry WHERE kind = '' AND seq NOT IN (`+voidedEntries+`) ORDER BY seq`)
	if err != nil {
		return err
	}
	for _, seq := range numbers {
		record, err := s.Record(ctx, seq)
		if err != nil {
			return err
		}
		command, err := queue.DecodeCommand(record.Body)
		if err != nil {
			continue // It has just been erased.
		}
		targets, err := queue.DecodeTargets(record.Targets)
		if err != nil {
			return err
		}
		if err := each(record.OpID, targets, command); err != nil {
			return err
		}
	}
	return nil
}

// IsPush reports whether an entry is a push of any kind.
func (s *Store) IsPush(ctx context.Context, seq uint64) (bool, error) {
	return getOne[bool](ctx, s, `SELECT EXISTS (SELECT 1 FROM push_entry WHERE seq = ?)`, seq)
}

// ErrOvertaken is the error of AppendRevision if the log has a later push, void record or run.
var ErrOvertaken = errors.New("another entry has come between")

// AppendRevision is like Append for a revision that was made from the log up to the record after. It stores its files too.
func (s *Store) AppendRevision(ctx context.Context, after uint64, files Files, drafts ...Draft) (queue.OpID, error) {
	return put(ctx, s, func(t *tx) (queue.OpID, error) {
		var isOvertaken bool
		err := t.row(`SELECT EXISTS (SELECT 1 FROM push_entry WHERE seq > ?1 AND kind <> 'arrival')
			OR EXISTS (SELECT 1 FROM void WHERE record > ?1) OR EXISTS (SELECT 1 FROM ran_on_manager WHERE seq > ?1)`,
			[]any{after}, []any{&isOvertaken})
		if err != nil {
			return queue.OpID{}, err
		}
		if isOvertaken {
			return queue.OpID{}, ErrOvertaken
		}
		first, err := t.appendNew(drafts)
		if err != nil {
			return first, err
		}
		return first, t.saveFiles(first.Seq, files)
	})
}

// hasArrival is SQL for whether the record ?1 is the entry that gives a new node the tracked files.
const hasArrival = `EXISTS (SELECT 1 FROM push_entry WHERE seq = ?1 AND kind = 'arrival')`

// HasArrival reports whether the first own entry of a node gives it the tracked files, which completes its baseline.
func (s *Store) HasArrival(ctx context.Context, start uint64) (bool, error) {
	return getOne[bool](ctx, s, `SELECT `+hasArrival, start)
}

// greet queues the arrival of a server that joins, if there are tracked files. head is the number of the last record.
func (t *tx) greet(n *cluster.Admitted, head uint64, now time.Time) error {
	var hasRevisions bool
	err := t.row(`SELECT EXISTS (SELECT 1 FROM push_entry CROSS JOIN log USING (seq) WHERE push_entry.kind <> '' AND `+forBaseline+`)`,
		nil, []any{&hasRevisions})
	if err != nil || !hasRevisions {
		return err
	}
	if n.Protocol < cluster.ProtocolRevisions {
		return cluster.Refuse(cluster.RefusedChecks, "upgrade iwx on this server, then run this command again",
			"this server's version of iwx is too old for the cluster's tracked files")
	}
	if n.Start != head+1 {
		return nil
	}
	line := "iwx-queue sync (the tracked files for a new node)"
	revision := queue.Revision{Kind: queue.RevisionArrival, Line: line, ScriptLine: "iwx-queue sync", IsOneOff: true, Changes: true}
	command := revision.Command()
	command.QueuedAt, command.QueuedBy, command.Timeout = now, "iwx-queued", time.Hour
	body, err := command.Encode()
	if err != nil {
		return err
	}
	_, err = t.appendNew([]Draft{{Kind: queue.KindCommand, Targets: queue.Nodes(n.ID), Body: body}})
	return err
}

// LackedPush is the first push that changes files, and that a node has yet to run or has skipped.
type LackedPush struct {
	Seq          uint64
	DuringOutage bool // it was queued before the node last got back in touch
	IsSkipped    bool
}

// LackedPushes returns the first lacked push of each node that has one, by ID.
func (s *Store) LackedPushes(ctx context.Context, nodes []cluster.Node) (map[string]LackedPush, error) {
	lacked := map[string]LackedPush{}
	err := s.view(ctx, func(t *tx) error {
		var last uint64
		err := t.row(`SELECT coalesce(max(seq), 0) FROM push_entry`, nil, []any{&last})
		if err != nil || last == 0 {
			return err
		}
		lastSkips, err := pairs[string, uint64](t, `SELECT node, max(seq) FROM void CROSS JOIN push_entry USING (seq)
			WHERE disposition = 'skipped' AND changes AND kind <> '' AND seq NOT IN (`+voidedEntries+`) GROUP BY node`)
		if err != nil {
			return err
		}
		for i := range nodes {
			n := &nodes[i]
			// A skipped push counts until the node has said that it has the files all the same.
			switch skips := n.Status.Skips; {
			case skips.Lacked != 0:
				lacked[n.ID] = LackedPush{Seq: skips.Lacked, IsSkipped: true}
			case lastSkips[n.ID] > skips.Checked:
				lacked[n.ID] = LackedPush{Seq: lastSkips[n.ID], IsSkipped: true}
			case !n.Settled(last):
				if err := t.findLackedPush(n, lacked); err != nil {
					return err
				}
			}
		}
		return nil
	})
	return lacked, err
}

// findLackedPush adds a node to lacked if it lacks a push.
func (t *tx) findLackedPush(n *cluster.Node, lacked map[string]LackedPush) error {
	const query = `SELECT seq, targets, queued_at < (SELECT heard_since FROM node WHERE id = ?1) FROM push_entry JOIN log USING (seq)
		WHERE seq > ?2 AND changes AND NOT EXISTS (SELECT 1 FROM void WHERE void.seq = push_entry.seq AND node IN ('', ?1)) ORDER BY seq`
	return t.each(query, []any{n.ID, n.Status.Done}, func(rows *sql.Rows) error {
		var push LackedPush
		var targets queue.Targets
		if err := rows.Scan(&push.Seq, asTargets(&targets), &push.DuringOutage); err != nil {
			return err
		}
		if !targets.Include(n.ID, n.Start, push.Seq) || targets.Predate(n.Start, push.Seq) {
			return nil
		}
		lacked[n.ID] = push
		return errStop
	})
}
