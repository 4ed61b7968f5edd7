package account

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
)

// The modes of a site's directories. The site's own directory belongs to root, so that the user
// cannot replace what it contains; gate.go says who can enter it. The web server's group
// reads the document root, and the files there, which inherit the group.
const (
	parentMode = 0o711
	dirMode    = 0o711
	listedMode = 0o751 // with the user's group, so that SFTP clients can browse it
	closedMode = 0o750
	homeMode   = 0o700
	rootMode   = 0o750 | unix.S_ISGID
)

// Homes are the directories of sites on the shared storage. Only the manager makes them. It opens
// what users own by descriptor, never by path: a user can replace a directory with a link at any
// time.
type Homes struct {
	Root string // "" for the server itself
	GID  int    // of the web server's group
}

// Make makes the directory of a site, and in it the home and the document root, which the user
// owns. It converts the directories of the previous version of iwx, and keeps all content.
// Repeating it is safe, also after it was killed, and no user can make it fail.
func (h Homes) Make(_ context.Context, s *site.Site) error {
	parents := filepath.Join(h.Root, path.Dir(s.Dir))
	if err := os.MkdirAll(parents, parentMode); err != nil {
		return err
	}
	parent, err := os.Open(parents)
	if err != nil {
		return err
	}
	defer parent.Close()
	if info, err := parent.Stat(); err != nil {
		return err
	} else if mode := info.Mode().Perm(); mode&0o111 != 0o111 { // an earlier version made it with the caller's umask
		if err := parent.Chmod(mode | 0o111); err != nil {
			return err
		}
	}
	dir, st, err := makeDir(parent, path.Base(s.Dir))
	if err != nil {
		return err
	}
	defer dir.Close()
	switch st.Uid {
	case 0: // new, or converted already
	case s.UID:
		// In the previous version of iwx, it was the user's home, with the document root in it. That
		// stays where it is, and is served all the time. Everything else moves to the new home, with
		// a link at its old path. The web server could pass through the old home. It can pass through
		// the new one too if that has files which the site may use.
		//
		// The user can change anything meanwhile. So moveToHome runs twice: here, while the mode of the
		// directory keeps other users out, and again below, when the directory is root's.
		if err := h.moveToHome(dir, s, withRootsFiles); err != nil {
			return err
		}
		for _, acl := range []string{posixAttribute, "system.posix_acl_default"} {
			if err := unix.Fremovexattr(int(dir.Fd()), acl); err != nil && !errors.Is(err, unix.ENODATA) && !errors.Is(err, unix.EOPNOTSUPP) {
				return &fs.PathError{Op: "remove " + acl, Path: dir.Name(), Err: err}
			}
		}
		if err := dir.Chmod(dirMode); err != nil { // first, so that the web server can always pass
			return err
		}
		if err := dir.Chown(0, 0); err != nil {
			return err
		}
	default:
		return nil // it belongs to somebody else, which Differ reports
	}
	if err := h.makeRoot(dir, s); err != nil {
		return err
	}
	if err := h.moveToHome(dir, s, withoutRootsFiles); err != nil {
		return err
	}
	if s.OwnRoot() != "" {
		if err := h.makeOwnRoot(dir, s); err != nil {
			return err
		}
	}
	if s.PHP != "" {
		if err := makePHP(dir, s); err != nil {
			return err
		}
	}
	if err := dir.Chown(0, int(s.UID)); err != nil {
		return err
	}
	if err := h.close(dir); !errors.Is(err, ErrNoACL) { // The status reports that.
		return err
	}
	return nil
}

// makePHP makes the directories that PHP writes to, below the site's directory siteDir. Their parent is
// root's. Only the user can read them: with the sessions, others could take over the logins of visitors.
func makePHP(siteDir *os.File, s *site.Site) error {
	dir, err := makeRootsDir(siteDir, site.PHPName)
	if err != nil {
		return err
	}
	defer dir.Close()
	for _, name := range site.PHPDirs() {
		sub, st, err := makeDir(dir, name)
		if err != nil {
			return err
		}
		if st.Uid != s.UID || st.Mode&0o777 != homeMode {
			err = setModeAndOwner(sub, int(s.UID), int(s.UID), homeMode)
		}
		sub.Close()
		if err != nil {
			return err
		}
	}
	return setModeAndOwner(dir, 0, int(s.UID), listedMode)
}

