package sites

import (
	"cmp"
	"context"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// databaseChange is what a change does on the database server, besides creating Change.NewDatabases.
type databaseChange struct {
	server  *database.Server
	content *database.Content
	limits  []*site.Database // databases whose connection limit changes
	users   []user           // whose database users change
	removed []*site.Database // databases to drop once the change is committed
}

// lacking returns those of the databases whose names are not among others.
func lacking(databases, others []*site.Database) []*site.Database {
	names := database.Names(others)
	return slices.DeleteFunc(slices.Clone(databases), func(of *site.Database) bool { return slices.Contains(names, of.Name) })
}

func countSuspended(sites []*site.Site) int {
	return len(lists.Filter(sites, func(s *site.Site) bool { return s.Suspended }))
}

// checkDatabases finds out what a change of these users does on the database server, and fails if a name is taken
// there. It creates nothing.
func (e *Editor) checkDatabases(ctx context.Context, ch *Change, users []user) (err error) {
	d := &ch.databases
	for _, u := range users {
		before, after := site.AllDatabases(u.before), site.AllDatabases(u.after)
		if len(u.after) == 0 {
			continue
		}
		ch.NewDatabases = append(ch.NewDatabases, lacking(after, before)...)
		d.removed = append(d.removed, lacking(before, after)...)
		now, then := u.after[0], u.former()
		// A suspension must not depend on the database server, so a new default limit waits until the site is resumed.
		suspends := countSuspended(u.after) - countSuspended(u.before)
		resumed := suspends < 0 && now.InForce.Connections > 0
		if len(u.before) > 0 && suspends <= 0 && (then.InForce.Connections != now.InForce.Connections || resumed) {
			d.limits = append(d.limits, after...)
		}
		if len(now.DatabaseUsers)+len(then.DatabaseUsers) > 0 && !reflect.DeepEqual(now.DatabaseUsers, then.DatabaseUsers) {
			d.users = append(d.users, u)
		}
	}
	touched := slices.Concat(ch.NewDatabases, d.limits, d.removed)
	if len(touched)+len(d.users) == 0 {
		return nil
	}
	d.server, d.content, err = database.Inspect(ctx, e.Server, append(database.Names(touched), "mysql")...)
	if err != nil {
		return err
	}
	return e.checkNamesFree(ctx, d.content, users)
}

// checkNamesFree fails if a new database or database user has a name that is in use on the server. The state is
// asked too, since it knows the owner, and the server may have lost its data.
func (e *Editor) checkNamesFree(ctx context.Context, content *database.Content, users []user) error {
	var wrong fault.List
	claimed := map[string]bool{}
	for _, u := range users {
		had := databaseNames(u.before)
		for _, name := range databaseNames(u.after) {
			if slices.Contains(had, name) {
				continue
			}
			s := u.after[0]
			err := content.CheckFree(name)
			const few = 100 // Each comparison reads all sites.
			if err != nil || name != s.User || len(users) <= few {
				err = cmp.Or(e.Store.CheckDatabaseFree(ctx, name, s.UID), err)
			}
			if err == nil && claimed[name] {
				err = fault.New(fault.Usage, "two users cannot both have a database named %s", name)
			}
			claimed[name] = true
			wrong.Add(fault.Wrap(err, "site %s", s.Domain))
		}
	}
	return wrong.Join()
}

// databaseNames returns the names of the databases and database users of one user's sites, each once.
func databaseNames(sites []*site.Site) []string {
	names := database.Names(site.AllDatabases(sites))
	for _, s := range sites[:min(len(sites), 1)] {
		for _, u := range s.DatabaseUsers {
			names = append(names, u.Name)
		}
	}
	return lists.Unique(names)
}

// makeDatabases creates and fills the new databases, and changes database users and connection limits. It adds a
// warning if the home has the dump of a former database, or a file of the user in place of a login file.
func (ch *Change) makeDatabases(ctx context.Context) error {
	d := &ch.databases
	for _, of := range d.limits {
		if err := d.server.LimitConnections(ctx, of, d.content); err != nil {
			return fault.Errorf("site %s: %w", of.Site.Domain, err)
		}
	}
	for _, of := range ch.NewDatabases {
		formerDump, err := sqldump.Keep(d.server, of)
		var userFiles []string
		if err == nil {
			userFiles, err = d.server.Create(ctx, of)
		}
		if err != nil {
			return fault.Errorf("site %s: %w", of.Site.Domain, err)
		}
		if formerDump != "" && !ch.Restores && ch.Content == nil {
			ch.Warnings = append(ch.Warnings, formerDump+" is the last dump of a former database; to restore it: iwx-backup restore "+database.Selector(of))
		}
		if ch.Content == nil {
			ch.Warnings = append(ch.Warnings, LoginWarnings(userFiles)...)
		}
	}
	if ch.Content != nil {
		if err := ch.Content.Load(ctx); err != nil {
			return err
		}
	}
	for _, u := range d.users {
		if err := d.server.PutUsers(ctx, &u.after[0].Account, u.former().DatabaseUsers, site.AllDatabases(u.after), d.content); err != nil {
			return fault.Errorf("site %s: %w", u.after[0].Domain, err)
		}
		ch.Warnings = append(ch.Warnings, d.server.PasswordWarnings(u.after[0], u.former().DatabaseUsers)...)
	}
	return nil
}

// LoginWarnings returns a warning for each file of the user's own that was not replaced by the login.
func LoginWarnings(files []string) []string {
	return lists.Map(files, func(name string) string {
		return name + " belongs to the user, so the database login was not written to it"
	})
}

// undoDatabases drops the databases that a failed change of these users has created, removes their login files, and
// resets the database users. Unless the change has loaded them, it only drops empty ones. It only warns of errors,
// so that a database server that is down does not block changes of sites.
func (e *Editor) undoDatabases(ctx context.Context, users []user, loaded bool) {
	for _, u := range users {
		if len(u.after) == 0 {
			continue
		}
		stored := site.AllDatabases(u.before)
		created, begun := lacking(site.AllDatabases(u.after), stored), u.after[0].DatabaseUsers
		if len(created)+len(begun)+len(u.former().DatabaseUsers) == 0 {
			continue
		}
		server, content, err := database.Inspect(ctx, e.Server, database.Names(created)...)
		for _, of := range created {
			if err == nil && content.Has(of.Name) && !loaded { // somebody else's
				continue
			}
			if err == nil {
				err = server.Drop(ctx, of, content)
			}
			if err != nil {
				e.applier.warnf("database %s may be left over: %s", of.Name, fault.Message(err))
				continue
			}
			if err := server.RemoveLogin(of); err != nil {
				e.applier.warnf("the login files of a dropped database may be left over: %s", fault.Message(err))
			}
		}
		if err == nil {
			err = server.PutUsers(ctx, &u.former().Account, begun, stored, content)
		}
		if err != nil && begun != nil {
			e.applier.warnf("the database users of %s may be left half changed: %s", u.after[0].User, fault.Message(err))
		}
	}
}

// dropDatabases drops the databases and database users that only deleted sites have. It dumps each database to the
// home first, unless the site is purged. It warns of errors, and returns the domains whose databases are kept for a
// later try.
func (e *Editor) dropDatabases(ctx context.Context, rows []state.SiteRow, users []user) (kept []string) {
	purged := map[string]bool{}
	for i := range rows {
		purged[rows[i].Domain] = rows[i].Purge
	}
	var list []*site.Database
	var last []*site.Site // a site of each user that is deleted with its database users
	for _, u := range users {
		list = append(list, lacking(site.AllDatabases(u.before), site.AllDatabases(u.after))...)
		if len(u.after) == 0 && u.former().DatabaseUsers != nil {
			last = append(last, u.former())
		}
	}
	if len(list)+len(last) == 0 {
		return nil
	}
	if e.Config.Database.Server == "" {
		for _, of := range list {
			e.applier.warnf("database %s of site %s was not dropped: database.server is not set in %s", of.Name, of.Site.Domain, e.Paths.Config)
		}
		return nil
	}
	server, content, serverErr := database.Inspect(ctx, e.Server, database.Names(list)...)
	for _, of := range list {
		err := serverErr
		if err == nil {
			err = e.dropDatabase(ctx, server, content, of, purged[of.Site.Domain])
		}
		if err != nil {
			e.applier.warnf("database %s was kept: %s; iwx-queued will try every hour to dump and drop it, and then free the name", of.Name, fault.Message(err))
			kept = append(kept, of.Site.Domain)
		}
	}
	for _, s := range last {
		err := serverErr
		if err == nil {
			err = server.PutUsers(ctx, &site.Account{}, s.DatabaseUsers, nil, content)
		}
		if err != nil {
			e.applier.warnf("the database users of %s were kept: %s; iwx-queued will try every hour to drop them", s.User, fault.Message(err))
			kept = append(kept, s.Domain)
		}
	}
	return kept
}

// dropDatabase drops a database and removes its login. It leaves a last dump, or with purge none.
func (e *Editor) dropDatabase(ctx context.Context, server *database.Server, content *database.Content, of *site.Database, purge bool) error {
	_ = os.Remove(filepath.Join("/", e.Root, sqldump.EmptyDumpOf(of))) // there may be none
	if purge {
		_ = os.Remove(filepath.Join("/", e.Root, sqldump.DumpOf(of))) // there may be none
	} else {
		done := e.AnnounceIfSlow("dump database " + of.Name)
		broken, err := sqldump.Dump(ctx, server, of, content)
		done()
		if WarnBroken(e.applier.warnf, of.Name, broken); err != nil {
			return err
		}
	}
	if err := server.Drop(ctx, of, content); err != nil {
		return err
	}
	if err := server.RemoveLogin(of); !purge {
		return err
	}
	return nil
}

// dropRemoved drops the databases that a committed change has taken from their user, and ends its intent.
func (e *Editor) dropRemoved(ctx context.Context, drops []site.Drop) (err error) {
	if len(drops) == 0 {
		return nil
	}
	defer func() { err = cmp.Or(err, e.Store.DeleteSiteIntent(ctx)) }()
	server, err := database.Open(ctx, e.Server)
	if err != nil {
		return err
	}
	for _, drop := range drops {
		of := drop.Site.EachDatabase()[slices.Index(drop.Site.DatabaseNames(), drop.Name)]
		content, err := server.Read(ctx, of.Name)
		if err == nil {
			err = e.dropDatabase(ctx, server, content, of, false)
		}
		if err != nil {
			return fault.Hint(fault.Errorf("database %s no longer belongs to user %s, but was not dropped: %w", of.Name, of.Site.User, err),
				"drop it by hand: %s", server.ByHand("mariadb-admin", "drop", of.Name))
		}
	}
	return nil
}

// WarnBroken names the views that the dump of a database lacks.
func WarnBroken(warnf func(format string, args ...any), name string, views []string) {
	if len(views) > 0 {
		warnf("the dump of database %s omits broken views: %s", name, human.JoinAtMost(views, 10))
	}
}

// OpenDump opens a dump that is to be loaded into a site's database. On the shared storage, it follows no link and
// reads only the files of that site's user, since the customer could make root read another one's.
func OpenDump(server *local.Server, of *site.Database, name string) (*os.File, error) {
	file, err := filepath.Abs(name)
	if err != nil {
		return nil, err
	}
	if !host.Within(file, filepath.Join("/", server.Root, path.Dir(of.Site.Dir))) {
		f, err := os.Open(file)
		return f, fault.WithCode(err, fault.Usage)
	}
	return account.Homes{Root: server.Root}.OpenFile(of.Site, file)
}

// FindOriginal returns the database of a site's user that has name among its sqldump.Copies, or nil.
func FindOriginal(ctx context.Context, server *local.Server, domain, name string) (*site.Database, error) {
	row, err := Find(ctx, server, domain)
	if err != nil || site.CheckDatabaseName(name) == nil { // The names of copies are reserved.
		return nil, err
	}
	list, err := OfUser(ctx, server, &row.Site)
	if err != nil {
		return nil, err
	}
	all := site.AllDatabases(list)
	copies, err := sqldump.Copies(ctx, server, all)
	for _, of := range all {
		if slices.Contains(copies[of.Name], name) {
			return of, err
		}
	}
	return nil, err
}
