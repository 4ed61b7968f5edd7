package install

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/human"
)

// receipt has what an entry has changed on this node, by path. It is kept with the replaced files.
type receipt map[string]Change

func (n Node) receiptFile(op queue.OpID) string {
	return filepath.Join(KeptIn(n.Paths, op), ".iwx-receipt")
}

// saveReceipt adds the journal's changes to the receipt of their entry. A path that changes twice keeps its first state.
func (n Node) saveReceipt(j *journal) error {
	r := receipt{}
	if err := ReadGob(n.receiptFile(j.Op), &r); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, c := range j.Changes {
		if first, has := r[c.Path]; has {
			c.Old = first.Old
		}
		r[c.Path] = c
	}
	return WriteGob(n.receiptFile(j.Op), r)
}

// Receipts returns the entries from first on that have changed files on this node, in order.
func (n Node) Receipts(first queue.OpID) ([]queue.OpID, error) {
	dirs, err := atomicfile.ReadDir(n.Replaced)
	var ops []queue.OpID
	for _, dir := range dirs {
		op, err := queue.ParseOpID(strings.Replace(dir.Name(), "-", ":", 1))
		if err == nil && !first.After(op) {
			ops = append(ops, op)
		}
	}
	slices.SortFunc(ops, func(a, b queue.OpID) int { return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.Seq, b.Seq)) })
	return ops, err
}

// Saved returns the wanted files as this node had them before some entries changed them, by path. changed has those
// that are no longer as the entries have left them.
func (n Node) Saved(ops []queue.OpID, isWanted func(path string) bool) (saved map[string]File, changed []string, err error) {
	saved = map[string]File{}
	latest := receipt{}
	for _, op := range slices.Backward(ops) {
		part := receipt{}
		if err := ReadGob(n.receiptFile(op), &part); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}
		maps.DeleteFunc(part, func(path string, _ Change) bool { return !isWanted(path) })
		former := savedFiles{dir: KeptIn(n.Paths, op)}
		if err := former.addReceipt(part); err != nil {
			return nil, nil, fmt.Errorf("cannot restore the files in %s: %w", former.dir, err)
		}
		for _, item := range former.items {
			file := File{Item: item}
			if change, has := part[item.Path]; has && change.Target == filepath.Join(n.Root, item.Path) {
				file.Replaces = ReplaceAlways // Otherwise the push has followed a link.
			}
			saved[item.Path] = file
		}
		maps.DeleteFunc(part, func(path string, _ Change) bool { return latest.hasCleared(queue.Parent(path)) })
		maps.Copy(part, latest)
		latest = part
	}
	for _, path := range slices.Sorted(maps.Keys(latest)) {
		if change := latest[path]; !change.holds() {
			changed = append(changed, path)
		}
	}
	return saved, changed, nil
}

// hasCleared reports whether a directory, or one above it, was deleted or replaced.
func (r receipt) hasCleared(dir string) bool {
	for ; dir != ""; dir = queue.Parent(dir) {
		if change, has := r[dir]; has && !change.isDir() {
			return true
		}
	}
	return false
}

// savedFiles reads what a node has kept of one entry.
type savedFiles struct {
	dir   string
	items []queue.Item
	size  int
}

// addReceipt adds the paths of a receipt as they were before.
func (s *savedFiles) addReceipt(r receipt) error {
	gone := map[string]bool{}
	for _, path := range slices.Backward(slices.Sorted(maps.Keys(r))) {
		switch c := r[path]; {
		case c.Old == nil:
			// A new directory stays if something else has been put into it.
			entries, _ := os.ReadDir(c.Target)
			if !c.isDir() || !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !gone[filepath.Join(path, e.Name())] }) {
				gone[path], s.items = true, append(s.items, queue.Gone(path))
			}
		case c.isDir() && c.After == 0:
			s.items = append(s.items, queue.Item{Kind: queue.ItemDir, Path: path, Mode: c.Old.Mode, UID: c.Old.UID, GID: c.Old.GID})
		default:
			if err := filepath.Walk(filepath.Join(s.dir, path), s.addFile); err != nil {
				return err
			}
		}
	}
	return nil
}

// addFile is a filepath.WalkFunc.
func (s *savedFiles) addFile(file string, info fs.FileInfo, err error) error {
	if err != nil {
		return err
	}
	attributes := attributesOf(info)
	item := queue.Item{Kind: kindOf(info), Path: strings.TrimPrefix(file, s.dir), Mode: attributes.Mode, UID: attributes.UID, GID: attributes.GID}
	s.size += int(info.Size())
	if s.size > MaxTotal {
		return fmt.Errorf("they exceed the limit of %s", human.Size(MaxTotal))
	}
	switch item.Kind {
	case queue.ItemFile:
		item.Content, err = os.ReadFile(file)
	case queue.ItemLink:
		var target string
		target, err = os.Readlink(file)
		item.Content = []byte(target)
	}
	s.items = append(s.items, item)
	return err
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
	content, err := c.oldContent(MaxFile + 1)
	return err == nil && sha256.Sum256(content) == c.Digest
}
