package account

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sqlitefile"
)

// Lost returns the sites whose directory is missing: their files are lost, or not where they should be.
func (h Homes) Lost(ctx context.Context, sites []*site.Site) (lost []*site.Site, err error) {
	for part := range slices.Chunk(sites, maxStat) {
		paths := lists.Map(part, func(s *site.Site) string { return filepath.Join("/", h.Root, s.Dir) })
		found, err := statExisting(ctx, paths)
		if err != nil {
			return nil, err
		}
		for i, s := range part {
			if _, exists := found[paths[i]]; !exists {
				lost = append(lost, s)
			}
		}
	}
	return lost, nil
}

// MakeParent makes the directory that contains that of a site, and returns its path.
func (h Homes) MakeParent(s *site.Site) (string, error) {
	parent := filepath.Join("/", h.Root, path.Dir(s.Dir))
	if _, err := os.Stat(parent); !errors.Is(err, fs.ErrNotExist) {
		return parent, err
	}
	return parent, atomicfile.MkdirAll(parent, parentMode)
}

// PutBack moves a restored file or directory into a site. from is its path, which only root can reach. to is
// relative to the site's directory, "." for that directory itself. PutBack follows no link there, since the
// user could have made it. It replaces nothing: if to exists, the error is fs.ErrExist.
//
// Files of other ids in the range ids are given to the site: a site that was deleted and added again has
// another id.
func (h Homes) PutBack(ctx context.Context, from string, s *site.Site, to string, ids site.UIDs) error {
	if err := chownToSite(s, from, ids); err != nil {
		return err
	}
	return h.MoveIn(ctx, from, s, to)
}

// MoveIn is PutBack for files that already have the right owners.
func (h Homes) MoveIn(ctx context.Context, from string, s *site.Site, to string) error {
	parents, err := os.Open(filepath.Join("/", h.Root, path.Dir(s.Dir)))
	if err != nil {
		return err
	}
	defer parents.Close()
	parent, name := parents, path.Base(s.Dir)
	if to != "." {
		dir, err := openIn(parents, name, unix.O_RDONLY|unix.O_DIRECTORY)
		if err != nil {
			return &fs.PathError{Op: "open", Path: filepath.Join(parents.Name(), name), Err: err}
		}
		defer dir.Close()
		if parent, err = openIn(dir, path.Dir(to), unix.O_RDONLY|unix.O_DIRECTORY); err != nil {
			return &fs.PathError{Op: "open", Path: filepath.Join(dir.Name(), path.Dir(to)), Err: err}
		}
		defer parent.Close()
		name = path.Base(to)
	}
	if err = atomicfile.RenameNewAt(from, int(parent.Fd()), name); errors.Is(err, unix.EXDEV) {
		err = h.liftQuota(s, err, func() error { return h.copyIn(ctx, from, s, parent, name) })
	}
	if err != nil {
		return &fs.PathError{Op: "rename", Path: filepath.Join(parent.Name(), name), Err: err}
	}
	return parent.Sync()
}

