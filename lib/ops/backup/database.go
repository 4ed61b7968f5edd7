package backup

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"iwx/lib/database"
	"iwx/lib/database/recovery"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/systemd"
)

// dumpDatabases dumps the databases of all sites. It continues after the error of one site, and returns the
// errors joined, each with the name of its site. It adds what it could not dump to lacks.
func dumpDatabases(ctx context.Context, here *local.Server, lacks snapshot.Lacks) (err error) {
	if err := sites.PauseAllDatabases(ctx, here); err != nil {
		here.Warnf("the databases of suspended sites were not fully suspended or resumed: %s", fault.Message(err))
	}
	list, err := database.Sites(ctx, here.Store)
	if err != nil || len(list) == 0 {
		return err
	}
	server, err := database.Open(ctx, here)
	if err != nil {
		lacks.Add(snapshot.Everybody, "fresh dumps")
		return err
	}
	defer here.AnnounceIfSlow("dump " + human.Count(len(list), "database", "databases"))()
	outcomes, err := sqldump.DumpAll(ctx, server, list)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	var failed fault.List
	if failed.Add(err); err != nil {
		lacks.Add(snapshot.Everybody, "fresh dumps")
	}
	for _, o := range outcomes {
		sites.WarnBroken(here.Warnf, o.Database.Name, o.BrokenViews)
		if o.Err != nil {
			failed.Add(fault.Errorf("site %s: %w", o.Database.Site.Domain, o.Err))
			lacks.Add(o.Database.Site.Domain, "a complete dump of database "+o.Database.Name)
		}
	}
	return failed.Join()
}

// Database restores the database of a site as request says. request.Dump names a file, absolute or in the site's
// directory. If it is "", the dump is the last one, or with r.At or r.User the newest in the snapshots.
func (r *Recovery) Database(of *site.Database, request sqldump.Request) error {
	defer r.renewCaches()
	switch {
	case request.Dump != "":
		request.Dump = r.absolute(of.Site, request.Dump)
		// Root must not read through a customer's link.
		if dir := filepath.Dir(request.Dump); dir != r.onDisk(of.Site.Dir) {
			if err := onlyRoot(dir); err != nil {
				return fault.Hint(err, "copy the dump to /root first")
			}
			request.Outside = true
		}
		if err := sqldump.CheckDumpOf(of, request.Dump); err != nil {
			return err
		}
		return r.loadDatabase(of, request)
	case r.At.IsZero() && r.User == "" && r.exists(sqldump.DumpOf(of)):
		request.Dump = r.onDisk(sqldump.DumpOf(of))
		return r.loadDatabase(of, request)
	}
	former, err := r.formerOwner(of.Site)
	if err != nil {
		return err
	}
	if former != nil {
		return r.databaseFromFormer(of, former, request)
	}
	found, _, err := r.newest(of.Site, dumpNames(of)[0])
	if errors.Is(err, errNotFound) {
		if empty, _, missing := r.newest(of.Site, dumpNames(of)[1]); missing == nil {
			r.Warnf("database %s had no tables in the snapshot from %s", of.Name, timeText(empty.Time))
			found, err = empty, nil
		}
	}
	if err != nil {
		return err
	}
	return r.restoreFor(of.Site, func(stage staged) error {
		request.Dump = stage.path(found.Path)
		return r.loadDatabase(of, request)
	}, found)
}

// FindDatabase returns the named database of a site's account, or with "" the site's own, or else the one that it uses.
// It re-creates one that has been deleted.
func (r *Recovery) FindDatabase(s *site.Site, name string) (*site.Database, error) {
	of, missing := r.presentDatabase(s, name)
	if missing != nil {
		if of, err := r.deletedDatabase(s, name); of != nil {
			return of, err
		}
	}
	if missing != nil && name == "" && s.Databases != nil {
		return r.applicationDatabase(s)
	}
	return of, missing
}

