package state

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path"
	"slices"

	"iwx/lib/queue"
)

// The table pushed is the manager's index of the pushes in its log, by the paths that they name. It answers whether this
// server is a good source for a path, without reading the log, and also for entries that have been erased.

// pushesPerPath is the number of pushes that the index keeps of each path. Only the last one that is in effect matters,
// so the others are there in case later ones are withdrawn.
const pushesPerPath = 16

// PushedPath is one of the paths that a push names.
type PushedPath struct {
	Path     string
	Seq      uint64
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
		query := `SELECT path, seq, undone_by, recovered FROM pushed WHERE seq > ?2 AND ` + condition
		return t.each(query, []any{name, after}, func(rows *sql.Rows) error {
			var p PushedPath
			err := rows.Scan(&p.Path, &p.Seq, &p.UndoneBy, &p.recovered)
			found = append(found, p)
			return err
		})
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
	return slices.Compact(found), nil
}

// PushedSince is the error of AppendUnlessPushed. It has the newest of the pushes in the way.
type PushedSince struct{ PushedPath }

func (e *PushedSince) Error() string {
	return fmt.Sprintf("entry %d has pushed %s in the meantime", e.Seq, queue.Quote(e.Path))
}

// AppendUnlessPushed is like Append, but fails with a *PushedSince if a push of one of the paths follows the record after.
func (s *Store) AppendUnlessPushed(ctx context.Context, paths []string, after uint64, drafts ...Draft) (queue.OpID, error) {
	return put(ctx, s, func(t *tx) (queue.OpID, error) {
		later, err := t.pushesOf(paths, after)
		if err != nil {
			return queue.OpID{}, err
		}
		if len(later) > 0 {
			return queue.OpID{}, &PushedSince{later[0]}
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
		if void.Node == "" || void.Disposition == queue.Cancelled {
			return Withdrawn, nil
		}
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
