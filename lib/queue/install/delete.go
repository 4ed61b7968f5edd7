package install

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"iwx/lib/queue"
	"iwx/lib/queue/filelint"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Extras returns the paths in some directories that a sweep of those would delete. keeps is as in Job.
func (n Node) Extras(dirs []string, keeps func(path string) bool) ([]string, error) {
	found, err := n.extras(dirs, keeps)
	return lists.Map(found, func(c Change) string { return c.Path }), err
}

// extras returns the changes that delete what the directories contain besides the paths that are kept.
func (n Node) extras(dirs []string, keeps func(path string) bool) (changes []Change, err error) {
	s := sweep{Node: n, keeps: keeps, limit: maxExtras}
	for _, dir := range dirs {
		if info, err := os.Lstat(filepath.Join(n.Root, dir)); err != nil || !info.IsDir() {
			continue
		}
		found, _ := s.contents(dir)
		changes = append(changes, found...)
	}
	return changes, s.err
}

// obstacle returns the change that deletes what is at the item's path, or nil if that is missing or has the item's type.
// Unless forced, it fails for something that must stay.
func (n Node) obstacle(it queue.Item, force bool) (*Change, error) {
	info, err := os.Lstat(filepath.Join(n.Root, it.Path))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil, nil
	}
	if err != nil || it.Kind.IsDir() && info.IsDir() || it.Kind == queue.ItemFile && info.Mode().IsRegular() ||
		it.Kind == queue.ItemLink && !info.IsDir() {
		return nil, err
	}
	s := sweep{Node: n, limit: MaxChanged}
	if _, whole := s.entry(it.Path, info); !whole && !force {
		return nil, cmp.Or(s.err, fault.New(fault.Failed, "cannot delete %s: iwx or this node needs it, or something in it", it.Path))
	}
	return new(n.deletion(it.Path, info)), nil
}

func (n Node) deletion(path string, info fs.FileInfo) Change {
	return Change{Kind: queue.ItemGone, Path: path, Target: filepath.Join(n.Root, path), Old: new(attributesOf(info))}
}

// maxExtras limits the files that only a node has, and that a push deletes there.
const maxExtras = 5000

// sweep finds what can be deleted. It stops at the first error.
type sweep struct {
	Node
	keeps func(path string) bool // may be nil
	limit int                    // of the paths that it looks at
	seen  int
	err   error
}

// contents returns the deletions in a directory, and whether they empty it.
func (s *sweep) contents(dir string) (changes []Change, all bool) {
	entries, err := atomicfile.ReadDir(filepath.Join(s.Root, dir))
	if err != nil {
		s.err = err
	}
	found := len(entries)
	if s.keeps != nil {
		entries = slices.DeleteFunc(entries, func(entry fs.DirEntry) bool { return s.keeps(dir + "/" + entry.Name()) })
	}
	// Count them first, so that too many are refused before each one is examined.
	s.seen += len(entries)
	if s.seen > s.limit && s.err == nil {
		s.err = fault.New(fault.Failed, "%s: this node has more than %d files that the manager lacks", dir, s.limit)
	}
	all = len(entries) == found
	for _, entry := range entries {
		if s.err != nil {
			break
		}
		path := filepath.Join(dir, entry.Name())
		if info, err := entry.Info(); err == nil {
			found, whole := s.entry(path, info)
			changes, all = append(changes, found...), all && whole
		}
	}
	return changes, all && s.err == nil
}

// entry returns the deletions at and below a path, and whether they remove it as a whole.
func (s *sweep) entry(path string, info fs.FileInfo) (changes []Change, whole bool) {
	if s.mustStay(path, info) {
		return nil, false
	}
	if info.IsDir() {
		if changes, all := s.contents(path); !all {
			return changes, false
		}
	}
	return []Change{s.deletion(path, info)}, true
}

// mustStay reports whether a push never deletes the file: one that iwx manages or a link to it, one that identifies the
// node, a special file, or a mounted file system.
func (n Node) mustStay(path string, info fs.FileInfo) bool {
	file := filepath.Join(n.Root, path)
	parent, err := os.Stat(filepath.Dir(file))
	if err != nil || info.Mode().Type()&^(fs.ModeDir|fs.ModeSymlink) != 0 ||
		info.IsDir() && parent.Sys().(*syscall.Stat_t).Dev != info.Sys().(*syscall.Stat_t).Dev {
		return true
	}
	head := headOf(file)
	return filelint.Managed(path, head) || filelint.CheckNotState(n.Paths, file) != nil ||
		filelint.Personal(n.Paths, filelint.Resolved(file), path, head) != nil
}

// headOf returns the beginning of a file, or of a link's target. Anything else has no content.
func headOf(file string) []byte {
	target, _ := filepath.EvalSymlinks(file)
	f, _, err := openRegular(target)
	if err != nil {
		return nil
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, filelint.NoticeSize))
	return head
}

// IsOwn reports whether a path belongs to this server alone, so that no push would delete it on a node.
func (n Node) IsOwn(path string) bool {
	info, err := os.Lstat(filepath.Join(n.Root, path))
	return err == nil && n.mustStay(path, info)
}
