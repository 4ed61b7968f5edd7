package transfer

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// walk calls visit for everything below a directory of a stage.
func walk(stage, top string, visit func(in *os.Root, dir string, e fs.DirEntry) error) error {
	root, err := os.OpenRoot(stage)
	if err != nil {
		return err
	}
	defer root.Close()
	return archive.Walk(root, top, visit)
}

// sizeOfFiles returns the size of the account's files.
func (r *run) sizeOfFiles() (size int64, err error) {
	err = walk(r.stage, archive.FilesDir, func(in *os.Root, _ string, e fs.DirEntry) error {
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
	defer c.ctx.AnnounceIfSlow("give the files to user " + s.User)()
	if err := os.MkdirAll(files, 0o700); err != nil {
		return err
	}
	tops, err := c.handOver(ctx, s)
	if err == nil {
		err = syncDisk(files)
	}
	if err != nil {
		return err
	}
	dir := filepath.Join("/", c.server.Root, s.Dir)
	if _, missing := os.Lstat(dir); missing != nil {
		return atomicfile.RenameNew(files, dir)
	}

	homes := account.Homes{Root: c.server.Root}
	aside := account.ReplacedPrefix + c.ctx.Now().Local().Format("20060102-150405.000")
	if err := os.MkdirAll(filepath.Join(dir, site.SitesName), 0o711); err != nil {
		return err
	}
	if err := atomicfile.RenameNew(files, filepath.Join(dir, aside)); err != nil {
		return err
	}
	var swapped []string
	c.undo = append(c.undo, func(context.Context) error {
		if err := homes.Exchange(s, aside, swapped); err != nil {
			return err
		}
		return os.RemoveAll(filepath.Join(dir, aside))
	})
	for _, name := range tops {
		if err := homes.Exchange(s, aside, []string{name}); err != nil {
			return err
		}
		swapped = append(swapped, name)
	}
	c.result.Notes = append(c.result.Notes, "the previous files are in "+filepath.Join(dir, aside))
	return nil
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
	if err := errors.Join(os.Chown(files, 0, 0), os.Chmod(files, 0o711)); err != nil {
		return nil, err
	}
	err = walk(c.stage, archive.FilesDir, func(in *os.Root, dir string, e fs.DirEntry) error {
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
		case inside == site.SitesName && !e.IsDir():
			return fault.New(fault.Usage, "%.300q is not a directory", path.Join(dir, name))
		case inside == "" || inside == site.SitesName:
			tops, mode = append(tops, path.Join(inside, name)), 0o750|fs.ModeSetgid
		}
		err := cmp.Or(ctx.Err(), in.Lchown(name, owner, group))
		if err == nil && mode != 0 {
			err = in.Chmod(name, mode)
		}
		return err
	})
	return tops, err
}

// syncDisk writes the file system of a directory to its disk. The archive was unpacked without that.
func syncDisk(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
}
