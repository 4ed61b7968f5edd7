package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/sitehost"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Files restores the path given, in the directory of a site, without overwriting anything. to is the destination.
// With "", the files return to their place if that is free, and otherwise go to a new directory recovered-TIME.
func (r *Recovery) Files(s *site.Site, given, to string) error {
	what, err := r.pathIn(s, given)
	if err != nil {
		return err
	}
	if done, err := r.restoreLinked(s, what, to, false, nil); done || err != nil {
		return err
	}
	// A copy outside the site's directory is root's alone, so it may have everything of the user that was named.
	if r.User == "" || !r.isOutside(s, to) {
		former, err := r.formerOwner(s)
		if err != nil {
			return err
		}
		if former != nil {
			return r.filesFromFormer(s, former, what, to)
		}
	}
	found, dir, err := r.newest(s, what)
	if err != nil {
		return err
	}
	return r.restoreCopy(s, found, dir, what, to, func(staged) error { return nil })
}

// restoreCopy is Files for a copy of the path what in dir. check may refuse the files before they enter the site.
func (r *Recovery) restoreCopy(s *site.Site, found snapshot.Copy, dir, what, to string, check func(staged) error) (err error) {
	if r.isOutside(s, to) {
		return r.restoreOutside(s, found, found.Path, r.absolute(s, to), func(staged) error { return nil })
	}

	// Choose the destination (place), and the part of the restored tree that moves there (moved). Both are
	// relative to the directory of the site.
	place, moved := what, what
	switch {
	case to != "":
		if place, err = filepath.Rel(r.onDisk(s.Dir), r.absolute(s, to)); err != nil {
			return err
		}
	case r.exists(s.Dir, what):
		place, moved = r.freeName(s, recoveredPrefix, found.Time), "."
	}
	at := r.onDisk(s.Dir, place)
	taken := fault.Hint(fault.New(fault.Failed, "%s already exists", at), "choose another name with --to, or omit --to")
	if to != "" && r.exists(s.Dir, place) {
		return taken
	}
	if r.DryRun {
		return r.printPlan(found, at)
	}
	inPlace := to == "" && place == what
	for inPlace && path.Dir(place) != "." && !r.exists(s.Dir, path.Dir(place)) { // Missing parents return with only this in them.
		place, moved = path.Dir(place), path.Dir(moved)
	}
	return r.restoreFor(s, func(stage staged) error {
		if err := check(stage); err != nil {
			return err
		}
		switch err := r.putBackWithJournals(stage, stage.path(dir, moved), s, place); {
		case errors.Is(err, fs.ErrExist):
			return taken
		case errors.Is(err, fs.ErrNotExist) && what != ".":
			return fault.Hint(fault.New(fault.Failed, "%s is missing too", path.Dir(at)), "restore that directory instead: iwx-backup restore %s --path %s", s.Domain, queue.Quote(path.Dir(place)))
		case err != nil:
			return err
		}
		r.Notef("restored %s: %s", at, describe(found))
		if !inPlace && to == "" {
			r.Hint("the live files are unchanged; to replace them instead, add --replace")
		} else if to == "" {
			r.exchanged[s.UID] = true
			sites.Verify(r.ctx, r.Server, s)
		}
		return nil
	}, found)
}

// The beginnings of the names of directories that restores create in the directory of a site.
const (
	recoveredPrefix = "recovered-"           // files from a snapshot
	replacedPrefix  = account.ReplacedPrefix // the files that a rollback has replaced
)

// freeName returns an unused name in the directory of a site.
func (r *Recovery) freeName(s *site.Site, prefix string, at time.Time) string {
	first := prefix + at.Local().Format("20060102-150405")
	name := first
	for n := 2; r.exists(s.Dir, name); n++ {
		name = fmt.Sprintf("%s.%d", first, n)
	}
	return name
}

// putBack moves a staged file or directory to a new place in the directory of a site, and gives it to the site's user.
func (r *Recovery) putBack(from string, s *site.Site, place string) error {
	if place == "." { // The snapshot may be from a time or a file system without access control lists.
		if err := r.closeHome(from); err != nil {
			return err
		}
	}
	first, last := r.Config.Site.UIDs()
	return r.homes.PutBack(r.ctx, from, s, place, site.UIDs{First: first, Last: last})
}

