package state

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/queue"
)

// The table pushed is the manager's index of the pushes in its log, by the paths that they name. It answers whether this
// server is a good source for a path, without reading the log, and also for entries that have been erased.

// pushesPerPath is the number of pushes that the index keeps of each path. Only the latest effective push matters,
// so the others are there in case later ones are withdrawn.
const pushesPerPath = 16

// unknownPath stands in the index for an entry whose contents were lost with a manager. It may have been a sensitive
// push, which the nodes erase once they have run it.
const unknownPath = ""

// PushedPath is one of the paths that a push names.
type PushedPath struct {
	Path     string
	Seq      uint64
	Targets  queue.Targets
	UndoneBy uint64 // the undo of the push, or 0

	recovered bool // the server that queued the push had lost it
}

// indexPush adds a record to the index if it is a push or an undo.
func (t *tx) indexPush(seq uint64, body []byte, recovered bool) error {
	command, err := queue.DecodeCommand(body)
	if err != nil {
		return nil // It is erased, or a later version has written it.
	}
	push := command.Push()
	if push == nil {
		return nil
	}
	if push.IsUndo() {
		undone := append(push.Corrects, push.Undoes.Seq)
		return t.exec(`UPDATE pushed SET undone_by = ? WHERE seq IN (SELECT value FROM json_each(?))`, seq, jsonText{undone})
	}
	for _, item := range push.Named() {
		err := t.exec(`REPLACE INTO pushed (path, seq, recovered) VALUES (?, ?, ?)`, item.Path, seq, recovered)
		if err != nil {
			return err
		}
		err = t.exec(`DELETE FROM pushed WHERE path = ?1
			AND seq <= (SELECT seq FROM pushed WHERE path = ?1 ORDER BY seq DESC LIMIT 1 OFFSET ?2)`, item.Path, pushesPerPath)
		if err != nil {
			return err
		}
	}
	return nil
}

// indexRecovered is indexPush for a record that comes from a node. If this server has queued it, then its disk may have
// gone back in time along with its state.
func (t *tx) indexRecovered(r *queue.Record) error {
	var isOwn bool
	err := t.row(`SELECT (SELECT server FROM term WHERE epoch <= ? ORDER BY epoch DESC LIMIT 1) IS `+managerID,
		[]any{r.Epoch}, []any{&isOwn})
	if err != nil {
		return err
	}
	if r.Body == nil {
		return t.exec(`REPLACE INTO pushed (path, seq, recovered) VALUES (?, ?, ?)`, unknownPath, r.Seq, isOwn)
	}
	return t.indexPush(r.Seq, r.Body, isOwn)
}

// indexAllPushes fills the index from a manager's log.
func (t *tx) indexAllPushes() error {
	// Every form of a push has one of these words in its arguments.
	numbers, err := all(t, column[uint64], `SELECT seq FROM log WHERE kind = ? AND erased = 0 AND EXISTS (SELECT 1 FROM term)
		AND (instr(body, CAST('iwx-queue' AS BLOB)) OR instr(body, CAST('iwx-push' AS BLOB))) ORDER BY seq`, queue.KindCommand)
	if err != nil {
		return err
	}
	for _, seq := range numbers {
		var body []byte
		if err := t.row(`SELECT body FROM log WHERE seq = ?`, []any{seq}, []any{&body}); err != nil {
			return err
		}
		if err := t.indexPush(seq, body, false); err != nil {
			return err
		}
	}
	return nil
}

// PushesOf returns the pushes that name one of the paths, a directory above one or something below one, newest first.
func (s *Store) PushesOf(ctx context.Context, paths []string) ([]PushedPath, error) {
	return get(ctx, s, func(t *tx) ([]PushedPath, error) { return t.pushesOf(paths, 0) })
}

// pushesOf is PushesOf for the entries that follow the record after.
func (t *tx) pushesOf(paths []string, after uint64) ([]PushedPath, error) {
	var found []PushedPath
	collect := func(condition, name string) error {
		more, err := t.pushesWhere(`seq > ?2 AND `+condition, name, after)
		found = append(found, more...)
		return err
	}
	asked := map[string]bool{}
	for _, name := range paths {
		// The character after the slash is 0, so this is the range of the paths below name.
		if err := collect(`path > ?1 || '/' AND path < ?1 || '0'`, name); err != nil {
			return nil, err
		}
		for ; len(name) > 1 && !asked[name]; name = path.Dir(name) {
			asked[name] = true
			if err := collect(`path = ?1`, name); err != nil {
				return nil, err
			}
		}
	}
	slices.SortFunc(found, func(a, b PushedPath) int {
		return cmp.Or(cmp.Compare(b.Seq, a.Seq), cmp.Compare(a.Path, b.Path))
	})
	return slices.CompactFunc(found, func(a, b PushedPath) bool { return a.Seq == b.Seq && a.Path == b.Path }), nil
}

// pushesWhere returns the rows of the index that match an SQL condition.
func (t *tx) pushesWhere(condition string, args ...any) ([]PushedPath, error) {
	columns := func(p *PushedPath) []any {
		return []any{&p.Path, &p.Seq, asTargets(&p.Targets), &p.UndoneBy, &p.recovered}
	}
	return all(t, columns, `SELECT path, seq, targets, undone_by, recovered FROM pushed JOIN log USING (seq) WHERE `+condition, args...)
}

// LastMissedUnknown returns the newest entry that other servers have run, but this one has not, and whose contents are
// lost. It returns 0 if none follows the record after.
func (s *Store) LastMissedUnknown(ctx context.Context, after uint64) (uint64, error) {
	lost, err := get(ctx, s, func(t *tx) ([]PushedPath, error) {
		return t.pushesWhere(`path = ? AND seq > ? ORDER BY seq DESC`, unknownPath, after)
	})
	if err != nil {
		return 0, err
	}
	for _, entry := range lost {
		standing, _, err := s.StandingOf(ctx, entry)
		if err != nil || standing == Missed {
			return entry.Seq, err
		}
	}
	return 0, nil
}

