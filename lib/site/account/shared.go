package account

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// makeOwnRoot makes the directory of an additional site below the user's directory userDir.
func (h Homes) makeOwnRoot(userDir *os.File, s *site.Site) error {
	parent, err := makeRootsDir(userDir, site.SitesName)
	if err != nil {
		return err
	}
	defer parent.Close()
	if err := setModeAndOwner(parent, 0, int(s.UID), listedMode); err != nil {
		return err
	}
	root, st, err := makeDir(parent, path.Base(s.OwnRoot()))
	if err != nil {
		return err
	}
	defer root.Close()
	if st.Uid != 0 {
		return nil
	}
	return setModeAndOwner(root, int(s.UID), h.GID, rootMode)
}

// Roots returns the document roots and declared application directories of sites, relative to their directory. For one
// behind a link, it also returns the real path.
func (h Homes) Roots(sites []*site.Site) (roots []string) {
	for _, s := range sites {
		dir, _ := filepath.EvalSymlinks(filepath.Join("/", h.Root, s.Dir))
		for _, name := range append([]string{s.RelativeRoot()}, s.AppDirs...) {
			roots = append(roots, name)
			real, _ := filepath.EvalSymlinks(filepath.Join("/", h.Root, s.Dir, name))
			if relative, inside := strings.CutPrefix(real, dir+"/"); inside {
				roots = append(roots, relative)
			}
		}
	}
	return roots
}

// RemoveRoot deletes the document root of a site whose user has other sites, except for what leads to their
// Roots. Repeating it is safe.
func (h Homes) RemoveRoot(s *site.Site, others []*site.Site) error {
	dir, err := os.OpenRoot(filepath.Join("/", h.Root, s.Dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	root := s.RelativeRoot()
	spared, whole := site.Spared(root, h.Roots(others))
	if whole {
		return nil
	}
	content, err := OpenContent(filepath.Join("/", h.Root, s.DocumentRoot()))
	if err != nil { // it is missing, or behind a link that may lead to another site's files
		return nil
	}
	defer content.Close()
	if spared == nil && root != site.RootName {
		return dir.RemoveAll(root)
	}
	names, err := namesIn(content)
	for _, name := range names {
		if !slices.Contains(spared, name) {
			err = errors.Join(err, dir.RemoveAll(path.Join(root, name)))
		}
	}
	return err
}

// linkOldHome makes the home that an imported user had on its old server a link to the present one, since the
// user's files and databases contain that path. It replaces nothing.
func (a Accounts) linkOldHome(s *site.Site) (err error) {
	for _, dir := range site.OldHomePaths(s.OldHome) {
		link := filepath.Join("/", a.Root, dir)
		if _, missing := os.Lstat(link); dir != s.Dir && errors.Is(missing, fs.ErrNotExist) {
			parent := filepath.Dir(link) // Both levels need their mode, whatever the umask.
			err = cmp.Or(err, atomicfile.MkdirAll(filepath.Dir(parent), 0o755), atomicfile.MkdirAll(parent, 0o755),
				os.Symlink(filepath.Join("/", a.Root, s.Home), link))
		}
	}
	return err
}

// unlinkOldHome undoes linkOldHome.
func (a Accounts) unlinkOldHome(s *site.Site) (err error) {
	for _, dir := range site.OldHomePaths(s.OldHome) {
		link := filepath.Join("/", a.Root, dir)
		if target, _ := os.Readlink(link); target == filepath.Join("/", a.Root, s.Home) {
			err = cmp.Or(err, os.Remove(link))
		}
	}
	return err
}

// OpenFile opens a regular file in the directory of a site, by its absolute path. It follows only links that stay
// in that directory.
func (h Homes) OpenFile(s *site.Site, file string) (*os.File, error) {
	dir := filepath.Join("/", h.Root, s.Dir)
	relative, inside := strings.CutPrefix(file, dir+"/")
	if !inside {
		return nil, fault.Hint(fault.New(fault.Usage, "%s does not belong to user %s", file, s.User), "to use it anyway, copy it to /root first")
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	f, err := root.OpenFile(relative, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fault.New(fault.Usage, "cannot open %s: %w", file, errors.Unwrap(err))
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		f.Close()
		return nil, fault.New(fault.Usage, "%s is not a regular file", file)
	}
	return f, nil
}
