package backup

import (
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/ops/migrate"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// This file restores a site from a snapshot in which it belonged to another account. It extracts that account's
// directory, and turns it into what a snapshot of the site's present account would have: only the site's share is left,
// with the present paths, database names and passwords.

// readHistory sets r.history, once.
func (r *Recovery) readHistory() (err error) {
	if r.history == nil {
		r.history, err = r.Store.SiteHistory(r.ctx)
	}
	return err
}

// FormerUsers returns the accounts that a site was split off, the latest first.
func (r *Recovery) FormerUsers(s *site.Site) ([]string, error) {
	if err := r.readHistory(); err != nil {
		return nil, err
	}
	return lists.Map(r.history.tenures(identityOf(s)), func(t tenure) string { return t.user }), nil
}

// formerOwner returns the tenure to restore a site from, or nil if the whole directory in the snapshots is the site's
// account's, or was named with --user.
func (r *Recovery) formerOwner(s *site.Site) (*tenure, error) {
	if r.User == s.User {
		return nil, nil
	}
	if err := r.readHistory(); err != nil {
		return nil, err
	}
	own, err := r.originOf(s)
	if err != nil {
		return nil, err
	}
	if err := r.open(); err != nil {
		return nil, err
	}
	former := chooseTenure(r.history.tenures(identityOf(s)), own, r.User, r.snapshots)
	if former != nil || r.User == "" {
		return former, nil
	}
	return r.namesake(s, own)
}

// namesake returns the tenure of a site with the domain of s that was one of several in the account named by --user. Such
// a site was handed over without a split. It returns nil if there is none.
func (r *Recovery) namesake(s *site.Site, named origin) (*tenure, error) {
	copies, err := r.repository.Newest(r.ctx, []string{named.dir}, r.snapshots, named.has)
	if err != nil || len(copies) == 0 {
		return nil, err
	}
	from := copies[named.dir].Snapshot
	then, _, err := r.accountIn(from, r.User)
	if err != nil || then == nil || len(then.Sites) == 1 || then.Site(s.Domain) == nil {
		return nil, err
	}
	created := then.Site(s.Domain).Created
	named.since, named.until = created, from.Time.Add(1)
	return &tenure{identity: identity{r.User, created.UnixNano()}, origin: named}, nil
}

// A crossing is one restore from a former account.
type crossing struct {
	*Recovery
	site   *site.Site // as it is now
	tenure *tenure
	what   string           // the path or the dump that was asked for, relative to the user's directory
	found  snapshot.Copy    // the former account's directory
	former *archive.Account // its description

	// prepare sets these.
	staged     ownership.Tree
	scope      scope
	relocation *migrate.Relocation
}

// cross finds the snapshot for a restore from a former account.
func (r *Recovery) cross(s *site.Site, t *tenure, what string) (*crossing, error) {
	wanted, in := t.dir, t.origin
	if ownership.IsContent(what) {
		wanted = path.Join(t.dir, what)
		if r.User != "" { // A path that was named need not be from the site's time.
			in = origin{}
		}
	}
	defer r.AnnounceIfSlow("search the snapshots for " + wanted)()
	copies, err := r.repository.Newest(r.ctx, []string{wanted}, in.own(r.snapshots), in.has)
	if err != nil {
		return nil, err
	}
	if len(copies) == 0 {
		return nil, fault.Hint(r.notFound(wanted+" with site "+s.Domain), "list the snapshots: iwx-backup list %s --user %s", s.Domain, t.user)
	}
	from := copies[wanted].Snapshot
	if lacks := from.Lacks().Of(s.Domain); lacks != "" {
		r.Warnf("the snapshot from %s lacks %s", timeText(from.Time), lacks)
	}
	c := &crossing{Recovery: r, site: s, tenure: t, what: what}
	c.former, _, err = r.accountIn(from, t.user)
	if err != nil {
		return nil, err
	}
	if c.former == nil {
		return nil, c.withCopyHint(fault.New(fault.Failed, "the snapshot from %s does not say what belonged to %s in account %s", timeText(from.Time), s.Domain, t.user))
	}
	c.found, err = r.repository.CopyExcept(r.ctx, from, t.dir, nil)
	return c, err
}

// withCopyHint says how to get at the files that do not cross.
func (c *crossing) withCopyHint(err error) error {
	flags := ""
	if c.User == "" { // Otherwise the tool repeats it.
		flags = " --user " + c.tenure.user
	}
	if ownership.IsContent(c.what) {
		flags += " --path " + queue.Quote(c.what)
	}
	return fault.Hint(err, "to look at that account's files: iwx-backup restore %s%s --to /root/%s", c.site.Domain, flags, c.tenure.user)
}

// prepare reduces the staged directory of the former account to the site's share, and adapts that.
func (c *crossing) prepare(stage staged) error {
	c.staged = ownership.Tree{Site: c.site, Root: c.Root, Dir: stage.path(c.tenure.dir)}
	list := describedSites(c.former, c.tenure.dir, c.staged.Has)
	then := &site.Site{Account: list[0].Account} // If the site was not there at the time, it owns nothing.
	if i := slices.IndexFunc(list, func(s *site.Site) bool { return identityOf(s) == c.tenure.identity }); i >= 0 {
		then = list[i]
	}
	earlier, err := c.Store.SitesLost(c.ctx, c.tenure.user, list, c.found.Time)
	if err != nil {
		return err
	}
	owners, err := ownership.FindRecorded(c.ctx, c.Root, list, c.staged.Dir, then, earlier...)
	if err != nil {
		return err
	}
	present, err := c.sitesOfUser(c.site)
	if err != nil {
		return err
	}
	copies := counterparts(c.former, then, c.site, site.AllDatabases(present))

	selection := owners.Select(then, choiceOf(c.what, c.User != "", owners.Of(then, c.what)))
	c.scope = scopeOf(selection, c.what, site.AllDatabases(list))
	c.scope.paths = lists.Filter(c.scope.paths, c.staged.Has)
	candidates := owners.Databases(then, ownership.Own, ownership.Shared, ownership.Unassigned, ownership.Former)
	dumps, err := c.chooseDumps(candidates, selection, copies)
	if err != nil {
		return err
	}
	if len(c.scope.paths)+len(dumps) == 0 {
		return c.withCopyHint(c.notFound(path.Join(c.site.Dir, c.what) + " as a part of site " + c.site.Domain + ", which belonged to account " + c.tenure.user + " then"))
	}
	if err := c.reduce(dumps); err != nil {
		return err
	}
	c.Notef("%s belonged to account %s in the snapshot from %s, so only these are taken from it: %s", c.site.Domain, c.tenure.user, timeText(c.found.Time),
		human.JoinAtMost(slices.Concat(c.scope.paths, lists.Map(c.scope.databases, func(of *site.Database) string { return "database " + of.Name })), 10))
	if c.what == "." {
		c.warnOfShared(selection)
	}
	if err := c.adapt(then, copies); err != nil {
		return err
	}
	return c.linkLogins(list, copies)
}

// warnOfShared names what the site has used but does not get.
func (c *crossing) warnOfShared(selection *ownership.Selection) {
	var left []string
	for _, part := range selection.Databases {
		if part.Relation == ownership.Shared && !part.Taken {
			left = append(left, "database "+part.Name)
		}
	}
	for _, part := range selection.Paths {
		if part.Relation == ownership.Shared && !part.Taken {
			left = append(left, part.Name)
		}
	}
	if len(left) > 0 {
		c.Warnf("other sites of that account used these too, so they are left out: %s", human.JoinAtMost(left, 10))
	}
	missing := lists.Map(slices.Concat(selection.Broken, selection.Missing), func(l ownership.Link) string { return l.Target })
	if len(missing) > 0 {
		c.Warnf("the site's files refer to these, which are left out: %s", human.JoinAtMost(lists.Unique(missing), 10))
		c.Hint("to restore one, repeat the command with: --user " + c.tenure.user + " --path " + queue.Quote(missing[0]))
	}
}

// chooseDumps sets the databases of the scope, from those that were not another site's. It returns the present names of
// their dumps, by their staged paths.
func (c *crossing) chooseDumps(candidates []*site.Database, selection *ownership.Selection, copies map[string]*site.Database) (map[string]string, error) {
	named := c.User != "" && c.what != "." // The administrator has named both the account and the database.
	dumps := map[string]string{}
	for _, old := range candidates {
		of, dump := copies[old.Name], dumpIn(c.staged.Dir, old)
		switch {
		case !named && !selection.TakesDatabase(old.Name):
		case c.what != "." && (of == nil || !slices.Contains(dumpNames(of), c.what)):
		case of == nil:
			c.Warnf("database %s is left out: account %s has no copy of it", old.Name, c.site.User)
		case dump == "":
			c.Warnf("database %s is unchanged: the snapshot has no dump of it", of.Name)
		default:
			if err := sqldump.CheckDumpOf(old, dump); err != nil {
				return nil, err
			}
			dumps[dump] = dumpNames(of)[slices.Index(dumpNames(old), path.Base(dump))]
			c.scope.databases = append(c.scope.databases, of)
		}
	}
	return dumps, nil
}

// reduce deletes the staged files outside the scope, except for some dumps, which it renames.
func (c *crossing) reduce(dumps map[string]string) error {
	aside, err := os.MkdirTemp(path.Dir(c.staged.Dir), "")
	if err != nil {
		return err
	}
	for dump, name := range dumps {
		if err := os.Rename(dump, path.Join(aside, name)); err != nil {
			return err
		}
	}
	if err := c.scope.prune(c.staged, "."); err != nil {
		return err
	}
	for _, name := range dumps {
		if err := os.Rename(path.Join(aside, name), path.Join(c.staged.Dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// adapt puts the present directory and database logins into the staged files.
func (c *crossing) adapt(then *site.Site, copies map[string]*site.Database) error {
	logins := map[string]site.Database{}
	server, err := database.Offline(c.Server)
	if err != nil {
		return err
	}
	for name, of := range copies {
		logins[name] = site.Database{Name: of.Name, Password: server.Password(of)}
	}
	tree := c.staged
	tree.Site = then
	c.relocation = migrate.NewRelocation(tree, c.former, c.site.Dir, logins)
	moved, err := c.relocation.Files(c.ctx)
	if err != nil {
		return err
	}
	for _, name := range moved.Unmasked { // The snapshot still has them.
		if err := os.Remove(path.Join(c.staged.Dir, name)); err != nil {
			return err
		}
	}
	if len(moved.Unlinked) > 0 {
		c.Warnf("these links led outside account %s, so they are left out: %s", c.tenure.user, human.JoinAtMost(moved.Unlinked, 10))
	}
	unadapted := lists.Unique(slices.Concat(moved.Unadapted, moved.Public))
	if len(unadapted) > 0 {
		c.Warnf("these files could not be adapted to account %s, and get no database password of account %s: %s", c.site.User, c.tenure.user, human.JoinAtMost(unadapted, 10))
		c.Hint("the present logins are in " + c.onDisk(c.site.Home, "database*.php"))
	}
	return nil
}

// linkLogins lets programs find the present login files under their former names, if the stage is going to become the
// site's directory. Otherwise that still has the links of the split.
func (c *crossing) linkLogins(list []*site.Site, copies map[string]*site.Database) error {
	if c.what != "." || c.exists(c.site.Dir) || !c.staged.IsDir(site.HomeName) {
		return nil
	}
	for _, old := range site.AllDatabases(list) {
		of := copies[old.Name]
		if of == nil || old.IsMain() {
			continue
		}
		link := path.Join(c.staged.Dir, database.LoginFiles(old)[0])
		if err := os.Symlink(path.Base(database.LoginFile(of)), link); err != nil {
			return err
		}
	}
	return nil
}

// filesFromFormer is Files for a snapshot of a former account.
func (r *Recovery) filesFromFormer(s *site.Site, t *tenure, what, to string) error {
	c, err := r.cross(s, t, what)
	if err != nil {
		return err
	}
	found := c.found
	if r.DryRun {
		if err := r.restoreFor(s, c.prepare, found); err != nil {
			return err
		}
		found.Path = path.Join(t.dir, what)
	}
	if r.isOutside(s, to) {
		return r.restoreOutside(s, found, path.Join(t.dir, what), r.absolute(s, to), c.prepare)
	}
	return r.restoreCopy(s, found, t.dir, what, to, c.prepare)
}

// databaseFromFormer is Database for a snapshot of a former account.
func (r *Recovery) databaseFromFormer(of *site.Database, t *tenure, request sqldump.Request) error {
	c, err := r.cross(of.Site, t, dumpNames(of)[0])
	if err != nil {
		return err
	}
	return r.restoreFor(of.Site, func(stage staged) error {
		if err := c.prepare(stage); err != nil {
			return err
		}
		request.Dump = dumpIn(c.staged.Dir, of)
		return r.loadDatabase(of, request)
	}, c.found)
}

// replaceFromFormer rolls a site back to a snapshot of a former account. live has the owners of the present files.
func (r *Recovery) replaceFromFormer(s *site.Site, live *ownership.Map, t *tenure, what string) error {
	c, err := r.cross(s, t, what)
	if err != nil {
		return err
	}
	return r.extract(s, c.found, func(stage staged) error {
		if err := c.prepare(stage); err != nil {
			return err
		}
		if what == "." {
			if err := c.recallSite(); err != nil {
				return err
			}
		}
		sc := c.scope.without(func(name string) bool { return live.Of(s, name) == ownership.Foreign }, live.Below("."))
		switch {
		case len(sc.paths) == 0:
			return c.withCopyHint(fault.New(fault.Failed, "nothing was replaced: the snapshot from %s has no files that belong to %s", timeText(c.found.Time), s.Domain))
		case what == "." && c.staged.LacksRoot():
			return r.noRoot(s, c.found.Snapshot)
		case r.DryRun:
			return c.printRollback(sc)
		case r.exists(s.Dir):
			return r.swapIn(c.staged, c.found, sc)
		}
		return r.putBackWhole(c.staged, c.found, sc)
	})
}

// recallSite sets r.then to the present account, with the names, the document root, the crontab and the programs that the
// site had in the snapshot.
func (c *crossing) recallSite() error {
	present, err := c.sitesOfUser(c.site)
	if err != nil {
		return err
	}
	c.then, c.partial = archive.Describe(c.site.User, present).Copy(), true
	then := c.tenure.in(c.former)
	if then == nil {
		return nil
	}
	s := c.then.Site(c.site.Domain)
	s.Domain, s.Aliases, s.Docroot = then.Domain, then.Aliases, then.Docroot
	s.OwnCrontab = c.relocation.Command(then.OwnCrontab)
	s.Programs = lists.Map(then.Programs, func(p site.Program) site.Program {
		p.Command = strings.Split(c.relocation.Command(strings.Join(p.Command, "\x00")), "\x00")
		return p
	})
	return nil
}

// printRollback prints what the rollback would do.
func (c *crossing) printRollback(sc scope) error {
	files := sc
	files.databases = nil // The snapshot has their dumps under other names.
	if err := c.Recovery.printRollback(c.site, c.found, c.tenure.dir, files); err != nil {
		return err
	}
	for _, of := range sc.databases {
		if err := c.Printf("would replace database %s with its dump from that snapshot, and keep the current data\n", of.Name); err != nil {
			return err
		}
	}
	return c.printForecasts(c.beginForecasts([]*site.Site{c.site}, sc), c.staged, sc)
}
