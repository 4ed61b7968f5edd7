package backup

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/archive"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// restic stores a symbolic link as such. Data behind one is in a snapshot only if backup.follow lists its place, and
// then under its real path. This file finds such data, and restores it.

// realPath returns a path with its links resolved, both without --root. Neither the path nor a link's target has to exist.
func realPath(server *local.Server, name string) string {
	const mostLinks = 40 // as in path_resolution(7)
	root, real := filepath.Join("/", server.Root), "/"
	for rest, links := filepath.Join(root, name), 0; rest != ""; {
		first, more, _ := strings.Cut(strings.TrimLeft(rest, "/"), "/")
		if target, err := os.Readlink(path.Join(real, first)); err != nil || links > mostLinks {
			real, rest = path.Join(real, first), more
		} else if rest, links = target+"/"+more, links+1; path.IsAbs(target) {
			real = "/"
		}
	}
	if host.Within(real, root) {
		return path.Join("/", strings.TrimPrefix(real, root))
	}
	return real
}

// isStored reports whether snapshots contain a real path.
func isStored(server *local.Server, name string) bool {
	return slices.ContainsFunc(snapshot.Source(server), func(dir string) bool { return host.Within(name, dir) })
}

// isFollowed reports whether a real path is in the snapshots because of backup.follow.
func isFollowed(server *local.Server, name string) bool {
	return slices.ContainsFunc(server.Config.Backup.Follow, func(dir string) bool { return host.Within(name, dir) })
}

func followHint(server *local.Server, target string) string {
	return "to include it: iwx-cluster-setup config set backup.follow=" + strings.Join(append(slices.Clip(server.Config.Backup.Follow), target), ",")
}

// eachLink calls visit for each link in a site's directory that leads to its data outside of it: to files of its user,
// to a directory that root has linked there, or to a missing part of backup.follow. name is relative to that directory,
// and target is a real path.
func eachLink(server *local.Server, s *site.Site, visit func(name, target string)) {
	dir := realPath(server, s.Dir)
	top := filepath.Join("/", server.Root, dir)
	// A missing home is reported by itself, and restic reports what cannot be read.
	_ = archive.WalkIn(top, ".", func(_ *os.Root, parent string, e fs.DirEntry) error {
		name := path.Join(parent, e.Name())
		if isKept(name) {
			return fs.SkipDir
		} else if e.Type() != fs.ModeSymlink {
			return nil
		}
		target := realPath(server, path.Join(dir, name))
		info, err := os.Stat(filepath.Join(top, name))
		own, ownErr := e.Info()
		switch {
		case host.Within(target, dir):
		case err != nil && isFollowed(server, target),
			err == nil && ownerOf(info) == s.UID && (info.IsDir() || info.Mode().IsRegular()),
			err == nil && info.IsDir() && ownErr == nil && ownerOf(own) == 0 && !host.Within(target, "/usr"):
			visit(name, target)
		}
		return nil
	})
}

func ownerOf(info fs.FileInfo) uint32 { return info.Sys().(*syscall.Stat_t).Uid }

// linkedMail returns the real paths of the mail domains and mailboxes that are links, by their usual paths.
func linkedMail(server *local.Server) map[string]string {
	links, top := map[string]string{}, filepath.Join("/", server.Root, mailboxes)
	add := func(dir string, e fs.DirEntry) {
		if name := path.Join(dir, e.Name()); e.Type() == fs.ModeSymlink {
			links[name] = realPath(server, name)
		}
	}
	domains, _ := os.ReadDir(top) // There may be no mail.
	for _, domain := range domains {
		boxes, _ := os.ReadDir(filepath.Join(top, domain.Name()))
		add(mailboxes, domain)
		for _, box := range boxes {
			add(path.Join(mailboxes, domain.Name()), box)
		}
	}
	return links
}

// findLinks records the data that the snapshot is going to lack because it is behind a link.
func (r *snapshotRun) findLinks() {
	const most = 5
	reported := 0
	check := func(domain, link, target string) {
		if isStored(r.Server, target) {
			return
		}
		r.lacks.Add(domain, "the files behind "+link)
		if reported++; reported <= most {
			r.warn("the snapshot is missing the files behind " + link + ", which is a symbolic link to " + target)
			r.Hint(followHint(r.Server, target))
		}
	}
	seen := map[string]bool{}
	for _, s := range r.sites {
		if !seen[s.Dir] && !r.partial {
			check(s.Domain, s.Dir, realPath(r.Server, s.Dir))
			eachLink(r.Server, s, func(name, target string) { check(s.Domain, path.Join(s.Dir, name), target) })
		}
		seen[s.Dir] = true
	}
	for link, target := range linkedMail(r.Server) {
		domain, _, _ := strings.Cut(strings.TrimPrefix(link, mailboxes+"/"), "/")
		check(domain, link, target)
	}
}

// Resolved returns a site with the real path of its directory, if backup.follow covers that.
func (r *Recovery) Resolved(s *site.Site) *site.Site {
	real := *s
	if real.SetDir(realPath(r.Server, s.Dir)); real.Dir == s.Dir || !isFollowed(r.Server, real.Dir) {
		return s
	}
	return &real
}

// sitesOfUser is sites.OfUser, with each site resolved.
func (r *Recovery) sitesOfUser(s *site.Site) ([]*site.Site, error) {
	list, err := sites.OfUser(r.ctx, r.Server, s)
	return lists.Map(list, r.Resolved), err
}

// A link is one from a site's directory to its user's files in backup.follow.
type link struct{ name, target string }

