package recovery

import (
	"cmp"
	"errors"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
)

// Replace rolls back the path given, in the directory of a site; for the whole site, also its database. What it
// replaces goes to a new directory replaced-TIME. It changes nothing unless all files are intact and the dump loads.
// After an interruption, running it again completes the rollback.
func (r *Recovery) Replace(s *site.Site, given string) error {
	what, err := pathIn(r.Server, s, given)
	if err != nil {
		return err
	}
	sc, err := r.scopeOf(s, what)
	if err != nil {
		return err
	}
	if what == "." && sc.shared {
		return fault.Hint(fault.New(fault.Failed, "another site of user %s is served from %s too", s.User, sc.what),
			"to roll back the files of both: iwx-site recover %s --path %s --replace", s.Domain, sc.what)
	}
	if what != "." && !r.exists(s.Dir, what) {
		return r.Files(s, what, "")
	}
	if !r.exists(s.Dir) {
		sc = scope{what: ".", databases: s.EachDatabase()}
	}
	found, dir, err := r.newest(s, sc.what)
	if err != nil {
		return err
	}
	if r.DryRun {
		err := r.ctx.Printf("would replace %s with %s (%s), and keep the current files\n", r.onDisk(s.Dir, sc.what), found.Path, describe(found))
		for _, of := range sc.databases {
			err = cmp.Or(err, r.planDatabase(of, found, dir))
		}
		return err
	}
	copies := []snapshot.Copy{found}
	if sc.what != "." && len(sc.databases) > 0 {
		dumps, err := r.repository.Copies(r.ctx, []string{path.Join(dir, dumpName(s))}, found.Snapshot)
		if copies = append(copies, dumps...); err != nil {
			return err
		}
	}
	parent, err := r.homes.MakeParent(s)
	if err != nil {
		return err
	}
	return r.restore(parent, func(stage staged) error {
		if stage.damaged != nil {
			return fault.Hint(fault.Errorf("nothing was replaced: %w", stage.damaged), "%s\nor omit --replace to restore the intact files", fault.HintOf(stage.damaged))
		}
		if !r.exists(s.Dir) {
			if err := r.putBack(stage.path(dir), s, "."); err != nil {
				return err
			}
			r.ctx.Notef("restored %s: %s", r.onDisk(s.Dir), describe(found))
			return r.replaceDatabases(sc.databases, r.onDisk(s.Dir))
		}
		if err := r.replaceDatabases(sc.databases, stage.path(dir)); err != nil {
			return err
		}
		aside, err := r.swapIn(s, stage.path(dir), sc)
		if err != nil {
			return fault.Hint(err, "no files were lost; run the command again to complete the rollback")
		}
		r.ctx.Notef("replaced %s: %s; the previous files are in %s", r.onDisk(s.Dir, sc.what), describe(found), r.onDisk(s.Dir, aside))
		r.noteLeft(s, sc)
		if space, err := r.homes.Space(s); err == nil && s.Quota > 0 && space.Used > s.Quota {
			r.ctx.Warnf("these files put the site over its quota of %s, so it cannot write anything; move or delete them", cli.Size(s.Quota))
		}
		for _, of := range s.EachDatabase() {
			err = errors.Join(err, r.refreshLogin(of))
		}
		return err
	}, copies...)
}

// planDatabase prints what a rollback to a copy of the site's directory dir would do to the database.
func (r *Recovery) planDatabase(s *site.Site, found snapshot.Copy, dir string) error {
	dumps, err := r.repository.Copies(r.ctx, []string{path.Join(dir, dumpName(s))}, found.Snapshot)
	switch {
	case err != nil:
		return err
	case len(dumps) == 0:
		return r.ctx.Printf("would leave database %s unchanged: the snapshot has no dump of it\n", s.Database)
	}
	return r.ctx.Printf("would replace database %s with its dump from that snapshot (%s), and keep the current data\n", s.Database, cli.Size(dumps[0].Size))
}

// replaceDatabases replaces databases with their dumps in the directory dir.
func (r *Recovery) replaceDatabases(list []*site.Site, dir string) error {
	for _, of := range list {
		dump := path.Join(dir, dumpName(of))
		if _, err := os.Lstat(dump); errors.Is(err, os.ErrNotExist) {
			r.ctx.Warnf("database %s is unchanged: the snapshot has no dump of it", of.Database)
		} else if err := r.loadDatabase(of, database.Request{Dump: dump, Replace: true}); err != nil {
			return err
		}
	}
	return nil
}

// swapIn replaces sc.what, a path in the directory of a site, with its counterpart in the staged directory from. It
// moves from into the site's directory first, and returns its name there: after the swap it has the previous files.
func (r *Recovery) swapIn(s *site.Site, from string, sc scope) (aside string, err error) {
	names := []string{sc.what}
	switch {
	case sc.what == ".":
		names, err = rollbackNames(from, r.onDisk(s.Dir))
	case sc.spared != nil:
		names, err = namesBesideSpared(from, r.onDisk(s.Dir), sc)
	}
	if err != nil {
		return "", err
	}
	if sc.what != dumpName(s) {
		_ = os.Remove(path.Join(from, dumpName(s))) // it is not one of the previous files
	}
	aside = r.freeName(s, replacedPrefix, r.ctx.Now())
	if err := r.putBack(from, s, aside); err != nil {
		return "", err
	}
	return aside, r.homes.Exchange(s, aside, names)
}

// rollbackNames returns the entries that a rollback swaps between the staged and the live directory of a site. Dumps and
// the results of earlier restores stay, and their staged copies are deleted. So do the directories that the site needs,
// if the snapshot is too old to have them.
func rollbackNames(staged, live string) (names []string, err error) {
	for _, dir := range []string{staged, live} {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			name := e.Name()
			isDump, _ := path.Match(strings.TrimSuffix(database.DumpName, ".sql")+"*.sql", name)
			switch {
			case isDump || strings.HasPrefix(name, recoveredPrefix) || strings.HasPrefix(name, replacedPrefix):
				if err := os.RemoveAll(path.Join(staged, name)); err != nil {
					return nil, err
				}
			case dir == staged || name != site.HomeName && name != site.PHPName && name != site.SitesName:
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