// makeRootsDir opens or makes a directory of root's in the directory of a site. It renames anything else with that
// name, which the user has made before the site was converted.
func makeRootsDir(siteDir *os.File, name string) (*os.File, error) {
	dir, st, err := makeDir(siteDir, name)
	if errors.Is(err, errNoDir) || err == nil && st.Uid != 0 {
		if err == nil {
			dir.Close()
		}
		if err := putAside(siteDir, name); err != nil {
			return nil, err
		}
		dir, _, err = makeDir(siteDir, name)
	}
	return dir, err
}

// maxTries limits how often root tries again while the user interferes.
const maxTries = 100

// makeRoot makes the document root in the site's directory dir, owned by the user and the web server's
// group. If the user's document root exists and others have access to it, makeRoot removes that access. The
// web server then reads it by its group.
func (h Homes) makeRoot(dir *os.File, s *site.Site) error {
	root, st, err := makeDir(dir, site.RootName)
	for n := 0; errors.Is(err, errNoDir) && n < maxTries; n++ {
		if err := h.replaceRoot(dir, s); err != nil {
			return err
		}
		root, st, err = makeDir(dir, site.RootName)
	}
	if err != nil {
		return err
	}
	defer root.Close()
	switch {
	case st.Uid == 0 && isEmpty(root):
		return setModeAndOwner(root, int(s.UID), h.GID, rootMode)
	case st.Uid != s.UID || st.Mode&0o7 == 0:
		return nil
	case int(st.Gid) != h.GID: // the web server had the access of others
		st.Mode = st.Mode&^0o70 | st.Mode&0o7<<3
	}
	return setModeAndOwner(root, int(s.UID), h.GID, st.Mode&^0o7&0o7777)
}

// makeHome makes the user's home in the site's directory dir, with a link to the document root, and returns
// it open. gid and mode apply to a new home, and to one that others have access to. A file with that name is
// renamed. Somebody else's directory is renamed too if replaceForeign is true; otherwise makeHome returns
// nil and no error. It tries repeatedly, since the user may interfere.
func makeHome(dir *os.File, s *site.Site, gid int, mode uint32, replaceForeign bool) (*os.File, error) {
	for range maxTries {
		home, st, err := makeDir(dir, site.HomeName)
		switch {
		case errors.Is(err, errNoDir):
		case err != nil:
			return nil, err
		case st.Uid == s.UID && st.Mode&0o7 == 0:
			return home, nil
		case st.Uid == s.UID, // others had access
			st.Uid == 0 && isEmpty(home): // makeDir has just made it, or a killed run has
			uid := int(s.UID)
			if st.Uid != s.UID {
				err = makeLink(dir, home, site.RootName, path.Join("..", site.RootName), uid)
			}
			if err == nil || errors.Is(err, fs.ErrExist) {
				err = setModeAndOwner(home, uid, gid, mode)
			}
			if err != nil {
				home.Close()
				return nil, err
			}
			return home, nil
		default:
			home.Close()
			if !replaceForeign {
				return nil, nil
			}
		}
		if err := putAside(dir, site.HomeName); err != nil {
			return nil, err
		}
	}
	return nil, fault.New(fault.Failed, "%s/%s keeps being replaced", dir.Name(), site.HomeName)
}

// isEmpty reports whether a directory is empty, apart from the link that makeHome makes first. The
// user must not get another directory of root's: he may have moved it there.
func isEmpty(dir *os.File) bool {
	list, err := namesIn(dir)
	return err == nil && !slices.ContainsFunc(list, func(name string) bool { return name != site.RootName })
}

