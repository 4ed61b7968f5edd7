package backup

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/reserve"
	"iwx/lib/sys/wait"
)

// This file puts the unmanaged databases into a snapshot: all those on the manager's MariaDB that belong to no site.

// unmanagedKey stands for those databases in snapshot.Lacks.
const unmanagedKey = "databases"

// managed has the names that belong to sites, including those that are being deleted.
type managed struct {
	databases map[string]*site.Database
	stems     map[string]bool // of the databases
	users     map[string]bool
}

func readManaged(ctx context.Context, server *local.Server) (managed, error) {
	m := managed{databases: map[string]*site.Database{}, stems: map[string]bool{}, users: map[string]bool{}}
	rows, err := server.Store.Sites(ctx)
	var list []*site.Site
	for i := range rows {
		list = append(list, &rows[i].Site)
		for _, u := range rows[i].DatabaseUsers {
			m.users[u.Name] = true
		}
	}
	for _, of := range site.AllDatabases(list) {
		m.databases[of.Name] = of
		m.stems[database.Stem(of.Name)] = true
		m.users[of.Name] = true
	}
	return m, err
}

// isUnmanaged reports whether a database is neither the server's, nor iwx's, nor a site's.
func (m managed) isUnmanaged(name string) bool {
	if database.IsSystem(name) || strings.HasPrefix(name, database.OwnPrefix) {
		return false
	}
	return m.databases[name] == nil
}

// isExcluded reports whether the settings keep an unmanaged database out of the snapshots.
func isExcluded(server *local.Server, name string) bool {
	excluded := server.Config.Backup.ExcludeDatabases
	return slices.Contains(excluded, name) || slices.Contains(excluded, "*")
}

// localDatabases returns this server's list of unmanaged databases, and whether that is as new as the last snapshot. It
// is not after a takeover.
func localDatabases(ctx context.Context, server *local.Server) (d snapshot.Databases, isCurrent bool) {
	if atomicfile.ReadJSON(filepath.Join("/", server.Root, snapshot.DatabasesFile), &d) != nil {
		return d, false
	}
	last, err := server.Store.LastSnapshot(ctx, server.Config.Backup.Repository)
	return d, err == nil && !d.At.Before(last.At)
}

// previousDatabases returns the unmanaged databases of the last snapshot.
func (r *snapshotRun) previousDatabases() (snapshot.Databases, error) {
	here, isCurrent := localDatabases(r.ctx, r.Server)
	if isCurrent || r.repository.IsNew {
		return here, nil
	}
	list, err := r.repository.Snapshots(r.ctx, r.Now())
	if err != nil || len(list) == 0 {
		return here, err
	}
	return r.repository.Databases(r.ctx, list[0])
}

// dumpUnmanaged brings snapshot.DatabaseDumps and snapshot.DatabasesFile up to date. A problem with MariaDB or with
// one database is not an error: the snapshot lacks that part.
func (r *snapshotRun) dumpUnmanaged() error {
	previous, err := r.previousDatabases()
	if err != nil && !snapshot.IsDamage(err) {
		return err
	}
	previous.List = slices.DeleteFunc(previous.List, func(d snapshot.Database) bool { return isExcluded(r.Server, d.Name) })
	dir := filepath.Join("/", r.Root, snapshot.DatabaseDumps)
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	current, err := r.dumpListed(dir, previous)
	if r.ctx.Err() != nil {
		return r.ctx.Err()
	}
	if err != nil {
		current = previous
		isUnused := errors.Is(err, database.ErrAbsent) && len(current.List) == 0
		if !isUnused && !isExcluded(r.Server, "*") {
			r.warn("the databases that iwx did not create were not dumped: " + fault.Message(err))
			r.Hint(fault.HintOf(err))
			r.lacks.Add(unmanagedKey, "fresh dumps")
		}
	}
	if err := removeOtherDumps(dir, current.List); err != nil {
		return err
	}
	current.At = r.began
	return atomicfile.WriteJSON(filepath.Join("/", r.Root, snapshot.DatabasesFile), current)
}

// dumpListed dumps each unmanaged database that the server lists. It returns them, those that have been lost, and the
// accounts.
func (r *snapshotRun) dumpListed(dir string, previous snapshot.Databases) (current snapshot.Databases, err error) {
	server := database.AtSocket(r.Server)
	content, err := server.Read(r.ctx)
	if err != nil {
		return current, err
	}
	owned, err := readManaged(r.ctx, r.Server)
	if err != nil {
		return current, err
	}
	current.List, err = r.dumpEach(dir, server, content, owned, previous)
	if err != nil || server.Mysql || isExcluded(r.Server, "*") {
		return current, err
	}
	accounts, err := readAccounts(r.ctx, server, content, owned)
	if err != nil {
		return current, err
	}
	current.Accounts = accounts
	if awaitsRestore(current, previous.Accounts, content, owned) {
		current.Accounts = withLostAccounts(accounts, previous.Accounts, content)
	}
	return current, nil
}

