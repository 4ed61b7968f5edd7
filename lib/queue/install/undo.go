package install

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// receipt has what an entry has changed on this node, by path. It is kept with the replaced files.
type receipt map[string]Change

func (n Node) receiptFile(op queue.OpID) string {
	return filepath.Join(KeptIn(n.Paths, op), ".iwx-receipt")
}

// saveReceipt adds the journal's changes to the receipt of their entry. A path that changes twice keeps its first state.
func (n Node) saveReceipt(j *journal) error {
	r := receipt{}
	if err := readGob(n.receiptFile(j.Op), &r); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, c := range j.Changes {
		if first, has := r[c.Path]; has {
			c.Old = first.Old
		}
		r[c.Path] = c
	}
	return writeGob(n.receiptFile(j.Op), r)
}

// compareUndo returns the changes that revert a push. It fails if one of its files has changed again since.
func (n Node) compareUndo(ctx context.Context, p *queue.Push) ([]Change, error) {
	r, files, reverted := receipt{}, baseline.Files{}, map[string]bool{}
	// A node that has no files of its own from before the push gets those of the baseline.
	wasDone := atomicfile.IsMissing(n.receiptFile(p.Undoes)) && n.Done != nil && n.Done(p.Undoes)
	if p.Undoes.Seq < n.Start || wasDone || atomicfile.Exists(n.ownVersionFile(p.Undoes)) {
		files.Prepend(p.Items)
	}
	// A push that was corrected may have succeeded here, and its broken files must not come back.
	for _, seq := range append(slices.Clone(p.Corrects), p.Undoes.Seq) {
		op, part := queue.OpID{Epoch: p.Undoes.Epoch, Seq: seq}, receipt{}
		if err := readGob(n.receiptFile(op), &part); errors.Is(err, fs.ErrNotExist) && op == p.Undoes && !n.Passed(op) {
			return nil, fault.New(fault.Failed, "this node has no record of what entry %d changed: it is too old", seq)
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		former, err := n.former(ctx, op, part)
		if err != nil {
			return nil, fmt.Errorf("cannot restore the files in %s: %w", KeptIn(n.Paths, op), err)
		}
		files.Prepend(former)
		maps.Copy(r, part)
	}
	for path, c := range r {
		reverted[path] = c.Target == filepath.Join(n.Root, path) // Otherwise the push has followed a link.
	}
	changes, err := n.compare(ctx, files.Items(), false, reverted)
	if err != nil || changes == nil { // An earlier attempt may have reverted everything, and then failed to reload.
		return nil, err
	}
	for _, path := range slices.Sorted(maps.Keys(r)) {
		if made := r[path]; !made.holds() {
			return nil, fault.New(fault.Failed, "%s has changed since entry %d", path, p.Undoes.Seq)
		}
	}
	return changes, nil
}

// former returns the paths of a receipt as they were before.
func (n Node) former(ctx context.Context, op queue.OpID, r receipt) ([]queue.Item, error) {
	kept := Reader{Paths: host.At(KeptIn(n.Paths, op)), maxFile: maxTotal}
	if err := kept.Read(ctx, nil); err != nil {
		return nil, err
	}
	var items []queue.Item
	gone := map[string]bool{}
	for _, path := range slices.Backward(slices.Sorted(maps.Keys(r))) {
		switch c := r[path]; {
		case c.Old == nil:
			// A new directory stays if something else has been put into it.
			entries, _ := os.ReadDir(c.Target)
			if !c.isDir() || !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !gone[filepath.Join(path, e.Name())] }) {
				gone[path], items = true, append(items, queue.Item{Kind: queue.ItemGone, Path: path})
			}
		case c.isDir() && c.After == 0:
			items = append(items, queue.Item{Kind: queue.ItemDir, Path: path, Mode: c.Old.Mode, UID: c.Old.UID, GID: c.Old.GID})
		default:
			if err := kept.add(ctx, path); err != nil {
				return nil, err
			}
		}
	}
	return append(items, kept.Items...), nil
}

// holds reports whether the node still has the result of the change.
func (c *Change) holds() bool {
	info, err := os.Lstat(c.Target)
	if err != nil || c.Kind == queue.ItemGone {
		return err != nil && c.Kind == queue.ItemGone
	}
	if c.Kind != queue.ItemLink && c.Kind != queue.ItemParent && attributesOf(info) != c.New {
		return false
	}
	if c.isDir() {
		return info.IsDir()
	}
	content, err := c.oldContent(MaxEntry + 1)
	return err == nil && sha256.Sum256(content) == c.Digest
}
