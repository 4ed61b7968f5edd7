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
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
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

// Compare returns the changes that a job makes on this node, and changes nothing. It fails if the node has something in
// the way that the file may not replace, such as a directory.
func (n Node) Compare(ctx context.Context, job *Job) (changes []Change, err error) {
	pathOf := map[string]string{} // by target
	after := map[string]int{}     // Change.After, by path
	pushed := map[string]bool{}
	for _, file := range job.Files {
		pushed[filepath.Join(n.Root, file.Path)] = file.Kind != queue.ItemParent
	}
	owners := ownerCache{}
	for _, file := range job.Files {
		if !filepath.IsAbs(file.Path) || filepath.Clean(file.Path) != file.Path {
			return nil, fault.New(fault.Usage, "path %q is not a normalized absolute path", file.Path)
		}
		c := Change{Kind: file.Kind, Path: file.Path, Target: filepath.Join(n.Root, file.Path), After: after[filepath.Dir(file.Path)]}
		c.content, c.Digest = file.Content, sha256.Sum256(file.Content)
		if c.After == 0 && file.clears(c.Target) {
			gone, err := n.obstacle(file.Item, file.Replaces == ReplaceAlways)
			if err != nil {
				return nil, err
			}
			if gone != nil {
				changes = append(changes, *gone)
				c.After = len(changes)
			}
		}
		if after[file.Path] = c.After; file.Kind == queue.ItemGone {
			continue
		}
		differs := true
		if c.New, err = owners.attributes(ctx, file.Item); err == nil && c.After == 0 {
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
		}
		if differs {
			changes = append(changes, c)
		}
	}
	swept := lists.Filter(job.Sweep, func(dir string) bool { return after[dir] == 0 })
	extra, err := n.extras(swept, job.Keeps)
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
