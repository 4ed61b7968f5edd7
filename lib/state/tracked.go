package state

import (
	"context"
	"database/sql"
	"path"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/sys/host"
)

// The table push is the manager's index of the pushes that are still in effect, and of those that a node may lack. Its
// queries cost the same however many pushes have been overwritten.

// voidedEntries is SQL for the entries that were cancelled, or skipped on all nodes.
const voidedEntries = `SELECT seq FROM void WHERE node = ''`

// withdrawnPushes is SQL for the pushes that were voided or undone.
const withdrawnPushes = voidedEntries + ` UNION ALL
	SELECT seq FROM push WHERE undone_by <> 0 AND undone_by NOT IN (` + voidedEntries + `)`

// TrackedPush is a push of the baseline that is still in effect.
type TrackedPush struct {
	Seq   uint64
	First uint64 // the first of the pushes that it has overwritten, or itself
	Push  *queue.Push
}

// recordPush adds a push or an undo to the table push, and marks those that it overwrites or reverts.
func (t *tx) recordPush(seq uint64, targets queue.Targets, push *queue.Push, queuedAt time.Time) error {
	paths, first := push.NamedPaths(), seq
	isTracked := targets.Scope == queue.ScopeBaseline && !push.IsUndo()
	if push.IsUndo() {
		undone := append(slices.Clone(push.Corrects), push.Undoes.Seq)
		err := t.exec(`UPDATE push SET undone_by = ? WHERE seq IN (SELECT value FROM json_each(?))`, seq, jsonText{undone})
		if err != nil {
			return err
		}
	}
	if isTracked {
		err := t.eachOverwritable(push, func(earlier TrackedPush) error {
			if !slices.Contains(push.Corrects, earlier.Seq) && !baseline.Overwrites(push, earlier.Push) {
				return nil
			}
			first = min(first, earlier.First)
			return t.exec(`UPDATE push SET overwritten_by = ? WHERE seq = ?`, seq, earlier.Seq)
		})
		if err != nil {
			return err
		}
	}
	return t.exec(`REPLACE INTO push (seq, paths, queued_at, changes, tracked, first) VALUES (?, ?, ?, ?, ?, ?)`,
		seq, encodePaths(paths), millis(queuedAt), !push.Unchanged, isTracked, first)
}

// encodePaths returns the column paths of the table push.
func encodePaths(paths []string) []byte { return []byte(strings.Join(paths, "\x00") + "\x00") }

// eachOverwritable calls each with the tracked pushes that a new one may overwrite. A single file can only overwrite
// the pushes of that file, which spares a look at all others.
func (t *tx) eachOverwritable(push *queue.Push, each func(TrackedPush) error) error {
	paths, named := push.NamedPaths(), push.Named()
	if len(named) == 1 && named[0].Kind == queue.ItemFile && push.Corrects == nil {
		return t.eachTrackedWhere(`paths = ?`, []any{encodePaths(paths)}, nil, each)
	}
	return t.eachTrackedWhere(`TRUE`, nil, paths, each)
}

// Tracked calls each with the tracked pushes that are in effect, newest first. Unless paths is nil, it leaves out those
// that have nothing to do with any of them. One push at a time is in memory.
func (s *Store) Tracked(ctx context.Context, paths []string, each func(TrackedPush) error) error {
	return s.view(ctx, func(t *tx) error { return t.eachTrackedWhere(`TRUE`, nil, paths, each) })
}

