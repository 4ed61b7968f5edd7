package standby

import (
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby/changes"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/reserve"
	"iwx/lib/sys/wait"
)

// Query asks the manager what has changed in a share. Its text takes the place of the share's name in a request. The
// answer is a changes.Batch in gob format, or no connection if there are no changes.
type Query struct {
	Share, Cursor string
	All           bool // see changes.Journal.Take
	Preview       bool // see changes.Journal.Preview
}

const (
	queryFormat   = "changes %q %q %t"
	previewFormat = "preview %q"
)

// ParseQuery returns the query that a request has in place of a share, if any.
func ParseQuery(text string) (q Query, ok bool) {
	if _, err := fmt.Sscanf(text, previewFormat, &q.Share); err == nil {
		return Query{Share: q.Share, Preview: true}, true
	}
	_, err := fmt.Sscanf(text, queryFormat, &q.Share, &q.Cursor, &q.All)
	return q, err == nil
}

// Position is how far the mirror of one share has come.
type Position struct {
	Cursor  string        `json:"cursor,omitempty"` // "" if the manager cannot list its changes
	Gap     bool          `json:"gap,omitempty"`    // it needs a scan
	Scanned time.Time     `json:"scanned"`
	Took    time.Duration `json:"took"`
	Again   bool          `json:"again,omitempty"`  // the last batch is to be repeated
	Missed  string        `json:"missed,omitempty"` // what that scan found although the kernel had not reported it, or NoRoom
}

// ask returns the manager's answer, or nil if nothing has changed.
func (m *Mirror) ask(ctx context.Context, q Query) (*changes.Batch, error) {
	if !m.Follows {
		return &changes.Batch{Gap: true}, nil
	}
	text := fmt.Sprintf(queryFormat, q.Share, q.Cursor, q.All)
	if q.Preview {
		text = fmt.Sprintf(previewFormat, q.Share)
	}
	conn, err := m.Open(ctx, text, false)
	if cluster.ReasonOf(err) == cluster.RefusedMalformed { // It cannot watch this share.
		return &changes.Batch{Gap: true}, nil
	}
	if err != nil || conn == nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, idleSeconds*time.Second)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	batch := &changes.Batch{}
	return batch, gob.NewDecoder(conn).Decode(batch)
}

// Follow copies what has changed since the last call or Run, and never scans. It reports whether a gap calls for a Run
// now, which it allows for a tenth of the time at most. The caller holds Lock.
func (m *Mirror) Follow(ctx context.Context, spec *Spec) (scan bool, err error) {
	state, err := ReadState(spec.Directory)
	if err != nil || state.LastFullCopy.IsZero() || !state.Ended.IsZero() || len(spec.Shares) == 0 {
		return false, err
	}
	m.express = m.newExpress(spec, state)
	began, behind, complete, changed := m.Now(), time.Duration(0), true, false
	for _, share := range spec.Shares {
		at := state.Shares[share]
		if at.Cursor == "" {
			complete = false
			continue
		}
		batch, failed := m.ask(ctx, Query{Share: share, Cursor: at.Cursor})
		if failed == nil {
			batch = cmp.Or(batch, &changes.Batch{Cursor: at.Cursor})
			failed = m.apply(ctx, share, Files(spec.Directory, share), &at, batch, false)
			changed, behind = changed || at != state.Shares[share], max(behind, batch.Behind)
			scan = scan || at.Missed != state.Shares[share].Missed // The disk has just filled up.
			state.Shares[share] = at
		}
		err, complete = cmp.Or(err, failed), complete && failed == nil && !at.Gap && !at.Again
		scan = scan || at.Gap && wait.Since(at.Scanned, began) > 10*at.Took
	}
	const idleWrites = 10 * time.Second // The state of an idle mirror is saved less often.
	if complete && (changed || wait.Since(state.Current, began) > idleWrites) {
		state.Current, state.Following, changed = began.Add(-behind), true, true
	}
	if changed {
		err = cmp.Or(err, state.Write(spec.Directory))
	}
	return scan, err
}

