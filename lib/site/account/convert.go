package account

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
)

// The values of firstPass in moveToHome.
const (
	withRootsFiles    = true
	withoutRootsFiles = false
)

// moveToHome makes the user's home in dir, the directory of a site, and moves the other files of dir there,
// each with a link at its old path. The document root stays, and so do root's links and the links of an
// earlier run. With firstPass, while the user still owns dir, it also moves root's other files, and ignores
// files that cannot be moved.
func (h Homes) moveToHome(dir *os.File, s *site.Site, firstPass bool) error {
	list, err := namesIn(dir)
	if err != nil {
		return err
	}
	var names []string
	gid, mode := int(s.UID), uint32(homeMode)
	for _, name := range list {
		var st unix.Stat_t
		err := unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return &fs.PathError{Op: "stat", Path: filepath.Join(dir.Name(), name), Err: err}
		}
		staysRoots := st.Uid == 0 && (!firstPass || st.Mode&unix.S_IFMT == unix.S_IFLNK)
		link, _ := readLinkIn(dir, name)
		if name == site.RootName || name == site.HomeName || staysRoots || strings.HasPrefix(link, site.HomeName+"/") {
			continue
		}
		names = append(names, name)
		if !strings.HasPrefix(name, ".") { // the site may use it: let the web server pass through the home
			gid, mode = h.GID, homeMode|0o010
		}
	}
	home, err := makeHome(dir, s, gid, mode, firstPass)
	if err != nil || home == nil {
		return err
	}
	defer home.Close()
	for _, name := range names {
		// The user can make this fail until the directory is root's. The second run moves what is
		// left.
		err := moveAndLink(home, dir, name, int(s.UID))
		if err != nil && !firstPass && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) {
			return &fs.PathError{Op: "move", Path: filepath.Join(dir.Name(), name), Err: err}
		}
	}
	return nil
}

// moveAndLink moves the file name from dir to home, and leaves a link to it at the old path, owned by uid.
// Except on NFS, the old path works at every moment. If home has the name already, the file gets a number:
// NAME.1.
func moveAndLink(home, dir *os.File, name string, uid int) error {
	for n := range maxNames {
		// Make the link in the home under the file's new name, and then exchange the two.
		newName := numbered(name, n)
		link := path.Join(site.HomeName, newName) // its target
		if err := makeLink(dir, home, newName, link, uid); err != nil {
			if existing, _ := readLinkIn(home, newName); existing == link {
				err = nil // left by a killed run
			}
			if errors.Is(err, fs.ErrExist) {
				continue
			}
			if err != nil {
				return err
			}
		}
		err := unix.Renameat2(int(dir.Fd()), name, int(home.Fd()), newName, unix.RENAME_EXCHANGE)
		if !errors.Is(err, unix.EINVAL) {
			return err
		}
		// NFS cannot exchange: the old path is missing for a moment.
		if err := unix.Unlinkat(int(home.Fd()), newName, 0); err != nil {
			return err
		}
		if err := unix.Renameat(int(dir.Fd()), name, int(home.Fd()), newName); err != nil {
			return err
		}
		return makeLink(dir, dir, name, link, uid)
	}
	return errNames
}

// maxNames limits the numbers that are tried for a name.
const maxNames = 1000

var errNames = errors.New("too many numbered copies of that file already exist")

func numbered(name string, n int) string {
	if n == 0 {
		return name
	}
	return fmt.Sprintf("%s.%d", name, n)
}

// replaceRoot handles a document root that is no directory, by renaming it with a number. If it is a link to
// a directory of the user's within the site's directory dir, that directory becomes the document root, and a
// link is left at its old path.
func (h Homes) replaceRoot(dir *os.File, s *site.Site) error {
	parent, name := h.linkedRoot(dir, s)
	if parent != nil {
		defer parent.Close()
	}
	if err := putAside(dir, site.RootName); err != nil || parent == nil {
		return err
	}
	if err := unix.Renameat(int(parent.Fd()), name, int(dir.Fd()), site.RootName); err != nil {
		return nil // the user has moved it: makeRoot makes an empty one
	}
	if err := makeLink(dir, parent, name, filepath.Join(h.Root, s.Root), int(s.UID)); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// linkedRoot resolves a document root that is a link. It returns the open parent and the name of the target,
// and the caller closes parent. It returns nil unless the target is a directory that the user owns, below
// the site's directory dir, and not the home.
func (h Homes) linkedRoot(dir *os.File, s *site.Site) (parent *os.File, name string) {
	link, err := readLinkIn(dir, site.RootName)
	if err != nil {
		return nil, ""
	}
	link = strings.TrimPrefix(link, filepath.Join(h.Root, s.Dir)+"/")
	how := &unix.OpenHow{Flags: unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS}
	fd, err := unix.Openat2(int(dir.Fd()), link, how)
	if err != nil {
		return nil, ""
	}
	target := os.NewFile(uintptr(fd), link)
	defer target.Close()
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Uid != s.UID {
		return nil, ""
	}
	relPath, err := filepath.Rel(realPath(dir), realPath(target))
	if err != nil || relPath == "." || relPath == site.HomeName || strings.HasPrefix(relPath, "..") {
		return nil, ""
	}
	how.Resolve = unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS
	if fd, err = unix.Openat2(int(dir.Fd()), path.Dir(relPath), how); err != nil {
		return nil, ""
	}
	return os.NewFile(uintptr(fd), path.Dir(relPath)), path.Base(relPath)
}

// realPath returns the current path of an open directory.
func realPath(dir *os.File) string {
	path, _ := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", dir.Fd()))
	return path
}

// putAside renames a file in dir to the first free name of NAME.1, NAME.2 and so on. It succeeds if the user
// has removed the file meanwhile.
func putAside(dir *os.File, name string) error {
	for n := range maxNames {
		to := numbered(name, n+1)
		var st unix.Stat_t
		if err := unix.Fstatat(int(dir.Fd()), to, &st, unix.AT_SYMLINK_NOFOLLOW); err == nil {
			continue
		}
		err := unix.Renameat(int(dir.Fd()), name, int(dir.Fd()), to)
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		// These errors mean that the user has just taken the new name: try the next one.
		if !errors.Is(err, fs.ErrExist) && !errors.Is(err, unix.EISDIR) && !errors.Is(err, unix.ENOTDIR) {
			return &fs.PathError{Op: "rename", Path: filepath.Join(dir.Name(), name), Err: err}
		}
	}
	return &fs.PathError{Op: "rename", Path: filepath.Join(dir.Name(), name), Err: errNames}
}

// namesIn returns the names in a directory, also if it was read before.
func namesIn(dir *os.File) ([]string, error) {
	if _, err := dir.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	return dir.Readdirnames(-1)
}
