package state

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"

	"iwx/lib/queue"
	"iwx/lib/sys/lists"
)

// The table pushed is the manager's index of the pushes in its log, by the paths that they name. It answers whether this
// server is a good source for a path, without reading the log, and also for entries that have been erased.

// pushesPerPath is the number of pushes that the index keeps of each path. Only the latest effective push matters,
// so the others are there in case later ones are withdrawn.
const pushesPerPath = 16

// unknownPath stands in the index for an entry whose contents were lost with a manager. It may have been a sensitive
// push, which the nodes erase once they have run it.
const unknownPath = ""

// commandPath stands in the index for any other command that this server had queued, and has recovered from the nodes.
const commandPath = "-"

// PushedPath is one of the paths that a push names.
type PushedPath struct {
	Path     string
	Seq      uint64
	Targets  queue.Targets
	IsVoided bool // it was cancelled, or skipped on all nodes
	IsUndone bool
}

// indexPush adds a record to the indexes if it is a push or an undo.
func (t *tx) indexPush(seq uint64, targets queue.Targets, body []byte, recovered bool) error {
	command, err := queue.DecodeCommand(body)
	if err != nil {
		return nil // It is erased, or a later version has written it.
	}
	push := command.Push()
	if push == nil && recovered {
		return t.exec(`REPLACE INTO pushed (path, seq, recovered) VALUES (?, ?, true)`, commandPath, seq)
	}
	if push == nil {
		return nil
	}
	if err := t.recordPush(seq, targets, push, command.QueuedAt); err != nil {
		return err
	}
	return t.indexPaths(seq, push, recovered)
}

// indexPaths adds a push or an undo to the table pushed.
func (t *tx) indexPaths(seq uint64, push *queue.Push, recovered bool) error {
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
	targets, _ := queue.DecodeTargets(r.Targets) // Those of a later version include no node.
	return t.indexPush(r.Seq, targets, r.Body, isOwn)
}

// indexDiscarded notes that the nodes have run entries which the manager has given up. Any of them may have changed any
// file, so the record that began this epoch stands for them in the index.
func (t *tx) indexDiscarded() error {
	return t.exec(`REPLACE INTO pushed (path, seq, recovered) SELECT ?, max(since), true FROM epoch`, unknownPath)
}

// indexAllPaths fills the table pushed from a manager's log.
func (t *tx) indexAllPaths() error {
	return t.eachStoredPush(func(seq uint64, _ queue.Targets, command *queue.Command) error {
		return t.indexPaths(seq, command.Push(), false)
	})
}

// recordAllPushes fills the table push from a manager's log.
func (t *tx) recordAllPushes() error {
	return t.eachStoredPush(func(seq uint64, targets queue.Targets, command *queue.Command) error {
		return t.recordPush(seq, targets, command.Push(), command.QueuedAt)
	})
}

// eachStoredPush calls each with the pushes and undos in a manager's log, in order.
func (t *tx) eachStoredPush(each func(seq uint64, targets queue.Targets, command *queue.Command) error) error {
	// Every form of a push has one of these words in its arguments.
	numbers, err := all(t, column[uint64], `SELECT seq FROM log WHERE kind = ? AND erased = 0 AND EXISTS (SELECT 1 FROM term)
		AND (instr(body, CAST('iwx-queue' AS BLOB)) OR instr(body, CAST('iwx-push' AS BLOB))) ORDER BY seq`, queue.KindCommand)
	if err != nil {
		return err
	}
	for _, seq := range numbers {
		var body, encoded []byte
		if err := t.row(`SELECT body, targets FROM log WHERE seq = ?`, []any{seq}, []any{&body, &encoded}); err != nil {
			return err
		}
		command, err := queue.DecodeCommand(body)
		if err != nil || command.Push() == nil {
			continue
		}
		targets, _ := queue.DecodeTargets(encoded) // Those of a later version include no node.
		if err := each(seq, targets, command); err != nil {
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
		return []any{&p.Path, &p.Seq, asTargets(&p.Targets), &p.IsVoided, &p.IsUndone}
	}
	return all(t, columns, `SELECT path, seq, targets,
		EXISTS (SELECT 1 FROM void WHERE void.seq = pushed.seq AND (node = '' OR disposition = 'cancelled')),
		undone_by <> 0 AND NOT EXISTS (SELECT 1 FROM void WHERE void.seq = undone_by AND (node = '' OR disposition = 'cancelled'))
		FROM pushed JOIN log USING (seq) WHERE `+condition, args...)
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
// changed one of the paths on all servers: a push of it, or any command of iwx-queue run. It stores the secrets too.
func (s *Store) AppendUnlessOvertaken(ctx context.Context, paths []string, after uint64, secrets Secrets, drafts ...Draft) (queue.OpID, error) {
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
		first, err := t.appendNew(drafts)
		if err != nil {
			return first, err
		}
		commands := lists.Filter(drafts, func(d Draft) bool { return d.Kind == queue.KindCommand })
		return first, t.saveSecrets(first.Seq+uint64(len(commands))-1, secrets)
	})
}
