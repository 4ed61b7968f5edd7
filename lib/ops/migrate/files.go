package migrate

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// sizeOfFiles returns the size of the account's files.
func (r *run) sizeOfFiles() (size int64, err error) {
	err = archive.WalkIn(r.stage, archive.FilesDir, func(in *os.Root, _ string, e fs.DirEntry) error {
		info, err := in.Lstat(e.Name())
		if err == nil && info.Mode().IsRegular() {
			size += info.Size()
		}
		return err
	})
	return size, err
}

// Place gives the staged files to the user, and renames them into place. They replace those of an earlier import,
// which are kept beside them.
func (c *content) Place(ctx context.Context) error {
	s, files := &c.change.Specs[0].Site, c.staged(archive.FilesDir)
	defer c.server.AnnounceIfSlow("give the files to user " + s.User)()
	if err := os.MkdirAll(files, 0o700); err != nil {
		return err
	}
	tops, err := c.handOver(ctx, s)
	if err == nil {
		err = atomicfile.SyncFileSystem(files) // the archive was unpacked without syncing
	}
	if err != nil {
		return err
	}
	dir := filepath.Join("/", c.server.Root, s.Dir)
	if _, missing := os.Lstat(dir); missing != nil {
		return atomicfile.RenameNew(files, dir)
	}

	fromArchive, err := c.pathsFromArchive(ctx, dir, tops)
	if err != nil {
		return err
	}
	homes := account.Homes{Root: c.server.Root}
	aside := account.ReplacedPrefix + c.server.Now().Local().Format("20060102-150405.000")
	if err := os.MkdirAll(filepath.Join(dir, site.SitesName), 0o711); err != nil {
		return err
	}
	if err := homes.MoveIn(ctx, files, s, aside); err != nil {
		return err
	}
	var swapped []string // the latest first
	c.undo = append(c.undo, func(context.Context) error {
		if err := homes.Exchange(s, aside, swapped); err != nil {
			return err
		}
		return os.RemoveAll(filepath.Join(dir, aside))
	})
	for _, name := range swaps(fromArchive) {
		if err := homes.Exchange(s, aside, []string{name}); err != nil {
			return err
		}
		swapped = slices.Insert(swapped, 0, name)
	}
	c.replaced = filepath.Join(dir, aside)
	c.result.Notes = append(c.result.Notes, "the previous files are in "+c.replaced)
	return nil
}

// pathsFromArchive says for the paths at which that changes whether the staged version replaces the live one in dir.
// tops has the topmost staged directories.
func (r *run) pathsFromArchive(ctx context.Context, dir string, tops []string) (map[string]bool, error) {
	live, staged := ownership.Tree{Dir: dir}, ownership.Tree{Dir: r.staged(archive.FilesDir)}
	fromArchive := lists.Set(tops)
	if r.target != nil {
		fromArchive = r.target.fromSource(staged, tops)
	} else {
		owners, err := ownership.Find(ctx, r.server.Root, r.planned.Sites, "")
		if err != nil {
			return nil, err
		}
		described := slices.DeleteFunc(slices.Clone(r.planned.Sites), func(s *site.Site) bool {
			return !slices.ContainsFunc(r.Sites, func(from archive.Site) bool { return slices.Contains(s.Names(), from.Domain) })
		})
		for _, name := range owners.Below(".") {
			wanted := slices.ContainsFunc(described, func(s *site.Site) bool { return owners.Of(s, name) != ownership.Foreign })
			if wanted && staged.Has(name) || !wanted && live.Has(name) {
				fromArchive[name] = wanted
			}
		}
	}
	if live.Has(sshDir) && !staged.Has(sshDir) {
		fromArchive[sshDir] = false
	}
	return fromArchive, nil
}

// swaps returns the paths to exchange between the live files and the staged ones, outermost first. Exchanging a path
// inside one that was exchanged before brings the live version back.
func swaps(fromArchive map[string]bool) (list []string) {
	for _, name := range slices.Sorted(maps.Keys(fromArchive)) {
		outer, inherited := name, false
		for found := false; !found && outer != "."; {
			outer = path.Dir(outer)
			inherited, found = fromArchive[outer]
		}
		if fromArchive[name] != inherited {
			list = append(list, name)
		}
	}
	return list
}

// releaseQuota gives the files that a refresh has replaced to root, or they would count against the user's quota.
func (r *run) releaseQuota() error {
	if r.replaced == "" || r.change.Specs[0].Quota == 0 {
		return nil
	}
	if err := os.Chmod(r.replaced, 0o700); err != nil {
		return err
	}
	return archive.WalkIn(r.replaced, ".", func(in *os.Root, _ string, e fs.DirEntry) error { return in.Lchown(e.Name(), 0, -1) })
}

// handOver gives the staged files the owners and modes that account.Homes.Make gives those of a new site. It
// returns the topmost directories that are the user's.
func (c *content) handOver(ctx context.Context, s *site.Site) (tops []string, err error) {
	uid, web := int(s.UID), int(s.UID)
	if c.editor.Web != nil {
		if _, web, err = c.editor.Web.Group(); err != nil {
			return nil, err
		}
	}
	files := c.staged(archive.FilesDir)
	if err := errors.Join(os.Chown(files, 0, uid), os.Chmod(files, 0o751)); err != nil {
		return nil, err
	}
	err = archive.WalkIn(c.stage, archive.FilesDir, func(in *os.Root, dir string, e fs.DirEntry) error {
		inside, name := strings.TrimPrefix(strings.TrimPrefix(dir, archive.FilesDir), "/"), e.Name()
		top, _, _ := strings.Cut(path.Join(inside, name), "/")
		owner, group, mode := uid, web, fs.FileMode(0)
		if top == site.HomeName {
			group = uid
		}
		switch {
		case inside == "" && name == site.SitesName:
			owner, group, mode = 0, uid, 0o751
		case inside == "" && name == site.HomeName:
			tops, mode = append(tops, name), 0o700
		case inside == "" || inside == site.SitesName:
			info, err := in.Lstat(name)
			if err != nil {
				return err
			}
			// The web server gets the access that the group or others had.
			tops, mode = append(tops, path.Join(inside, name)), (info.Mode()|info.Mode()&0o7<<3)&0o750|fs.ModeSetgid
			if mode&0o010 == 0 {
				c.Skip("%.300q keeps its mode %03o, which locks the shared web server out", path.Join(inside, name), mode.Perm())
			}
		}
		err := cmp.Or(ctx.Err(), in.Lchown(name, owner, group))
		if err == nil && mode != 0 {
			err = in.Chmod(name, mode)
		}
		return err
	})
	return tops, err
}