// applicationDatabase returns the database of the account that a site without one of its own uses, as imported sites
// do. It never chooses one that another site uses too.
func (r *Recovery) applicationDatabase(s *site.Site) (*site.Database, error) {
	owners, err := sites.Owners(r.ctx, r.Server, s)
	if err != nil {
		return nil, err
	}
	own := owners.Databases(s, ownership.Own)
	if len(own) == 1 {
		return r.presentDatabase(s, own[0].Name)
	}
	used := database.Names(owners.Databases(s, ownership.Own, ownership.Shared))
	if len(used) == 0 {
		return nil, fault.Hint(fault.New(fault.Usage, "site %s has no database of its own, and is not known to use one of its user's", s.Domain),
			"choose one with --database-name; to list them: iwx-database list %s", s.Domain)
	}
	return nil, fault.Hint(fault.New(fault.Usage, "site %s uses several databases, or shares one with another site: %s", s.Domain, human.JoinAtMost(used, 10)),
		"choose one: iwx-backup restore %s --database-name %s", s.Domain, used[0])
}

func (r *Recovery) presentDatabase(s *site.Site, name string) (*site.Database, error) {
	switch {
	case name != "":
		of, err := sites.FindDatabase(r.ctx, r.Server, s, name)
		if err == nil {
			of.Site = r.Resolved(of.Site)
		}
		return of, err
	case s.Database == "":
		return nil, fault.Hint(fault.New(fault.Failed, "site %s has no database", s.Domain),
			"create one: iwx-site edit %s --database\nfor one that iwx did not create, name no site: iwx-backup restore --database-name NAME", s.Domain)
	}
	return r.Resolved(s).OwnDatabase(), nil
}

// dumpNames returns the names that a database's dump can have in the directory of its site: with tables, and without.
func dumpNames(of *site.Database) []string {
	return []string{filepath.Base(sqldump.DumpOf(of)), filepath.Base(sqldump.EmptyDumpOf(of))}
}

// dumpIn returns the path of a database's dump in a directory, or "" if there is none.
func dumpIn(dir string, of *site.Database) string {
	for _, name := range dumpNames(of) {
		if !atomicfile.IsMissing(filepath.Join(dir, name)) {
			return filepath.Join(dir, name)
		}
	}
	return ""
}

// loadDatabase restores a site's database as request says, and reports the result; a dry run only describes it.
func (r *Recovery) loadDatabase(of *site.Database, request sqldump.Request) error {
	server, err := database.Open(r.ctx, r.Server)
	if err != nil {
		return err
	}
	request.Now, request.Group = r.Now(), &r.waiting
	request.Outside = request.Outside || r.User != "" && r.User != of.Site.User
	if request.Owners, err = r.accountOwners(); err != nil {
		return err
	}
	restore, err := sqldump.PlanRestore(r.ctx, server, of, request)
	if err != nil {
		return err
	}
	defer restore.Close()
	if err := r.runRestore(restore); err != nil || r.DryRun {
		return err
	}
	if restore.Target != of.Name {
		r.Hint("this is a copy, which the site's user can read; to replace the live data instead, add --replace")
		return nil
	}
	r.replaced = append(r.replaced, of)
	r.cached = append(r.cached, of)
	if restore.KeptDump != "" {
		r.rememberDump(of, restore.KeptDump, request.Tables)
	}
	return r.refreshLogin(of)
}

// accountOwners returns the UID of the customer who has each database account, by user name.
func (r *Recovery) accountOwners() (map[string]uint32, error) {
	if r.owners != nil {
		return r.owners, nil
	}
	rows, err := r.Store.Sites(r.ctx)
	if err != nil {
		return nil, err
	}
	r.owners = map[string]uint32{}
	for _, row := range rows {
		for _, name := range row.DatabaseNames() {
			r.owners[name] = row.UID
		}
		for _, u := range row.DatabaseUsers {
			r.owners[u.Name] = row.UID
		}
	}
	return r.owners, nil
}

// runRestore runs the restore of a database, and reports the result; a dry run only describes it.
func (r *Recovery) runRestore(restore *sqldump.Restore) error {
	switch {
	case r.DryRun && restore.Replaces:
		return r.Printf("would replace %s, and keep a copy of the current data\n", restore)
	case r.DryRun:
		return r.Printf("would restore %s\n", restore)
	}
	ended := r.AnnounceIfSlow("restore " + restore.String())
	err := restore.Run(r.ctx)
	ended()
	if err != nil {
		return err
	}
	r.Notef("restored %s", restore)
	r.WarnAll(restore.Warnings)
	switch {
	case restore.KeptIn != "":
		r.Notef("the previous state is in %s, and the replaced tables are in database %s", restore.KeptDump, restore.KeptIn)
	case restore.KeptDump != "":
		r.Notef("the previous state is in %s", restore.KeptDump)
	}
	return nil
}