// Overtaken is the error of AppendUnlessOvertaken.
type Overtaken struct {
	Seq  uint64 // the newest of the entries in the way
	Path string // what it has pushed; "" for a command that has run on the manager
}

func (e *Overtaken) Error() string {
	if e.Path == "" {
		return fmt.Sprintf("entry %d has run on this server in the meantime", e.Seq)
	}
	return fmt.Sprintf("entry %d has pushed %s in the meantime", e.Seq, queue.Quote(e.Path))
}

// AppendUnlessOvertaken is like Append, but fails with an *Overtaken if an entry that follows the record after may have
// changed one of the paths on all servers: a push of it, or any command of iwx-queue run.
func (s *Store) AppendUnlessOvertaken(ctx context.Context, paths []string, after uint64, drafts ...Draft) (queue.OpID, error) {
	return put(ctx, s, func(t *tx) (queue.OpID, error) {
		later, err := t.pushesOf(paths, after)
		if err != nil {
			return queue.OpID{}, err
		}
		if len(later) > 0 {
			return queue.OpID{}, &Overtaken{Seq: later[0].Seq, Path: later[0].Path}
		}
		var lastRun uint64
		if err := t.row(`SELECT coalesce(max(seq), 0) FROM ran_on_manager`, nil, []any{&lastRun}); err != nil {
			return queue.OpID{}, err
		}
		if lastRun > after {
			return queue.OpID{}, &Overtaken{Seq: lastRun}
		}
		return t.appendNew(drafts)
	})
}

// Standing is what a push means for the files of the manager.
type Standing int

// The standings.
const (
	Applied   Standing = iota // the manager has queued the push, or has run it as a node or in a catch-up
	Withdrawn                 // it was cancelled, undone or skipped on all nodes, so the pushes before it count
	Missed                    // the manager has never run it, or has never run its undo
)

// StandingOf returns the standing of a push, and the number of the entry that the manager has missed, if any.
func (s *Store) StandingOf(ctx context.Context, push PushedPath) (Standing, uint64, error) {
	standing, err := s.standingOfEntry(ctx, push.Seq, push.recovered)
	if err != nil || push.UndoneBy == 0 || standing == Withdrawn {
		return standing, push.Seq, err
	}
	undo, err := s.standingOfEntry(ctx, push.UndoneBy, false)
	switch {
	case err != nil, undo == Withdrawn:
		return standing, push.Seq, err
	case undo == Missed && standing == Applied:
		return Missed, push.UndoneBy, nil
	}
	return Withdrawn, push.Seq, nil
}

// standingOfEntry is StandingOf without regard to undos. It does not read the entry's command.
func (s *Store) standingOfEntry(ctx context.Context, seq uint64, recovered bool) (Standing, error) {
	backlog, err := s.Backlog(ctx)
	if err != nil {
		return Missed, err
	}
	terms, err := s.Terms(ctx)
	if err != nil {
		return Missed, err
	}
	if len(terms) == 0 {
		return Missed, errors.New("this server is not a manager")
	}
	term := terms[len(terms)-1]
	var epoch uint64
	var targets queue.Targets
	err = s.view(ctx, func(t *tx) error {
		return t.row(`SELECT epoch, targets FROM log WHERE seq = ?`, []any{seq}, []any{&epoch, asTargets(&targets)})
	})
	if err != nil {
		return Missed, err
	}
	voids, err := s.Voids(ctx, seq, seq)
	if err != nil {
		return Missed, err
	}
	for _, void := range voids {
		if void.Node != "" && void.Disposition != queue.Cancelled {
			continue
		}
		hasQueuedIt := terms.ManagerIn(epoch) == term.Server && seq >= backlog.Start && !recovered
		if hasQueuedIt {
			return Withdrawn, nil
		}
		return s.standingOfCancelled(ctx, queue.OpID{Epoch: epoch, Seq: seq}, term.Server)
	}
	for _, void := range voids {
		if void.Node != term.Server || void.Record < backlog.Start {
			continue
		}
		if void.Disposition == queue.Completed {
			return Applied, nil
		}
		return Missed, nil
	}

	_, isListed := slices.BinarySearch(backlog.Entries, seq)
	switch {
	case epoch >= term.Epoch && recovered: // Nothing replays the entries of the manager's own term.
		return Missed, nil
	case epoch >= term.Epoch:
		return Applied, nil
	case isListed, seq > backlog.Seen:
		return Missed, nil
	case terms.ManagerIn(epoch) == term.Server && seq >= backlog.Start && !recovered:
		return Applied, nil
	case targets.Include(term.Server, backlog.Start, seq) && !targets.Predate(backlog.Start, seq):
		return Applied, nil
	}
	return Missed, nil
}

// standingOfCancelled returns the standing of a cancelled entry that the manager has not queued itself. The nodes that
// had run it by then keep its files.
func (s *Store) standingOfCancelled(ctx context.Context, op queue.OpID, manager string) (Standing, error) {
	ranOn, err := getAll(ctx, s, column[string], `SELECT node FROM attempt WHERE epoch = ? AND seq = ? AND outcome = ?`,
		op.Epoch, op.Seq, cluster.OutcomeDone)
	if err != nil {
		return Missed, err
	}
	if len(ranOn) > 0 && !slices.Contains(ranOn, manager) {
		return Missed, nil
	}
	return Withdrawn, nil
}