// closeHome keeps other users out of the staged directory of a site.
func (r *Recovery) closeHome(staged string) error {
	homes, err := sitehost.Homes(r.Server)
	if err != nil {
		return err
	}
	if err := homes.Close(staged); !errors.Is(err, account.ErrNoACL) { // The status reports that.
		return err
	}
	return nil
}

// absolute returns the path that --to names.
func (r *Recovery) absolute(s *site.Site, to string) string {
	if !path.IsAbs(to) {
		return r.onDisk(s.Dir, to)
	}
	return path.Clean(to)
}

// isOutside reports whether --to names a path outside the directory of a site.
func (r *Recovery) isOutside(s *site.Site, to string) bool {
	return to != "" && !host.Within(r.absolute(s, to), r.onDisk(s.Dir))
}

// restoreOutside restores the path from, which is in a copy, to the new path to, outside the site's directory. prepare
// may change or refuse the files first. Only root may be able to change the directories above to: another user could
// redirect the files with a link.
func (r *Recovery) restoreOutside(s *site.Site, found snapshot.Copy, from, to string, prepare func(staged) error) error {
	if err := onlyRoot(path.Dir(to)); err != nil {
		return fault.Hint(err, "choose a directory in /root, or a name in the site's directory: --to old")
	}
	if !atomicfile.IsMissing(to) {
		return errTaken(to)
	}
	if r.DryRun {
		return r.printPlan(found, to)
	}
	return r.restore(path.Dir(to), func(stage staged) error {
		if err := prepare(stage); err != nil {
			return err
		}
		err := renameWithJournals(stage.path(from), to)
		if err == nil {
			r.Notef("restored %s: %s; the site's UID is %d", to, describe(found), s.UID)
		}
		return err
	}, found)
}

func errTaken(name string) error {
	return fault.Hint(fault.New(fault.Failed, "%s already exists", name), "choose another name")
}

// onlyRoot fails if another user than root could replace a part of the path by a link.
func onlyRoot(dir string) error {
	for at := dir; ; at = path.Dir(at) {
		info, err := os.Lstat(at)
		if err != nil {
			return err
		}
		if !info.IsDir() || ownerOf(info) != 0 || info.Mode().Perm()&0o022 != 0 && info.Mode()&fs.ModeSticky == 0 {
			return fault.New(fault.Failed, "refusing to use %s: other users can change %s", dir, at)
		}
		if at == "/" {
			return nil
		}
	}
}

// pathIn converts a path from the command line, absolute or relative, to one relative to the directory of the
// site. It fails if the path is outside that directory, and suggests one in the document root.
func (r *Recovery) pathIn(s *site.Site, given string) (string, error) {
	name := given
	for _, dir := range []string{path.Join("/", r.Root, s.Dir), s.Dir} {
		if path.IsAbs(name) && host.Within(path.Clean(name), dir) {
			name = strings.TrimPrefix(strings.TrimPrefix(path.Clean(name), dir), "/")
		}
	}
	if name = path.Clean(name); path.IsAbs(name) || name == ".." || strings.HasPrefix(name, "../") {
		likely := strings.TrimPrefix(path.Clean("/"+given), "/") // the path of a URL, say
		if !host.Within(likely, site.RootName) && !host.Within(likely, s.RelativeRoot()) {
			likely = path.Join(s.RelativeRoot(), likely)
		}
		return "", fault.Hint(fault.New(fault.Usage, "%s is not in the directory of site %s, %s", given, s.Domain, s.Dir), "--path %s", queue.Quote(likely))
	}

	// An imported account is served from its home, and the public_html beside that is empty.
	if !path.IsAbs(given) && host.Within(name, site.RootName) && host.Within(s.Docroot, site.HomeName) {
		if entries, err := site.FileNames(r.onDisk(s.Root)); err == nil && len(entries) == 0 && s.Origin != "" {
			served := path.Join(site.HomeName, site.RootName)
			if !host.Within(s.Docroot, served) {
				served = s.Docroot
			}
			name = served + strings.TrimPrefix(name, site.RootName)
		}
	}
	// Snapshots have the files of a linked document root under their real paths.
	if dir, links := ownership.Live(r.Root, s).Resolve(path.Dir(name)); dir != "" && links != nil && host.Within(s.RelativeRoot(), links[0]) {
		name = path.Join(dir, path.Base(name))
	}
	return name, nil
}