// Finish completes the restores. It creates the views that had to wait for other databases, pauses the restored databases
// of suspended sites again, and has them dumped: the binary logs cannot be replayed across a restore.
func (r *Recovery) Finish() {
	if len(r.replaced) == 0 || r.ctx.Err() != nil {
		return
	}
	r.renewCaches()
	warnings, err := r.waiting.Finish(r.ctx)
	r.WarnAll(warnings)
	if err != nil {
		r.Warnf("%s", fault.Message(err))
		r.Hint(fault.HintOf(err))
	}
	if err := sites.PauseAllDatabases(r.ctx, r.Server); err != nil {
		r.Warnf("the databases of suspended sites were not locked: %s", fault.Message(err))
	}
	server, err := database.Open(r.ctx, r.Server)
	if err != nil {
		return
	}
	if err := recovery.CheckReplayable(r.ctx, server); err == nil && r.Config.Backup.Repository != "" { // Otherwise the last dump is the only one.
		defer r.AnnounceIfSlow("dump the restored databases")()
		_, _ = sqldump.DumpAll(r.ctx, server, r.replaced) // The next hourly dump reports an error.
		r.keepBases(server)
		if !r.Sandboxed() {
			_ = systemd.Do(r.ctx, "start --no-block", "iwx-snapshot.service") // Otherwise its timer does that.
		}
	}
}

// keepBases lets --until reach the time right after the restores. After the loss of a server, a second dump of every
// database would take too much room.
func (r *Recovery) keepBases(server *database.Server) {
	if r.afterLoss {
		return
	}
	if err := sqldump.KeepBases(server, r.replaced); err != nil {
		r.Warnf("--until may not reach the time right after this restore: %s", fault.Message(err))
	}
}

// refreshLogin rewrites the files with a site's database login, which may name another server or an earlier
// password after a restore. It leaves them alone if the customer has changed the password.
func (r *Recovery) refreshLogin(of *site.Database) error {
	if r.DryRun {
		return nil
	}
	server, err := database.Open(r.ctx, r.Server)
	if err != nil {
		return err
	}
	userFiles, err := server.RefreshLogin(r.ctx, of)
	r.WarnAll(sites.LoginWarnings(userFiles))
	return err
}

// restoreLostDatabases loads the last dump of each database that the database server has lost. It returns the
// number of these databases, including those that fail.
func (r *Recovery) restoreLostDatabases() (int, error) {
	list, err := database.Sites(r.ctx, r.Store)
	if err != nil || len(list) == 0 {
		return 0, err
	}
	server, content, err := database.Inspect(r.ctx, r.Server)
	if err != nil {
		return 0, err
	}
	defer r.renewCaches()
	r.afterLoss = true
	var failed fault.List
	lost := sqldump.Lost(r.Root, list, content)
	for _, of := range list {
		if !content.Exists(of.Name) && !slices.Contains(lost, of) && r.exists(of.Site.Dir) { // a missing home may have its dump
			lost = append(lost, of)
		}
		if !r.DryRun {
			failed.Add(sqldump.RecreateIdleUsers(r.ctx, server, of, content))
		}
	}
	for _, of := range lost {
		if dump := dumpIn(r.onDisk(of.Site.Dir), of); dump != "" && !r.At.IsZero() {
			if err = r.Database(of, sqldump.Request{}); errors.Is(err, errNotFound) {
				r.Warnf("database %s has no dump from that time, so it gets its last one", of.Name)
				err = r.loadDatabase(of, sqldump.Request{Dump: dump})
			}
		} else if dump != "" {
			err = r.loadDatabase(of, sqldump.Request{Dump: dump})
		} else if r.DryRun {
			err = r.Printf("would re-create database %s without tables: it has no dump\n", of.Name)
		} else if err = sqldump.Recreate(r.ctx, server, of, content); err == nil {
			r.Notef("re-created database %s without tables: it has no dump", of.Name)
			err = r.refreshLogin(of)
		}
		failed.Add(fault.Wrap(err, "site %s", of.Site.Domain))
		if r.ctx.Err() != nil {
			break
		}
	}
	return len(lost), failed.Join()
}