// makeLink makes a symbolic link called name in linkDir, which leads to target and belongs to uid. siteDir
// is the directory of the site.
//
// A new link belongs to root for a moment. In a directory of the user's, the user could take it then and
// have a web server follow it, or replace it with a file of root's. So makeLink makes it in the parent of
// siteDir, changes its owner, and only then hard-links it into place.
func makeLink(siteDir, linkDir *os.File, name, target string, uid int) error {
	temporary := temporaryLink(siteDir.Name())
	parent, err := unix.Openat(int(siteDir.Fd()), "..", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(parent)
		_ = unix.Unlinkat(parent, temporary, 0) // left by a killed run
		err = unix.Symlinkat(target, parent, temporary)
	}
	if err == nil {
		defer func() { _ = unix.Unlinkat(parent, temporary, 0) }()
		err = unix.Fchownat(parent, temporary, uid, uid, unix.AT_SYMLINK_NOFOLLOW)
	}
	if err == nil {
		err = unix.Linkat(parent, temporary, int(linkDir.Fd()), name, 0)
	}
	if err != nil {
		return &fs.PathError{Op: "link", Path: filepath.Join(linkDir.Name(), name), Err: err}
	}
	return nil
}

// temporaryLink returns the name that a new link has beside the directory of its site, until makeLink has finished.
func temporaryLink(siteDir string) string {
	return ".link-" + filepath.Base(siteDir)
}

// setModeAndOwner sets the mode of a directory, and then its owner: a directory that is not root's is complete.
func setModeAndOwner(dir *os.File, uid, gid int, mode uint32) error {
	if err := unix.Fchmod(int(dir.Fd()), mode); err != nil {
		return &fs.PathError{Op: "chmod", Path: dir.Name(), Err: err}
	}
	return dir.Chown(uid, gid)
}

// errNoDir is the error of makeDir for anything but a directory.
var errNoDir = errors.New("it exists but is not a directory")

// makeDir opens the directory name in parent, and returns it with its status. If it is missing, makeDir
// makes it, owned by root. For a link or another file, the error is errNoDir. The caller closes dir.
func makeDir(parent *os.File, name string) (dir *os.File, st unix.Stat_t, err error) {
	fail := func(op string, err error) (*os.File, unix.Stat_t, error) {
		return nil, st, &fs.PathError{Op: op, Path: filepath.Join(parent.Name(), name), Err: err}
	}
	if err := unix.Mkdirat(int(parent.Fd()), name, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return fail("mkdir", err)
	}
	dir, err = openIn(parent, name, unix.O_RDONLY|unix.O_DIRECTORY)
	if errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return fail("open", errNoDir)
	}
	if err != nil {
		return fail("open", err)
	}
	if err := unix.Fstat(int(dir.Fd()), &st); err != nil {
		dir.Close()
		return fail("stat", err)
	}
	return dir, st, nil
}

