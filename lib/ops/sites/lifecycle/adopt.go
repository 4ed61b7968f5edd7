package lifecycle

import (
	"context"
	"slices"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// AdoptDatabase gives the account of a site a database that was made by hand, with the logins that reach no other
// customer's data. Nothing in the database changes, and the logins keep their passwords. It calls confirm if none of the
// account's files names the database. Repeating it is safe.
func AdoptDatabase(ctx context.Context, server *local.Server, domain, name string, confirm func() error, w await.Flags) error {
	if err := site.CheckDatabaseName(name); err != nil {
		return fault.Hint(err, "load its dump into a database with another name: iwx-database add %s NAME", domain)
	}
	editor, row, err := cascade.LockSite(ctx, server, domain)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	databases, content, err := database.Inspect(ctx, server, name)
	if err != nil {
		return err
	}
	if !content.Exists(name) {
		return fault.Hint(fault.New(fault.Failed, "%s has no database named %s", databases, name), "to create it: iwx-database add %s %s", row.Domain, name)
	}
	list, err := sites.OfUser(ctx, server, &row.Site)
	if err != nil {
		return err
	}
	a := adoption{server: server, databases: databases, content: content, site: row.Site, name: name}
	a.owned = database.Names(site.AllDatabases(list))
	if slices.Contains(a.owned, name) {
		server.Notef("database %s already belongs to account %s", name, row.User)
		if err := a.letIn(ctx); err != nil {
			return err
		}
		return cascade.Unchanged(ctx, editor, w, row.Domain)
	}
	if err := a.add(ctx); err != nil {
		return err
	}
	used, err := sites.FindHandMade(ctx, server, list, func(string) bool { return true })
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(used, func(h sites.HandMade) bool { return h.Name == name }) {
		if err := confirm(); err != nil {
			return err
		}
	}
	p := plan.New(ctx, editor)
	if err := p.Update(row, a.site); err != nil {
		return err
	}
	op, err := editor.Record(ctx, p.Change, w.Wanted())
	if err != nil {
		return err
	}
	a.site = p.Change.Specs[0].Site
	if err := a.letIn(ctx); err != nil {
		return fault.Hint(err, "the database now belongs to account %s; repeat the command to complete its logins", row.User)
	}
	a.report()
	return cascade.Await(ctx, editor, op.Seq, w)
}

// An adoption adds one database to the account of a site.
type adoption struct {
	server    *local.Server
	databases *database.Server
	content   *database.Content
	site      site.Site
	name      string
	owned     []string // the databases that the account had before

	taken, left []string // the logins of the database
}

// add adds the database and its logins to the site. It fails if they are another account's.
func (a *adoption) add(ctx context.Context) error {
	s := &a.site
	if err := a.server.Store.CheckDatabaseFree(ctx, a.name, s.UID); err != nil {
		return fault.Hint(err, "iwx-database list")
	}
	logins, unfit, err := a.databases.LoginsOf(ctx, a.content, a.name, append(slices.Clip(a.owned), a.name))
	if err != nil {
		return err
	}
	isListed := slices.ContainsFunc(logins, func(u site.DatabaseUser) bool { return u.Name == a.name })
	if !isListed && a.content.Accounts[a.name] != nil { // It would become the database's own login.
		err := fault.New(fault.Failed, "database user %s has privileges beyond the databases of account %s, or no single password", a.name, s.User)
		show := "SHOW GRANTS FOR " + database.AccountName(a.name, a.content.Accounts[a.name][0])
		return fault.Hint(err, "adopt its other databases first, or revoke those privileges; to see them: %s", a.databases.ByHand(database.ClientProgram, "-e", show))
	}
	a.left = unfit
	s.Databases = append(slices.Clip(s.Databases), site.NewDatabase(a.name))
	if s.AppDatabases != nil {
		s.AppDatabases = append(slices.Clip(s.AppDatabases), a.name)
	}
	for _, login := range logins {
		isGenerated := slices.Contains(a.owned, login.Name) && s.DatabaseUser(login.Name) == nil
		if isGenerated || a.server.Store.CheckDatabaseFree(ctx, login.Name, s.UID) != nil {
			a.left = append(a.left, login.Name)
			continue
		}
		others := slices.DeleteFunc(slices.Clone(s.DatabaseUsers), func(u site.DatabaseUser) bool { return u.Name == login.Name })
		s.DatabaseUsers, a.taken = append(others, login), append(a.taken, login.Name)
	}
	return nil
}

// letIn creates the accounts with which all servers reach the database, and writes its login file.
func (a *adoption) letIn(ctx context.Context) error {
	of, err := sites.FindDatabase(ctx, a.server, &a.site, a.name)
	if err != nil {
		return err
	}
	list, err := sites.OfUser(ctx, a.server, &a.site)
	if err != nil {
		return err
	}
	unchanged := slices.DeleteFunc(slices.Clone(a.site.DatabaseUsers), func(u site.DatabaseUser) bool { return slices.Contains(a.taken, u.Name) })
	if err := a.databases.PutUsers(ctx, &a.site.Account, unchanged, site.AllDatabases(list), a.content); err != nil {
		return err
	}
	if err := a.databases.LetInIfMissing(ctx, of, a.content); err != nil {
		return err
	}
	if err := a.databases.LetIn(ctx, of); err != nil {
		return err
	}
	usersOwn, err := a.databases.PutLogin(of)
	a.server.WarnAll(sites.LoginWarnings(usersOwn))
	sites.PauseDatabases(ctx, a.server, &a.site)
	return err
}

func (a *adoption) report() {
	if len(a.taken) > 0 {
		a.server.Notef("account %s has adopted database %s, with the logins %s", a.site.User, a.name, human.JoinAtMost(a.taken, 10))
	} else {
		a.server.Notef("account %s has adopted database %s", a.site.User, a.name)
	}
	if len(a.left) > 0 {
		a.server.Warnf("these logins keep their access to it, but no export or copy gets that: %s", human.JoinAtMost(a.left, 10))
		a.server.Hint("if the site uses one, give it a login of its own: iwx-database user add " + a.site.Domain + " NAME --grant " + a.name)
	}
}