// apply copies a batch to the directory to, and advances the position once it is on disk. all is that of the query.
func (m *Mirror) apply(ctx context.Context, share, to string, at *Position, batch *changes.Batch, all bool) error {
	lacks := func(name string) bool { _, err := os.Lstat(filepath.Join(to, name)); return err != nil }
	if at.Gap = at.Gap || batch.Gap || lacks(marker); lacks(marker) || batch.Empty() && (at.Gap || !all) {
		at.Cursor, at.Again = batch.Cursor, false
		return nil
	}
	// The copy comes first and is never empty, so the manager refuses it before anything is removed if its files are lost.
	// The marker also carries the attributes of the top directory.
	paths := append(slices.DeleteFunc(batch.Copy, func(p string) bool { return p == "." }), marker)
	if at.Missed == NoRoom { // Anything may hold the only copy of a renamed file, so deleting is left to the scan.
		paths, batch.Remove = lists.Map(paths, filepath.Clean), nil
	}
	err := m.copy(ctx, &transfer{share: share, to: to, paths: paths, options: []string{"--ignore-times"}})
	if err == nil && batch.Touched != nil {
		err = m.copy(ctx, &transfer{share: share, to: to, paths: batch.Touched})
	}
	if errors.Is(err, reserve.ErrFull) { // A scan can make room, and later batches may fit without it.
		at.Gap, at.Missed, batch.Remove, err = true, NoRoom, nil, nil
	}
	// If a renamed directory has moved on since it was listed, its old copy stays until the next batch has the new one.
	moved := func(p string) bool { return strings.HasSuffix(p, "/") && lacks(p) }
	if at.Again = !all && !at.Again && batch.Remove != nil && slices.ContainsFunc(paths, moved); at.Again {
		return cmp.Or(err, atomicfile.SyncFileSystem(to))
	}
	for _, name := range batch.Remove {
		if err == nil {
			err = remove(to, name, os.RemoveAll)
		}
	}
	if err = cmp.Or(err, atomicfile.SyncFileSystem(to)); err == nil {
		at.Cursor = batch.Cursor
	}
	return err
}

// remove deletes a path below root without following links, and keeps the time of its directory.
func remove(root, name string, unlink func(string) error) error {
	root, err := filepath.EvalSymlinks(root)
	if err != nil || !filepath.IsLocal(name) {
		return cmp.Or(err, fmt.Errorf("%.200q is not a path in the share", name))
	}
	dir := filepath.Join(root, filepath.Dir(name))
	info, err := os.Lstat(dir)
	if real, _ := filepath.EvalSymlinks(dir); err != nil || real != dir || !info.IsDir() {
		return nil // It went with its directory.
	}
	return errors.Join(unlink(filepath.Join(root, name)), os.Chtimes(dir, time.Time{}, info.ModTime()))
}

// unreported describes the files that a scan has copied, other than those that changed while it ran.
func (m *Mirror) unreported(ctx context.Context, scan *transfer, cursor string) (string, error) {
	if scan.copied == nil {
		return "", nil
	}
	later, err := m.ask(ctx, Query{Share: scan.share, Cursor: cursor, All: true})
	if err != nil || later.Gap {
		return "", err
	}
	listed := slices.Sorted(slices.Values(append(later.Copy, later.Touched...)))
	missed := slices.DeleteFunc(scan.copied, func(name string) bool {
		_, changed := slices.BinarySearch(listed, name)
		return changed || slices.ContainsFunc(later.Remove, func(gone string) bool { return host.Within(name, gone) })
	})
	if len(missed) == 0 {
		return "", nil
	}
	example := filepath.Join(scan.share, missed[0])
	m.Log.Warn("a scan has copied changes that the kernel did not report", "files", len(missed), "example", example)
	return fmt.Sprintf("the last scan copied %s that had changed unnoticed, such as %.200q", human.Count(len(missed), "file", "files"), example), nil
}