// chooseUnmanaged returns the databases to dump, and records those that it leaves out on purpose.
func (r *snapshotRun) chooseUnmanaged(server *database.Server, content *database.Content, owned managed) ([]string, error) {
	granted, err := sqldump.GrantedCopies(r.ctx, server)
	if err != nil {
		return nil, err
	}
	var names []string
	r.excluded = nil
	for _, name := range slices.Sorted(maps.Keys(content.Collations)) {
		isCopy := owned.stems[content.OriginalOf(name)] && (granted[name] || content.Incomplete(name))
		switch {
		case !owned.isUnmanaged(name):
		case isCopy || isExcluded(r.Server, name):
			r.excluded = append(r.excluded, name)
		default:
			names = append(names, name)
		}
	}
	return names, nil
}

// dumpEach dumps the unmanaged databases in content. It returns them, and those that have been lost.
func (r *snapshotRun) dumpEach(dir string, server *database.Server, content *database.Content, owned managed,
	previous snapshot.Databases) ([]snapshot.Database, error) {
	names, err := r.chooseUnmanaged(server, content, owned)
	if err != nil {
		return nil, err
	}
	if len(names)+len(previous.List) == 0 {
		return nil, nil
	}
	instance, err := server.Instance(r.ctx)
	if err != nil {
		return nil, err
	}
	comments, err := server.Comments(r.ctx)
	if err != nil {
		return nil, err
	}
	grantees, err := server.Grantees(r.ctx, content)
	if err != nil {
		return nil, err
	}
	for i, g := range grantees {
		grantees[i].OfSite = owned.users[g.User]
	}

	// A database that has gone from the same server was dropped. One that another server lacks was lost with the first.
	var list []snapshot.Database
	for _, d := range previous.List {
		if d.Instance != instance && isMissing(d, content) && owned.isUnmanaged(d.Name) {
			r.reportLost(d.Name)
			list = append(list, d)
			names = slices.DeleteFunc(names, func(name string) bool { return name == d.Name })
		}
	}
	for _, name := range names {
		definers, err := definersIn(r.ctx, server, name)
		if err != nil {
			return nil, err
		}
		d := snapshot.Database{Name: name, Comment: comments[name], HasTables: content.HasTables[name], Instance: instance}
		d.Grantees = database.GranteesOf(name, grantees, definers)
		brokenViews, err := sqldump.DumpUnmanaged(r.ctx, server, name, dir, content)
		if r.ctx.Err() != nil {
			return nil, err
		}
		sites.WarnBroken(r.Warnf, name, brokenViews)
		r.reportDump(name, err)
		list = append(list, d)
	}
	return list, nil
}

// definersIn returns the definers of the views and stored programs in a database.
func definersIn(ctx context.Context, server *database.Server, name string) (definers []string, err error) {
	programs, err := sqldump.ListPrograms(ctx, server, name)
	for _, p := range programs {
		definers = append(definers, p.Definer)
	}
	return definers, err
}

// isMissing reports whether the server lacks a database or its tables, or has only restored a part of it.
func isMissing(d snapshot.Database, c *database.Content) bool {
	return !c.Exists(d.Name) || c.Incomplete(d.Name) || d.HasTables && !c.HasTables[d.Name]
}

func (r *snapshotRun) reportLost(name string) {
	r.warn("database " + name + " is missing on the manager: restore it with iwx-backup restore --all, " +
		"or if it was dropped on purpose, add it to backup.exclude_databases for one snapshot")
	r.lacks.Add(unmanagedKey, name+" (missing)")
}

// reportDump records the error of an unmanaged database's dump, if there is one.
func (r *snapshotRun) reportDump(name string, err error) {
	const unknownDatabase = "1049"
	switch {
	case err == nil:
	case errors.Is(err, reserve.ErrFull):
		r.warn("database " + name + " was skipped, because its dump would fill the disk that holds " + snapshot.DatabaseDumps +
			": make room there, or add it to backup.exclude_databases")
		r.lacks.Add(unmanagedKey, name+" (no room)")
	case database.ErrorNumber(err) == unknownDatabase:
		r.warn("database " + name + " was dropped during the snapshot")
		r.lacks.Add(unmanagedKey, name+" (dropped)")
	default:
		r.warn("database " + name + " was not fully dumped: " + fault.Message(err))
		r.lacks.Add(unmanagedKey, "a complete dump of "+name)
	}
}

// removeOtherDumps removes the dumps in dir that belong to none of these databases.
func removeOtherDumps(dir string, list []snapshot.Database) error {
	wanted := map[string]bool{}
	for _, d := range list {
		wanted[sqldump.UnmanagedFile(d.Name)] = true
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if wanted[entry.Name()] || filepath.Ext(entry.Name()) != ".sql" && isBeingWritten(entry) {
			continue
		}
		if err := atomicfile.Remove(filepath.Join(dir, entry.Name())); err != nil {
			return err
		}
	}
	return nil
}

// isBeingWritten reports whether a temporary file may belong to a snapshot that runs at the same time.
func isBeingWritten(entry os.DirEntry) bool {
	info, err := entry.Info()
	return err == nil && wait.FileAge(info.ModTime()) < 2*database.StallLimit
}