// Remove removes the directory of a site with its content. It follows no links. Repeating it is
// safe.
func (h Homes) Remove(_ context.Context, s *site.Site) error {
	parent, err := os.OpenRoot(filepath.Join(h.Root, path.Dir(s.Dir)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer parent.Close()
	name := path.Base(s.Dir)
	_ = parent.Remove(temporaryLink(name)) // It exists only if Make was killed.
	if info, err := parent.Lstat(name); err == nil && info.IsDir() {
		// Keep the user out: he could create files meanwhile.
		if err := errors.Join(parent.Lchown(name, 0, 0), parent.Chmod(name, 0o700)); err != nil {
			return err
		}
	}
	for range maxTries { // a process that is in it already can still create files, or swap a file and a directory
		err = parent.RemoveAll(name)
		if !errors.Is(err, unix.ENOTEMPTY) && !errors.Is(err, unix.ENOTDIR) && !errors.Is(err, unix.EISDIR) {
			break
		}
	}
	return err
}

// directory is a directory of a site, as Make makes it.
type directory struct {
	what, path string
	owner      uint32
}

func directories(s *site.Site) []directory {
	list := []directory{{"directory", s.Dir, 0}, {"home", path.Join(s.Dir, site.HomeName), s.UID}, {"document root", s.Root, s.UID}}
	if own := s.OwnRoot(); own != "" {
		list = append(list, directory{"document root", path.Join(s.Dir, own), s.UID})
	}
	if s.PHP != "" {
		for _, name := range site.PHPDirs() {
			list = append(list, directory{"directory " + name + " for PHP", s.PHPDir(name), s.UID})
		}
	}
	return list
}

// Differ compares the directories of sites with those that Make makes. For each site that differs, it
// returns the first difference, by domain.
func (h Homes) Differ(ctx context.Context, sites []*site.Site) (map[string]site.Drift, error) {
	drifts := map[string]site.Drift{}
	for part := range slices.Chunk(sites, maxStat) {
		var paths []string
		for _, s := range part {
			for _, p := range directories(s) {
				paths = append(paths, filepath.Join(h.Root, p.path))
			}
		}

		found, err := statExisting(ctx, paths)
		if err != nil {
			return nil, err
		}
		for _, s := range part {
			drift, err := h.differs(ctx, found, s)
			if err != nil {
				return nil, err
			}
			if drift.Description != "" {
				drifts[s.Domain] = drift
			}
		}
	}
	return drifts, nil
}

// maxStat limits the sites for one stat(1), which has a limit for its arguments: execve(2).
const maxStat = 200

// statExisting returns the mode and owner of those files that exist, by path. It follows no links. It runs
// stat(1), since a process can be killed when the storage does not answer.
func statExisting(ctx context.Context, paths []string) (map[string]modeAndOwner, error) {
	out, err := command.New(ctx, "stat", append([]string{"--format=%f %u %n", "--"}, paths...)...).Output()
	const missing = 1 // exit code
	if exit := (*exec.ExitError)(nil); ctx.Err() != nil || err != nil && (!errors.As(err, &exit) || exit.ExitCode() != missing) {
		return nil, fault.New(fault.Failed, "cannot check the home directories: %w", errors.Join(ctx.Err(), err))
	}
	found := map[string]modeAndOwner{}
	for line := range strings.Lines(string(out)) {
		f := strings.SplitN(strings.TrimSuffix(line, "\n"), " ", 3)
		if mode, err := strconv.ParseUint(f[0], 16, 32); err == nil && len(f) == 3 {
			found[f[2]] = modeAndOwner{mode, f[1]}
		}
	}
	return found, nil
}

// differs returns the first problem with the directories of a site, or the zero Drift. found has the mode
// and owner of those that exist, by path. Drift.NotFixedBySync is true if iwx-site sync cannot repair the problem.
func (h Homes) differs(ctx context.Context, found map[string]modeAndOwner, s *site.Site) (d site.Drift, err error) {
	for _, want := range directories(s) {
		switch present, exists := found[filepath.Join(h.Root, want.path)]; {
		case !exists && want.path == s.Dir:
			return site.Drift{Description: fmt.Sprintf("its files are missing: %s; iwx-backup restore %s", s.Dir, s.Domain), NotFixedBySync: true}, nil
		case !exists:
			return site.Drift{Description: fmt.Sprintf("its %s is missing: %s", want.what, want.path)}, nil
		case present.mode&unix.S_IFMT != unix.S_IFDIR:
			return site.Drift{Description: fmt.Sprintf("its %s is not a directory: %s", want.what, want.path), NotFixedBySync: true}, nil
		case want.owner == 0 && present.owner == fmt.Sprint(s.UID):
			return site.Drift{Description: "its directory is still owned by its user (once it is converted, programs running in it can no longer create files there): " + want.path, All: true}, nil
		case present.owner != fmt.Sprint(want.owner):
			stays := present.owner != "0"
			if !stays { // Make gives a directory of root's to the user only if it is empty
				out, err := command.New(ctx, "find", filepath.Join(h.Root, want.path), "-mindepth", "1", "-not", "-name", site.RootName, "-print", "-quit").Output()
				if err != nil && ctx.Err() != nil {
					return d, fault.New(fault.Failed, "cannot check the home directories: %w", ctx.Err())
				}
				stays = len(out) > 0
			}
			return site.Drift{Description: fmt.Sprintf("its %s is owned by id %s instead of %d: %s", want.what, present.owner, want.owner, want.path), NotFixedBySync: stays}, nil
		}
	}
	return d, nil
}

// modeAndOwner is the mode of a file, inode(7), and the id of its owner.
type modeAndOwner struct {
	mode  uint64
	owner string
}