// links returns the links at, above or below a path in a site's directory.
func (r *Recovery) links(s *site.Site, what string) (list []link) {
	if len(r.Config.Backup.Follow) > 0 {
		eachLink(r.Server, s, func(name, target string) {
			if isFollowed(r.Server, target) && (ownership.Within(what, name) || ownership.Within(name, what)) {
				list = append(list, link{name, target})
			}
		})
	}
	return list
}

// restoreLinked restores what lies behind the links at, above or below a path in a site's directory. done reports that
// the path itself is behind a link, so that nothing else is left to restore.
func (r *Recovery) restoreLinked(s *site.Site, what, to string, replace bool, covers func(name string) bool) (done bool, err error) {
	for _, l := range r.links(s, what) {
		rest := "."
		if done = ownership.Within(what, l.name); done {
			rest, _ = filepath.Rel(l.name, what)
		} else if !replace || !covers(l.name) {
			r.Notef("note: %s is a link to %s; to restore those files: --path %[1]s", l.name, l.target)
			continue
		}
		if err := r.restoreBehind(s, l.target, rest, to, replace); err != nil || done {
			return done, err
		}
	}
	return false, nil
}

// restoreBehind restores a path below the target of a link. The files that it replaces, or a copy that replaces none,
// go to a new directory beside the target, unless to names another place.
func (r *Recovery) restoreBehind(s *site.Site, target, rest, to string, replace bool) error {
	if err := r.open(); err != nil {
		return err
	}
	from := path.Join(target, rest)
	if !r.exists(target) && to == "" { // Its directories have to come back too.
		from, rest = target, "."
	}
	copies, err := r.repository.Newest(r.ctx, []string{from}, r.snapshots, func(snapshot.Copy) bool { return true })
	if err != nil || len(copies) == 0 {
		return errors.Join(err, r.notFound(from))
	}
	found := copies[from]
	checkOwner := func(stage staged) error {
		if info, err := os.Lstat(stage.path(target)); err != nil || ownerOf(info) != s.UID && ownerOf(info) != 0 {
			return errors.Join(err, fault.New(fault.Failed, "%s did not belong to user %s", target, s.User))
		}
		return nil
	}
	if to != "" {
		return r.restoreCopy(s, found, target, rest, to, checkOwner)
	}
	if err := onlyRoot(r.onDisk(path.Dir(target))); err != nil {
		return fault.Hint(err, "restore a copy instead: --to /root/%s", s.Domain)
	}
	if r.DryRun {
		return r.printPlan(found, r.onDisk(from))
	}
	// The directory around the target stands in for that of the site, which has the same protection against links.
	around := *s
	around.Dir = path.Dir(target)
	name := path.Join(path.Base(target), rest)
	return r.restore(r.onDisk(around.Dir), func(stage staged) error {
		if err := checkOwner(stage); err != nil {
			return err
		}
		if !r.exists(from) {
			r.exchanged[s.UID] = true
			return r.noteRestored(r.onDisk(from), found, r.putBackWithJournals(stage, stage.path(from), &around, name))
		}
		if replace && stage.damaged != nil {
			return fault.Errorf("nothing was replaced: %w", stage.damaged)
		}
		aside := r.freeName(&around, map[bool]string{true: replacedPrefix, false: recoveredPrefix}[replace], r.Now())
		if err := errors.Join(os.Chmod(stage.path(around.Dir), 0o700), r.putBack(stage.path(around.Dir), &around, aside)); err != nil || !replace {
			return r.noteRestored(r.onDisk(around.Dir, aside, name), found, err)
		}
		r.exchanged[s.UID] = true
		if err := r.exchange(&around, aside, []string{name}); err != nil {
			return err
		}
		r.keepExcluded(&around, aside, found.Snapshot)
		r.Notef("replaced %s: %s; the previous files are in %s", r.onDisk(from), describe(found), r.onDisk(around.Dir, aside))
		return nil
	}, found)
}

// noteRestored says where a copy has been restored, unless that has failed. It returns err.
func (r *Recovery) noteRestored(at string, found snapshot.Copy, err error) error {
	if err == nil {
		r.Notef("restored %s: %s", at, describe(found))
	}
	return err
}

// restoreFollowed restores the directories in backup.follow that are missing or empty, and returns their number.
func (r *Recovery) restoreFollowed() (n int, failed fault.List) {
	isContent := func(name string) bool { return name != "lost+found" && !strings.HasPrefix(name, snapshot.StagePrefix) }
	for _, dir := range r.Config.Backup.Follow {
		if names, _ := site.FileNames(r.onDisk(dir)); slices.ContainsFunc(names, isContent) {
			continue
		}
		if err := r.open(); err != nil {
			return n, append(failed, err)
		}
		copies, err := r.repository.Newest(r.ctx, []string{dir}, r.snapshots, func(c snapshot.Copy) bool { return c.Files > 0 })
		found, has := copies[dir]
		if failed.Add(err); !has {
			continue
		}
		if n++; r.DryRun {
			failed.Add(r.printPlan(found, r.onDisk(dir)))
			continue
		}
		failed.Add(atomicfile.MkdirAll(r.onDisk(dir), 0o755))
		failed.Add(r.restore(r.onDisk(dir), func(stage staged) error { // It may be a mount point, so its entries move.
			names, err := site.FileNames(stage.path(dir))
			for _, name := range lists.Filter(names, isContent) {
				err = errors.Join(err, atomicfile.RenameNew(stage.path(dir, name), r.onDisk(dir, name)))
			}
			if info, statErr := os.Stat(stage.path(dir)); err == nil && statErr == nil {
				uid, gid := atomicfile.Owner(info)
				err = errors.Join(os.Chown(r.onDisk(dir), uid, gid), os.Chmod(r.onDisk(dir), info.Mode()))
				return r.noteRestored(r.onDisk(dir), found, err)
			}
			return err
		}, found))
	}
	return n, failed
}
