package install

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Change is an item of a push that differs on a node.
type Change struct {
	Kind   queue.ItemKind
	Path   string      // as it was pushed
	Target string      // where it is written: below the root directory, and at the end of root's symbolic links
	New    Attributes  // with this node's IDs
	Old    *Attributes // nil: it is missing
	Digest queue.Hash  // of the new content
	// After is the number, from 1, of the change that deletes what is in the way of this one; 0 if there is none.
	After int
	// Stash is the directory that has the old file until the push has ended; "" is that of Target. See chooseStashes.
	Stash string

	content []byte
}

func (c *Change) isDir() bool { return c.Kind.IsDir() }

// replaces reports whether the change removes a file or a link, or deletes a directory.
func (c *Change) replaces() bool { return c.Old != nil && !c.isDir() }

// Compare returns the changes that the push makes on this node, and changes nothing. Unless the push deletes, it fails
// if the node has something in the way, such as a directory in place of a file.
func (n Node) Compare(ctx context.Context, p *queue.Push) ([]Change, error) {
	if p.IsUndo() {
		return n.compareUndo(ctx, p)
	}
	return n.compare(ctx, p.Items, p.Exact, nil)
}

// compare is Compare for a list of items. reverted has the paths of an undo, which may replace whatever is there.
func (n Node) compare(ctx context.Context, items []queue.Item, exact bool, reverted map[string]bool) (changes []Change, err error) {
	pathOf := map[string]string{} // by target
	after := map[string]int{}     // Change.After, by path
	pushed, files := map[string]bool{}, baseline.Files{}
	files.Prepend(items)
	for _, it := range items {
		pushed[filepath.Join(n.Root, it.Path)] = it.Kind != queue.ItemParent
	}
	var trees []string
	owners := ownerCache{}
	for _, it := range items {
		if !filepath.IsAbs(it.Path) || filepath.Clean(it.Path) != it.Path {
			return nil, fault.New(fault.Usage, "path %q is not a normalized absolute path", it.Path)
		}
		c := Change{Kind: it.Kind, Path: it.Path, Target: filepath.Join(n.Root, it.Path), After: after[filepath.Dir(it.Path)]}
		c.content, c.Digest = it.Content, sha256.Sum256(it.Content)
		inTree := files.Closed(it.Path)
		_, notLink := os.Readlink(c.Target)
		unlinks := exact && notLink == nil && it.Kind != queue.ItemParent
		if c.After == 0 && (it.Kind == queue.ItemGone || inTree || unlinks || reverted[it.Path]) {
			if gone, err := n.obstacle(it, reverted[it.Path]); err != nil {
				return nil, err
			} else if gone != nil {
				changes = append(changes, *gone)
				c.After = len(changes)
			}
		}
		if after[it.Path] = c.After; it.Kind == queue.ItemGone {
			continue
		}
		differs := true
		if c.New, err = owners.attributes(ctx, it); err == nil && c.After == 0 {
			differs, err = c.inspect(pushed)
		}
		if err != nil {
			return nil, err
		}
		if !c.isDir() {
			if other := pathOf[c.Target]; other != "" {
				return nil, fault.New(fault.Failed, "cannot write both %s and %s: they are the same file on this node", other, c.Path)
			}
			pathOf[c.Target] = c.Path
		} else if c.Old != nil && (inTree || it.Kind == queue.ItemTree) {
			trees = append(trees, it.Path)
		}
		if differs {
			changes = append(changes, c)
		}
	}
	extra, err := n.extras(trees, files)
	return append(changes, extra...), err
}

// ownerCache has this node's IDs for pairs of a user and a group, since a look-up may run a program.
type ownerCache map[[2]string][2]*uint32

// attributes returns those that the item gets on this node.
func (o ownerCache) attributes(ctx context.Context, it queue.Item) (_ Attributes, err error) {
	names := [2]string{it.Owner, it.Group}
	ids, known := o[names]
	if !known {
		ids[0], ids[1], err = lookUp(ctx, it.Owner, it.Group)
		o[names] = ids
	}
	return Attributes{it.Mode, *cmp.Or(ids[0], &it.UID), *cmp.Or(ids[1], &it.GID)}, err
}

// lookUp returns the IDs of a user and a group, each nil if this server does not know the name.
func lookUp(ctx context.Context, owner, group string) (uid, gid *uint32, err error) {
	if u, err := host.LookupUser(ctx, owner); err == nil && owner != "" {
		uid = &u.UID
	} else if err != nil && !errors.Is(err, host.ErrNoAccount) {
		return nil, nil, err
	}
	if _, id, err := host.LookupGroup(ctx, group); err == nil && group != "" {
		gid = &id
	} else if err != nil && !errors.Is(err, host.ErrNoAccount) {
		return nil, nil, err
	}
	return uid, gid, nil
}

// inspect sets Target and Old, and reports whether there is anything to change. pushed has the paths that the push
// writes, below the root directory.
func (c *Change) inspect(pushed map[string]bool) (differs bool, err error) {
	if c.Kind != queue.ItemLink {
		end, err := atomicfile.Follow(c.Target)
		// If a link leads to another path of the push, the manager has both as separate things, so the link has to go.
		switch {
		case err != nil:
			return false, err
		case end == c.Target || !pushed[end] || c.Kind == queue.ItemParent:
			c.Target = end
		case c.isDir():
			return false, fault.New(fault.Failed, "%s is a symbolic link to %s on this node; remove it there", c.Target, end)
		}
	}
	stat := os.Lstat
	if c.Kind == queue.ItemParent {
		stat = os.Stat
	}
	info, err := stat(c.Target)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	c.Old = new(attributesOf(info))
	isLink := info.Mode()&fs.ModeSymlink != 0
	switch {
	case c.isDir() && !info.IsDir():
		return false, fault.New(fault.Failed, "%s is not a directory on this node", c.Target)
	case c.isDir():
		return c.Kind != queue.ItemParent && *c.Old != c.New, nil
	case info.IsDir():
		return false, fault.New(fault.Failed, "%s is a directory on this node", c.Target)
	case !isLink && !info.Mode().IsRegular(): // such as /dev/null behind the link of a masked unit
		return false, fault.New(fault.Failed, "cannot replace %s: %s is not a regular file on this node", c.Path, c.Target)
	case isLink != (c.Kind == queue.ItemLink), !isLink && *c.Old != c.New:
		return true, nil
	}
	old, err := c.oldContent(len(c.content) + 1)
	return !bytes.Equal(old, c.content), err
}

// oldContent returns the first bytes of the file that is there, or the target of the link.
func (c *Change) oldContent(limit int) ([]byte, error) {
	if target, err := os.Readlink(c.Target); err == nil {
		return []byte(target), nil
	}
	f, _, err := openRegular(c.Target)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, int64(limit)))
}