// copyIn is MoveIn for a site with a quota on CephFS, which renames nothing into its directory. A rename would pass while
// the quota is lifted, but this server's kernel would then keep treating those files as outside it.
func (h Homes) copyIn(ctx context.Context, from string, s *site.Site, parent *os.File, name string) error {
	dir, err := os.OpenFile(filepath.Join("/", h.Root, s.Dir), os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	if st := new(unix.Stat_t); unix.Fstat(int(dir.Fd()), st) != nil || st.Uid != 0 { // Its user could redirect the copy.
		return unix.EXDEV
	}
	if err := flock.Lock(dir); err != nil {
		return err
	}
	stage := filepath.Join(dir.Name(), ".iwx-recover-copy") // Snapshots skip this name, and a killed run may have left it.
	if err := cmp.Or(os.RemoveAll(stage), os.Mkdir(stage, 0o700)); err != nil {
		return err
	}
	defer os.RemoveAll(stage)
	files := filepath.Join(stage, "files")
	if _, err = command.Output(ctx, "cp", "--archive", "--", from, files); err == nil {
		err = atomicfile.SyncFileSystem(stage)
	}
	if err != nil {
		return err
	}
	return atomicfile.RenameNewAt(files, int(parent.Fd()), name)
}

// chownToSite walks the tree at top. Where the owner or the group of a file is the id of another site, one
// in the range ids, it changes that to the id of s.
func chownToSite(s *site.Site, top string, ids site.UIDs) error {
	ofOtherSite := func(id uint32) bool { return id >= ids.First && id <= ids.Last && id != s.UID }
	return filepath.WalkDir(top, func(name string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil {
			err = unix.Lstat(name, &st)
		}
		if err != nil || !ofOtherSite(st.Uid) && !ofOtherSite(st.Gid) {
			return err
		}
		uid, gid := -1, -1
		if ofOtherSite(st.Uid) {
			uid = int(s.UID)
		}
		if ofOtherSite(st.Gid) {
			gid = int(s.UID)
		}
		if err := os.Lchown(name, uid, gid); err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
			return err
		}
		return unix.Chmod(name, st.Mode&0o7777) // a change of the owner removes bits such as set-group-id
	})
}

// ReplacedPrefix begins the name of a directory, in that of a site, with the files that Exchange has swapped out.
const ReplacedPrefix = "replaced-"

// Exchange swaps files or directories of a site with their counterparts in aside, a directory in the site's
// directory. names are relative to both, and may be missing in one of them. It follows no link and deletes
// nothing, so an interruption only leaves some of them unswapped. An SQLite database takes its journals along.
func (h Homes) Exchange(s *site.Site, aside string, names []string) error {
	dir, err := os.OpenFile(filepath.Join("/", h.Root, s.Dir), os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	defer holdDatabases(dir, names, s.UID)()
	isDatabase := map[string]bool{}
	for _, name := range names {
		isDatabase[name] = isSQLite(dir, name) || isSQLite(dir, path.Join(aside, name))
	}
	for _, name := range names {
		if isDatabase[sqlitefile.DatabaseOf(name)] {
			continue
		}
		if err := exchange(dir, aside, name, isDatabase[name]); err != nil {
			return &fs.PathError{Op: "replace", Path: filepath.Join(dir.Name(), name), Err: err}
		}
	}
	return nil
}

// isSQLite reports whether a path below top is an SQLite database.
func isSQLite(top *os.File, name string) bool {
	dir, err := openIn(top, path.Dir(name), unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return false
	}
	defer dir.Close()
	return sqlitefile.KindAt(int(dir.Fd()), path.Base(name)) != sqlitefile.Other
}

// exchange swaps a path below top with the same path below its subdirectory asideDir.
func exchange(top *os.File, asideDir, name string, isDatabase bool) error {
	live, err := openIn(top, path.Dir(name), unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer live.Close()
	aside, err := openIn(top, path.Join(asideDir, path.Dir(name)), unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer aside.Close()
	bases := []string{path.Base(name)}
	if isDatabase { // A program that opened it too early would apply the previous journals to it.
		defer sqlitefile.Lock(int(aside.Fd()), bases[0])()
		bases = append(bases, sqlitefile.Journals(bases[0])...)
	}
	for _, base := range bases {
		if err == nil && len(base) <= unix.NAME_MAX {
			err = swapEntries(int(live.Fd()), int(aside.Fd()), base)
		}
	}
	return errors.Join(err, live.Sync(), aside.Sync())
}

// swapEntries swaps the entries called name of the open directories l and a.
func swapEntries(l, a int, name string) error {
	err := unix.Renameat2(l, name, a, name, unix.RENAME_EXCHANGE)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL) { // one is missing, or this is NFS
		const parked = ".iwx-replaced"
		rename := func(from int, old string, to int, name string) error {
			if err := unix.Renameat(from, old, to, name); !errors.Is(err, unix.ENOENT) {
				return err
			}
			return nil
		}
		if err = rename(l, name, a, parked); err == nil {
			err = rename(a, name, l, name)
		}
		if err == nil {
			err = rename(a, parked, a, name)
		}
	}
	return err
}
