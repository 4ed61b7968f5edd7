package backup

import (
	"cmp"
	"errors"
	"os"
	"path"
	"slices"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Replace rolls back the path given, in the directory of a site. With "", it rolls back the files and databases that
// belong to the site alone, or with r.Account all of its user's. What it replaces goes to a new directory replaced-TIME.
// It changes no file unless all are intact and the dumps load. After an interruption, running it again completes the
// rollback.
func (r *Recovery) Replace(s *site.Site, given string) error {
	defer r.renewCaches()
	what, err := r.pathIn(s, given)
	if err != nil {
		return err
	}
	if what != "." && !r.exists(s.Dir, what) {
		return r.Files(s, r.onDisk(s.Dir, what), "")
	}
	list, err := r.sitesOfUser(s)
	if err != nil {
		return err
	}
	owners, err := ownership.Find(r.ctx, r.Root, list, "")
	if err != nil {
		return err
	}
	covers := func(name string) bool { return r.Account || what != "." || owners.Of(s, name) == ownership.Own }
	linked := slices.ContainsFunc(r.links(s, what), func(l link) bool { return ownership.Within(what, l.name) })
	if !linked {
		err = r.replaceOwn(s, list, owners, what)
	}
	if err == nil {
		_, err = r.restoreLinked(s, what, "", true, covers)
	}
	if err == nil && r.then != nil {
		err = r.settleAccount(s)
	}
	if err == nil && !r.DryRun {
		sites.Verify(r.ctx, r.Server, s)
	}
	return err
}

// replaceOwn is Replace for the files in the directory of a site. list has the sites of its user.
func (r *Recovery) replaceOwn(s *site.Site, list []*site.Site, owners *ownership.Map, what string) error {
	first := s
	if r.Account {
		first = oldestOf(list)
	}
	former, err := r.formerOwner(first)
	switch {
	case err != nil:
		return err
	case former != nil:
		return r.replaceFromFormer(first, owners, former, what)
	case what != ".":
		return r.replacePath(s, owners, what)
	case r.Account, len(list) == 1 && s.AppDirs == nil && s.AppDatabases == nil, !r.exists(s.Dir):
		return r.replaceAccount(list, owners)
	}
	return r.replaceSite(list, owners, ".")
}

func oldestOf(list []*site.Site) *site.Site {
	return slices.MinFunc(list, func(a, b *site.Site) int { return a.CreatedAt.Compare(b.CreatedAt) })
}

// replacePath rolls back a path, except for what other sites have below it.
func (r *Recovery) replacePath(s *site.Site, owners *ownership.Map, what string) error {
	top, domains := owners.Owners(what)
	if owners.Of(s, what) == ownership.Foreign {
		return fault.Hint(fault.New(fault.Failed, "%s belongs to site %s; %s is served from %s", what, domains[0], s.Domain, s.RelativeRoot()),
			"to roll it back anyway: iwx-backup restore %s --path %s --replace", domains[0], queue.Quote(what))
	}
	found, dir, err := r.newest(s, what)
	if err != nil {
		return err
	}
	sc := scope{paths: []string{what}, borders: owners.Below(what), covers: func(name string) bool {
		at, _ := owners.Owners(name)
		return ownership.Within(name, what) && (at == top || owners.Of(s, name) == ownership.Own)
	}}
	if err := r.rollBack(s, found, dir, sc); err != nil {
		return err
	}
	if spared := slices.DeleteFunc(sc.borders, sc.covers); len(spared) > 0 {
		r.Notef("other sites use these files, so they are unchanged: %s", human.JoinAtMost(spared, 10))
	}
	switch target, links := ownership.Live(r.Root, s).Resolve(what); {
	case links == nil:
	case target != "" && target != "." && ownership.Within(s.RelativeRoot(), what):
		return r.Replace(s, r.onDisk(s.Dir, target))
	default:
		r.Warnf("%s is a symbolic link; the files that it leads to are unchanged", what)
	}
	return nil
}

// replaceAccount rolls back the whole directory of a user, except for sites that are newer than the snapshot.
// Without r.Account, it covers only the databases of the first site.
func (r *Recovery) replaceAccount(list []*site.Site, owners *ownership.Map) error {
	oldest := list[0]
	if r.Account {
		oldest = oldestOf(list)
	}
	found, dir, err := r.newest(oldest, ".")
	if err != nil {
		return err
	}
	at := slices.Index(list, oldest)
	if list, owners, err = r.withDeleted(list, owners); err != nil {
		return err
	}
	oldest, databases := list[at], site.AllDatabases(list)
	if !r.Account {
		list, databases = list[:1], owners.Databases(oldest, ownership.Own)
	}
	newer := slices.DeleteFunc(slices.Clone(list), func(s *site.Site) bool { return s == oldest || r.User != "" || s.CreatedAt.Before(found.Time) })
	for _, s := range newer {
		r.Warnf("site %s is newer than the snapshot, so it is unchanged", s.Domain)
		own := database.Names(owners.Databases(s, ownership.Own))
		databases = slices.DeleteFunc(databases, func(of *site.Database) bool { return slices.Contains(own, of.Name) })
	}
	lost := !r.exists(oldest.Dir)
	err = r.rollBack(oldest, found, dir, scope{paths: []string{"."}, borders: owners.Below("."), databases: databases, covers: func(name string) bool {
		return !slices.ContainsFunc(newer, func(s *site.Site) bool { return owners.Of(s, name) == ownership.Own })
	}})
	if err == nil && lost && !r.Account {
		r.noteLeft(oldest, owners, found)
	}
	return err
}

// withDeleted returns the sites and their owners as they would be with the databases of the snapshot r.used.
func (r *Recovery) withDeleted(list []*site.Site, owners *ownership.Map) ([]*site.Site, *ownership.Map, error) {
	list, changed, err := r.recall(list)
	if changed {
		owners, err = ownership.Find(r.ctx, r.Root, list, "")
	}
	return list, owners, err
}

// replaceSite rolls back what belongs to the first of a user's sites, to the newest snapshot that has the path wanted.
// Only the files in the snapshot can be trusted to tell what that is, so even a dry run extracts them.
func (r *Recovery) replaceSite(present []*site.Site, live *ownership.Map, wanted string) error {
	found, dir, err := r.newest(present[0], wanted)
	if err != nil {
		return err
	}
	list, extended, err := r.withDeleted(present, live)
	if err != nil {
		return err
	}
	s := list[0]
	omitted := r.unrelated(s, extended)
	if found, err = r.repository.CopyExcept(r.ctx, found.Snapshot, dir, omitted); err != nil {
		return err
	}
	departed, err := r.departedSince(present, found.Snapshot)
	if err != nil {
		return err
	}
	missing := ""
	err = r.extract(s, found, func(stage staged) error {
		then := ownership.Tree{Site: s, Root: r.Root, Dir: stage.path(dir)}
		root, _ := then.Resolve(s.RelativeRoot())
		owners, err := ownership.Find(r.ctx, r.Root, list, then.Dir, sitesOfDepartures(departed)...)
		if err != nil {
			return err
		}
		sc := scope{borders: append(owners.Below("."), omitted...), databases: owners.Databases(s, ownership.Own), covers: func(name string) bool {
			return owners.Of(s, name) == ownership.Own && !slices.ContainsFunc(omitted, func(dir string) bool { return ownership.Within(name, dir) })
		}}
		sc.paths = slices.DeleteFunc(owners.Paths(s, ownership.Own), func(name string) bool { return !sc.covers(name) })
		sc = r.withoutDeparted(sc, owners, s, departed)
		switch {
		case len(sc.paths) == 0 || root != "" && !sc.covers(root):
			return fault.Hint(fault.New(fault.Failed, "another site of user %s is served from %s too", s.User, cmp.Or(root, s.RelativeRoot())),
				"to roll back the files of both: iwx-backup restore %s --path %s --replace\nor all sites and databases of the user: iwx-backup restore %[1]s --account --replace", s.Domain, s.RelativeRoot())
		case then.LacksRoot() && r.formerRoot(s) != s.RelativeRoot():
			return r.noRoot(s, found.Snapshot)
		case !then.Has(root):
			missing = root
			return nil
		case r.DryRun:
			err = errors.Join(r.printRollback(s, found, dir, sc), r.printForecasts(r.beginForecasts(present, sc), then, sc))
		default:
			err = r.swapIn(then, found, sc)
		}
		if err == nil {
			r.noteLeft(s, owners, found)
		}
		return err
	})
	switch {
	case missing == "":
		return err
	case wanted == ".":
		return r.replaceSite(present, live, missing)
	}
	return r.notFound(path.Join(dir, missing))
}

// unrelated returns the paths that the rollback of a site need not extract: those of other sites and earlier restores.
func (r *Recovery) unrelated(s *site.Site, owners *ownership.Map) []string {
	list := slices.DeleteFunc(owners.Paths(s, ownership.Foreign), func(dir string) bool {
		return slices.ContainsFunc(owners.Below(dir), func(name string) bool { return owners.Of(s, name) != ownership.Foreign })
	})
	var dumps []string
	for _, of := range owners.Databases(s, ownership.Own, ownership.Shared, ownership.Unassigned) {
		dumps = append(dumps, dumpNames(of)...)
	}
	names, _ := site.FileNames(r.onDisk(s.Dir)) // after an error, more is extracted
	return append(list, slices.DeleteFunc(names, func(name string) bool { return !isKept(name) || slices.Contains(dumps, name) })...)
}

// rollBack replaces what a scope covers with a copy. dir is the user's directory in the snapshot.
func (r *Recovery) rollBack(s *site.Site, found snapshot.Copy, dir string, sc scope) error {
	list, err := r.sitesOfUser(s)
	if err != nil {
		return err
	}
	departed, err := r.departedSince(list, found.Snapshot)
	if err != nil {
		return err
	}
	// A dry run only needs the files if the snapshot may lack a document root or a rule, or has a site that has departed.
	forecasts := r.beginForecasts(list, sc)
	rootChanged := slices.ContainsFunc(list, func(s *site.Site) bool { return r.formerRoot(s) != s.RelativeRoot() })
	if r.DryRun && !rootChanged && len(departed) == 0 && len(forecasts) == 0 {
		return r.printRollback(s, found, dir, sc)
	}
	return r.extract(s, found, func(stage staged) error {
		then := ownership.Tree{Site: s, Root: r.Root, Dir: stage.path(dir)}
		sc, err := r.spareDeparted(sc, then, list, departed)
		if err != nil {
			return err
		}
		switch err := r.checkRoots(then, found.Snapshot, sc); {
		case err != nil:
			return err
		case r.DryRun:
			return errors.Join(r.printRollback(s, found, dir, sc), r.printForecasts(forecasts, then, sc))
		case r.exists(s.Dir):
			return r.swapIn(then, found, sc)
		}
		return r.putBackWhole(then, found, sc)
	})
}

// putBackWhole is swapIn for a user whose directory is missing.
func (r *Recovery) putBackWhole(from ownership.Tree, found snapshot.Copy, sc scope) error {
	s := from.Site
	if err := r.putBack(from.Dir, s, "."); err != nil {
		return err
	}
	r.exchanged[s.UID] = true
	r.Notef("restored %s: %s", r.onDisk(s.Dir), describe(found))
	return r.replaceDatabases(sc.databases, r.onDisk(s.Dir))
}

// extract is restore for a rollback, which needs every file intact.
func (r *Recovery) extract(s *site.Site, found snapshot.Copy, place func(staged) error) error {
	return r.restoreFor(s, func(stage staged) error {
		if stage.damaged != nil {
			return fault.Hint(fault.Errorf("nothing was replaced: %w", stage.damaged), "%s\nor omit --replace to restore the intact files", fault.HintOf(stage.damaged))
		}
		return place(stage)
	}, found)
}

// printRollback prints what a rollback would do.
func (r *Recovery) printRollback(s *site.Site, found snapshot.Copy, dir string, sc scope) error {
	for _, name := range sc.paths {
		r.Printf("would replace %s with %s (%s), and keep the current files\n", r.onDisk(s.Dir, name), path.Join(dir, name), describe(found))
	}
	for _, of := range sc.databases {
		switch dumps, err := r.repository.Copies(r.ctx, lists.Map(dumpNames(of), func(name string) string { return path.Join(dir, name) }), found.Snapshot); {
		case err != nil:
			return err
		case len(dumps) == 0:
			r.Printf("would leave database %s unchanged: the snapshot has no dump of it\n", of.Name)
		default:
			r.Printf("would replace database %s with its dump from that snapshot (%s), and keep the current data\n", of.Name, human.Size(dumps[0].Size))
		}
	}
	return r.recreate(sc.databases)
}

// replaceDatabases replaces databases with their dumps in the directory dir.
func (r *Recovery) replaceDatabases(list []*site.Database, dir string) error {
	if err := r.recreate(list); err != nil {
		return err
	}
	for _, of := range list {
		if dump := dumpIn(dir, of); dump == "" {
			r.Warnf("database %s is unchanged: the snapshot has no dump of it", of.Name)
		} else if err := r.loadDatabase(of, sqldump.Request{Dump: dump, Replace: true}); err != nil {
			return err
		}
	}
	return nil
}

// swapIn replaces the databases and files in a scope with the staged ones. The stage moves into the user's directory
// first, and has the previous files after the exchange.
func (r *Recovery) swapIn(from ownership.Tree, found snapshot.Copy, sc scope) error {
	s, dumps := from.Site, path.Dir(from.Dir)
	for _, of := range sc.databases { // they are not among the previous files
		if dump := dumpIn(from.Dir, of); dump != "" {
			if err := os.Rename(dump, path.Join(dumps, path.Base(dump))); err != nil {
				return err
			}
		}
	}
	w := swap{sc, from, ownership.Live(r.Root, s), map[string]os.FileMode{}}
	names, err := w.prepare(".", true)
	if err == nil {
		err = r.replaceDatabases(sc.databases, dumps)
	}
	if err != nil {
		return err
	}
	aside := r.freeName(s, replacedPrefix, r.Now())
	if err = r.putBack(from.Dir, s, aside); err == nil {
		r.exchanged[s.UID] = true
		err = cmp.Or(r.exchange(s, aside, names), w.restoreModes())
	}
	if err != nil {
		return fault.Hint(err, "no files were lost; run the command again to complete the rollback")
	}
	replaced := lists.Map(sc.paths, func(name string) string { return r.onDisk(s.Dir, name) })
	r.Notef("replaced %s: %s; the previous files are in %s", human.JoinAtMost(replaced, 10), describe(found), r.onDisk(s.Dir, aside))
	r.keepExcluded(s, aside, found.Snapshot)
	r.afterSwap(s, aside, names)
	if root, _ := w.live.Resolve(s.RelativeRoot()); root == "" && !isFollowed(r.Server, realPath(r.Server, s.DocumentRoot())) {
		r.Warnf("the document root leads outside %s; the files there are unchanged", s.Dir)
	}
	if space, err := r.homes.Space(s); err == nil && s.Quota > 0 && space.Used > s.Quota {
		r.Warnf("these files put the site over its quota of %s, so it cannot write anything; move or delete them", human.Size(s.Quota))
	}
	list, err := r.sitesOfUser(s)
	for _, of := range site.AllDatabases(list) {
		if slices.ContainsFunc(database.LoginFiles(of), sc.covers) {
			err = errors.Join(err, r.refreshLogin(of))
		}
	}
	return err
}
