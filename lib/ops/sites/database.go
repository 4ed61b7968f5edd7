package sites

import (
	"context"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// checkDatabases notes in ch.NewDatabases the sites that get a database with this change, and fails if a name
// is taken on the database server. before has the sites before the change, by domain. It creates nothing.
func (e *Editor) checkDatabases(c *cli.Context, ch *Change, before map[string]*state.SiteRow) (err error) {
	for i := range ch.Specs {
		s := &ch.Specs[i].Site
		if row := before[s.Domain]; s.Database != "" && (row == nil || row.Database == "") {
			ch.NewDatabases = append(ch.NewDatabases, s)
		} else if s.Database != "" && !s.Suspended && (row.InForce.Connections != s.InForce.Connections || row.Suspended && s.InForce.Connections > 0) {
			ch.newLimits = append(ch.newLimits, s)
		}
	}
	if len(ch.NewDatabases)+len(ch.newLimits) == 0 {
		return nil
	}
	if ch.databases, err = database.Open(c, e.Server); err != nil {
		return err
	}
	if ch.content, err = ch.databases.Read(c, database.Names(slices.Concat(ch.NewDatabases, ch.newLimits))...); err != nil {
		return err
	}
	var wrong fault.List
	for _, s := range ch.NewDatabases {
		if err := ch.content.CheckFree(s.Database); err != nil {
			wrong.Add(fault.Errorf("site %s: %w", s.Domain, err))
		}
	}
	return wrong.Join()
}

// makeDatabases creates the databases of ch.NewDatabases, and changes connection limits. It adds a warning if the home has the dump of a
// former database, or a file of the user in place of a login file.
func (ch *Change) makeDatabases(ctx context.Context) error {
	for _, s := range ch.newLimits {
		if err := ch.databases.LimitConnections(ctx, s, ch.content); err != nil {
			return fault.Errorf("site %s: %w", s.Domain, err)
		}
	}
	for _, s := range ch.NewDatabases {
		formerDump, err := ch.databases.Keep(s)
		var userFiles []string
		if err == nil {
			userFiles, err = ch.databases.Create(ctx, s)
		}
		if err != nil {
			return fault.Errorf("site %s: %w", s.Domain, err)
		}
		if formerDump != "" && !ch.Revived[s.Domain] {
			ch.Warnings = append(ch.Warnings, formerDump+" is the last dump of a former database; to restore it: iwx-site recover "+s.Domain+" --database")
		}
		ch.Warnings = append(ch.Warnings, LoginWarnings(userFiles)...)
	}
	return nil
}

// LoginWarnings returns a warning for each file of the user's own that was not replaced by the login.
func LoginWarnings(files []string) (warnings []string) {
	for _, name := range files {
		warnings = append(warnings, name+" belongs to the user, so the database login was not written to it")
	}
	return warnings
}

// undoDatabases drops the empty databases that a failed change has created for the sites, and removes their
// login files. It only warns of errors, so that a database server that is down does not block changes of
// sites.
func (e *Editor) undoDatabases(ctx context.Context, sites []*site.Site) {
	if len(sites) == 0 {
		return
	}
	server, err := database.Open(ctx, e.Server)
	var content *database.Content
	if err == nil {
		content, err = server.Read(ctx, database.Names(sites)...)
	}
	for _, s := range sites {
		if err == nil && content.Has(s.Database) { // somebody else's
			continue
		}
		if err == nil {
			err = server.Drop(ctx, s, content)
		}
		if err != nil {
			e.applier.warnf("database %s may be left over: %s", s.Database, fault.Message(err))
			continue
		}
		if err := server.RemoveLogin(s); err != nil {
			e.applier.warnf("the login files of a dropped database may be left over: %s", fault.Message(err))
		}
	}
}

// dropDatabases drops the databases of deleted sites. It dumps each to the home first, unless the home is
// purged. It warns of errors, and returns the domains whose databases are kept for a later try.
func (e *Editor) dropDatabases(ctx context.Context, rows []state.SiteRow) (kept []string) {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r state.SiteRow) bool { return r.Database == "" })
	if len(rows) == 0 {
		return nil
	}
	if e.Config.Database.Server == "" {
		for i := range rows {
			e.applier.warnf("database %s of site %s was not dropped: database.server is not set in %s", rows[i].Database, rows[i].Domain, e.Paths.Config)
		}
		return nil
	}
	var content *database.Content
	server, serverErr := database.Open(ctx, e.Server)
	if serverErr == nil {
		var names []string
		for i := range rows {
			names = append(names, rows[i].Database)
		}
		content, serverErr = server.Read(ctx, names...)
	}
	for i := range rows {
		row := &rows[i]
		err := serverErr
		if err == nil && !row.Purge {
			done := e.slow("dump database " + row.Database)
			var broken []string
			broken, err = server.Dump(ctx, &row.Site, content)
			done()
			WarnBroken(e.applier.warnf, row.Database, broken)
		}
		if err == nil {
			err = server.Drop(ctx, &row.Site, content)
		}
		if err == nil && !row.Purge {
			err = server.RemoveLogin(&row.Site)
		}
		if err != nil {
			e.applier.warnf("database %s was kept: %s; iwx-queued will try every hour to dump and drop it, and then free the name", row.Database, fault.Message(err))
			kept = append(kept, row.Domain)
		}
	}
	return kept
}

// WarnBroken names the views that the dump of a database lacks.
func WarnBroken(warnf func(format string, args ...any), name string, views []string) {
	if len(views) > 0 {
		warnf("the dump of database %s omits broken views: %s", name, cli.JoinAtMost(views, 10))
	}
}
