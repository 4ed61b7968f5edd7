package backup

import (
	"errors"
	"path/filepath"
	"slices"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// This file restores the databases that belong to no site; see unmanaged.go.

// Unmanaged restores a database that iwx did not create as request says, from the newest snapshot that has its tables
// unless request.Dump names a file.
func (r *Recovery) Unmanaged(name string, request sqldump.Request) error {
	owned, err := readManaged(r.ctx, r.Server)
	if err != nil {
		return err
	}
	if of := owned.databases[name]; of != nil {
		return fault.Hint(fault.New(fault.Usage, "database %s belongs to site %s", name, of.Site.Domain), "iwx-backup restore %s", database.Selector(of))
	}
	if database.IsSystem(name) {
		return fault.New(fault.Usage, "database %s belongs to MariaDB itself, and is in no snapshot", name)
	}
	if request.Dump == "" {
		return r.unmanagedFromSnapshot(name, request, nil)
	}
	if request.Dump, err = filepath.Abs(request.Dump); err != nil {
		return err
	}
	if err := onlyRoot(filepath.Dir(request.Dump)); err != nil {
		return fault.Hint(err, "copy the dump to /root first")
	}
	if err := sqldump.CheckUnmanagedDump(name, request.Dump); err != nil {
		return err
	}
	here, _ := localDatabases(r.ctx, r.Server) // It only names the databases to which foreign keys may lead.
	return r.loadUnmanaged(snapshot.Database{Name: name}, here, request, nil)
}

// UnmanagedDumps returns the dumps of an unmanaged database, the newest first, and the repository's location.
func (r *Recovery) UnmanagedDumps(name string) (copies []snapshot.Copy, location string, err error) {
	if err := r.connect(); err != nil {
		return nil, "", err
	}
	defer r.AnnounceIfSlow("search the snapshots for database " + name)()
	copies, err = r.repository.Copies(r.ctx, []string{snapshot.DumpOf(name)}, r.snapshots...)
	return copies, r.repository.Location, err
}

// unmanagedFromSnapshot restores an unmanaged database from the newest snapshot that has its dump. Accounts that reach it
// only through privileges on all databases are mostly administrators, so they return only with the
// group of all lost databases.
func (r *Recovery) unmanagedFromSnapshot(name string, request sqldump.Request, group *sqldump.Group) error {
	if err := r.open(); err != nil {
		return err
	}
	dump := snapshot.DumpOf(name)
	found, all, err := r.newestDump(name)
	if err == nil && group == nil && !all.Find(name).HasTables {
		found, all, err = r.lastWithTables(name, found, all)
	}
	if err != nil {
		return err
	}
	d := all.Find(name)
	d.Name = name
	d.Grantees = slices.DeleteFunc(d.Grantees, func(g database.Grantee) bool { return g.Global && group == nil })
	if grants := database.Public(all.Accounts.Public).GrantsOn(name); grants != nil {
		d.Grantees = append(d.Grantees, database.Public(grants))
	}
	owned, err := readManaged(r.ctx, r.Server)
	if err != nil {
		return err
	}
	var unsafe []string // A pattern can match the database of a customer too.
	d.Grantees, unsafe = withoutGrantsOn(d.Grantees, owned.changedHands(all.Accounts))
	if group == nil {
		for _, grant := range unsafe {
			r.warnOfNewOwner(grant)
		}
	}
	work := r.onDisk(snapshot.Work)
	if err := atomicfile.MkdirAll(work, 0o700); err != nil {
		return err
	}
	return r.restore(work, func(stage staged) error {
		request.Dump = stage.path(dump)
		return r.loadUnmanaged(d, all, request, group)
	}, found)
}

// newestDump returns the newest dump of an unmanaged database, and the databases in that snapshot.
func (r *Recovery) newestDump(name string) (found snapshot.Copy, all snapshot.Databases, err error) {
	dump := snapshot.DumpOf(name)
	copies, err := r.repository.Newest(r.ctx, []string{dump}, r.snapshots, func(snapshot.Copy) bool { return true })
	if err != nil {
		return found, all, err
	}
	found, exists := copies[dump]
	if !exists {
		return found, all, fault.Hint(r.notFound("database "+name), "see what the snapshots leave out: iwx-backup list\n"+
			"for the database of a site, name the site too: iwx-backup restore DOMAIN %s", sqldump.UnmanagedSelector(name))
	}
	all, err = r.repository.Databases(r.ctx, found.Snapshot)
	return found, all, err
}

// lastWithTables is newestDump for a database that may have lost its tables, since its newest dump has none. It returns
// that one and its databases only if no snapshot has tables.
func (r *Recovery) lastWithTables(name string, empty snapshot.Copy, newest snapshot.Databases) (snapshot.Copy, snapshot.Databases, error) {
	copies, err := r.repository.Copies(r.ctx, []string{empty.Path}, r.snapshots...)
	if err != nil {
		return empty, newest, err
	}
	isEmpty := map[int64]bool{empty.Size: true} // by the size of a dump, so that an unchanged one is looked up once
	for _, found := range copies {
		if isEmpty[found.Size] {
			continue
		}
		all, err := r.repository.Databases(r.ctx, found.Snapshot)
		if err != nil {
			return empty, newest, err
		}
		if all.Find(name).HasTables {
			r.Notef("database %s last had tables in the snapshot from %s", name, timeText(found.Time))
			return found, all, nil
		}
		isEmpty[found.Size] = true
	}
	r.Warnf("database %s had no tables in the snapshot from %s", name, timeText(empty.Time))
	return empty, newest, nil
}

// loadUnmanaged restores an unmanaged database from request.Dump, and reports the result. all has it and the others.
// group may be nil.
func (r *Recovery) loadUnmanaged(d snapshot.Database, all snapshot.Databases, request sqldump.Request, group *sqldump.Group) error {
	target := sqldump.Unmanaged{Name: d.Name, Comment: d.Comment, Grantees: d.Grantees, KeepIn: r.onDisk(snapshot.Work), Group: group}
	for _, other := range all.List {
		if other.Name != d.Name {
			target.Siblings = append(target.Siblings, other.Name)
		}
	}
	server := database.AtSocket(r.Server)
	server.Locks = r.Run
	request.Now = r.Now()
	restore, err := sqldump.PlanUnmanaged(r.ctx, server, target, request)
	if err != nil {
		return err
	}
	defer restore.Close()
	if err := r.runRestore(restore); err != nil || r.DryRun {
		return err
	}
	if restore.Created != nil {
		r.Notef("restored its accounts: %s", human.JoinAtMost(restore.Created, 20))
	}
	if restore.Target != d.Name {
		r.Hint("this is a copy; to replace the live data instead, add --replace")
	}
	return nil
}

// restoreLostUnmanaged restores the unmanaged databases and accounts that the last snapshot up to r.At knows, and the
// server lacks. It returns their number, including those that fail.
func (r *Recovery) restoreLostUnmanaged() (int, error) {
	known, err := r.knownDatabases()
	if err != nil || len(known.List) == 0 && known.Accounts.IsEmpty() {
		return 0, err
	}
	server := database.AtSocket(r.Server)
	content, err := server.Read(r.ctx)
	if errors.Is(err, database.ErrAbsent) && len(known.List) == 0 {
		r.Warnf("the database accounts in the snapshot were not restored: %s", fault.Message(err))
		return 0, nil
	}
	if err != nil {
		return 0, fault.Errorf("cannot restore the databases that iwx did not create: %w", err)
	}
	owned, err := readManaged(r.ctx, r.Server)
	if err != nil {
		return 0, err
	}
	var failed fault.List
	lost, laterGrants, err := r.restoreLostAccounts(known.Accounts, server, content, owned)
	failed.Add(err)
	var group sqldump.Group
	for _, d := range known.List {
		if !isMissing(d, content) || !owned.isUnmanaged(d.Name) || isExcluded(r.Server, d.Name) || r.ctx.Err() != nil {
			continue
		}
		lost++
		err := r.unmanagedFromSnapshot(d.Name, sqldump.Request{}, &group)
		failed.Add(fault.Wrap(err, "database %s", d.Name))
	}
	if r.DryRun || r.ctx.Err() != nil {
		failed.Add(r.ctx.Err())
		return lost, failed.Join()
	}
	warnings, err := group.Finish(r.ctx)
	r.WarnAll(warnings)
	failed.Add(err)
	warnings, err = server.RunGrants(r.ctx, laterGrants)
	r.WarnAll(warnings)
	failed.Add(err)
	if lost > 0 || len(r.replaced) > 0 {
		failed.Add(r.reportMissingGrants(known.Accounts, server, owned))
	}
	return lost, failed.Join()
}

// knownDatabases returns the unmanaged databases of the last snapshot up to r.At.
func (r *Recovery) knownDatabases() (snapshot.Databases, error) {
	if r.Config.Backup.Repository == "" {
		return snapshot.Databases{}, nil
	}
	if here, isCurrent := localDatabases(r.ctx, r.Server); isCurrent && r.At.IsZero() {
		return here, nil
	}
	last, err := r.Store.LastSnapshot(r.ctx, r.Config.Backup.Repository)
	if err != nil {
		return snapshot.Databases{}, err
	}
	err = r.open()
	if err != nil && last.At.IsZero() { // The repository may not have been created yet.
		return snapshot.Databases{}, nil
	}
	if err != nil {
		return snapshot.Databases{}, err
	}
	return r.repository.Databases(r.ctx, r.snapshots[0])
}