// eachTrackedWhere is Tracked for the rows of the table push that meet an SQL condition.
func (t *tx) eachTrackedWhere(condition string, args []any, paths []string, each func(TrackedPush) error) error {
	type row struct {
		TrackedPush
		paths []byte
	}
	rows, err := all(t, func(r *row) []any { return []any{&r.Seq, &r.First, &r.paths} },
		`SELECT seq, first, paths FROM push
		WHERE tracked AND `+condition+` AND overwritten_by IN (SELECT 0 UNION ALL `+withdrawnPushes+`)
		AND seq NOT IN (`+withdrawnPushes+`) ORDER BY +seq DESC`, args...) // The plus keeps SQLite from scanning by seq.
	if err != nil {
		return err
	}
	wanted := host.NewPathSet(paths)
	above := map[string]bool{}
	for _, name := range paths {
		for ; len(name) > 1; name = path.Dir(name) {
			above[name] = true
		}
	}
	overlaps := func(name string) bool { return above[name] || wanted.Covers(name) }
	for _, r := range rows {
		named := strings.Split(strings.TrimSuffix(string(r.paths), "\x00"), "\x00")
		if paths != nil && !slices.ContainsFunc(named, overlaps) {
			continue
		}
		if r.Push, err = t.pushAt(r.Seq); err != nil {
			return err
		}
		if r.Push == nil {
			continue
		}
		if err := each(r.TrackedPush); err != nil {
			return err
		}
	}
	return nil
}

// pushAt returns the push of an entry, or nil if that is erased or another command.
func (t *tx) pushAt(seq uint64) (*queue.Push, error) {
	records, err := t.records(`SELECT `+recordColumns+` FROM log WHERE seq = ?`, []any{seq})
	if err != nil || len(records) == 0 {
		return nil, err
	}
	command, err := queue.DecodeCommand(records[0].Body)
	if err != nil {
		return nil, nil // It is erased, or a later version has written it.
	}
	return command.Push(), nil
}

// LastPush returns the number of the last push or undo, or 0 if there is none.
func (s *Store) LastPush(ctx context.Context) (uint64, error) {
	return getOne[uint64](ctx, s, `SELECT coalesce(max(seq), 0) FROM push`)
}

// LackedPush is the first push or undo that changes files, and that a node has yet to run.
type LackedPush struct {
	Seq          uint64
	DuringOutage bool // it was queued before the node last got back in touch
}

// LackedPushes returns the first lacked push of each node that has one, by ID.
func (s *Store) LackedPushes(ctx context.Context, nodes []cluster.Node) (map[string]LackedPush, error) {
	lacked := map[string]LackedPush{}
	err := s.view(ctx, func(t *tx) error {
		var last uint64
		err := t.row(`SELECT coalesce(max(seq), 0) FROM push`, nil, []any{&last})
		if err != nil {
			return err
		}
		for i := range nodes {
			if nodes[i].Settled(last) {
				continue
			}
			if err := t.findLackedPush(&nodes[i], lacked); err != nil {
				return err
			}
		}
		return nil
	})
	return lacked, err
}

// findLackedPush adds a node to lacked if it lacks a push.
func (t *tx) findLackedPush(n *cluster.Node, lacked map[string]LackedPush) error {
	const query = `SELECT seq, targets, queued_at < (SELECT heard_since FROM node WHERE id = ?1) FROM push JOIN log USING (seq)
		WHERE seq > ?2 AND changes AND NOT EXISTS (SELECT 1 FROM void WHERE void.seq = push.seq AND node IN ('', ?1)) ORDER BY seq`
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

// UntrackedPaths returns the paths whose last push was for all nodes of its time, but not for those that join later.
// A tracked push may cover them all the same.
func (s *Store) UntrackedPaths(ctx context.Context) ([]string, error) {
	return get(ctx, s, func(t *tx) ([]string, error) {
		pushes, err := t.pushesWhere(`path LIKE '/%' ORDER BY path, seq DESC`)
		if err != nil {
			return nil, err
		}
		pushes = slices.DeleteFunc(pushes, func(p PushedPath) bool { return p.IsUndone || p.Targets.Scope == queue.ScopeNodes })
		pushes = slices.CompactFunc(pushes, func(a, b PushedPath) bool { return a.Path == b.Path })
		var paths []string
		for _, push := range pushes {
			if push.Targets.Scope == queue.ScopeMembers && !push.IsVoided {
				paths = append(paths, push.Path)
			}
		}
		return paths, nil
	})
}
