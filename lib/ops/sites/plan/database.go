package plan

import (
	"cmp"
	"crypto/rand"
	"maps"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// setDatabase gives a site a database with the name of its user, or another name if the user existed before and its name
// has other characters. For an additional site, the first label of the domain is appended.
func (p *Plan) setDatabase(s *site.Site) error {
	s.Database = s.User
	if site.CheckUser(s.User) != nil {
		s.Database = site.UserFor(s.Domain, func(name string) bool { return p.users[name] })
	}
	if !s.Additional {
		return nil
	}
	others, err := p.sitesOfUser(s.UID)
	taken, prefix := database.Names(site.AllDatabases(others)), s.User[:min(len(s.User), 15)]+"_" // MySQL allows 32 characters
	s.Database = prefix + site.UserFor(s.Domain, func(name string) bool { return slices.Contains(taken, prefix+name) })
	return err
}

// login is how a site logs in to its database, which exists or has to be made again.
type login struct {
	of      *site.Database // the database, if it is not the site's own
	server  *database.Server
	content *database.Content
	rotated bool // the site gets a new password
}

// checkLogin prepares RepairLogin: it connects to the database server and keeps the connection in p.login. It
// fails if the site's database is lost and has to be recovered from its dump first. It changes nothing on the
// server.
func (p *Plan) checkLogin(of *site.Database) error {
	server, content, err := database.Inspect(p.ctx, p.editor.Server, of.Name)
	if err != nil {
		return err
	}
	if !content.Exists(of.Name) && len(sqldump.Lost(p.editor.Root, []*site.Database{of}, content)) > 0 {
		return fault.Hint(fault.New(fault.Failed, "%s has lost database %s of site %s", server, of.Name, of.Site.Domain), "restore its last dump: iwx-backup restore %s", database.Selector(of))
	}
	p.login = &login{server: server, content: content}
	return nil
}

// rotatePassword gives the site a new database password, which RepairLogin then sets. The salt is part of the site's
// state, so the password survives a restore and a takeover.
func (p *Plan) rotatePassword(s *site.Site) error {
	list, err := sites.OfUser(p.ctx, p.editor.Server, s)
	if err != nil {
		return err
	}
	var commands []string // for the logins that this does not change
	for _, u := range s.DatabaseUsers {
		if u.Name != s.Database && (s.Database == "" || u.Grants[s.Database] != "") {
			commands = append(commands, "iwx-database user password "+s.Domain+" "+u.Name)
		}
	}
	for _, of := range site.AllDatabases(list) {
		switch {
		case s.Database != "" || s.DatabaseUser(of.Name) != nil:
		case of.Own:
			commands = append(commands, "iwx-site edit "+of.Site.Domain+" --new-database-password")
		default:
			commands = append(commands, "iwx-database user add "+s.Domain+" "+of.Name+" --grant "+of.Name)
		}
	}
	switch {
	case commands != nil && s.Database == "":
		return fault.Hint(fault.New(fault.Failed, "site %s has no database login of its own, but can use those of user %s", s.Domain, s.User),
			"change the one in the application's settings, and enter the new password there:\n%s", strings.Join(commands, "\n"))
	case commands != nil:
		p.Change.Warnings = append(p.Change.Warnings, "other logins to database "+s.Database+" keep their passwords; to change them: "+strings.Join(commands, "; "))
	case s.Database == "":
		return fault.Hint(fault.New(fault.Failed, "site %s has no database", s.Domain), "create one: iwx-site edit %s --database", s.Domain)
	}
	if err := p.checkLogin(s.OwnDatabase()); err != nil {
		return err
	}
	s.DatabaseSalt, s.DatabasePassword, p.login.rotated = rand.Text(), "", true
	s.DatabaseUsers = withoutUser(s.DatabaseUsers, s.Database)
	return nil
}

// RepairsLogin reports whether the site that was edited keeps its database, and is to get a new login for it.
func (p *Plan) RepairsLogin() bool { return p.login != nil }

// Repaired returns the database whose login RepairLogin repairs.
func (p *Plan) Repaired(s *site.Site) *site.Database { return cmp.Or(p.login.of, s.OwnDatabase()) }

// RepairLogin restores the database accounts of a site, and rewrites the files with its login. Call it last,
// because running programs may have to log in again, and only if RepairsLogin returns true. Repeating it is
// safe.
func (p *Plan) RepairLogin(s *site.Site) (err error) {
	server, content := p.login.server, p.login.content
	of := p.Repaired(s)
	if content.Exists(of.Name) {
		err = server.LetIn(p.ctx, of)
	} else { // it never had tables
		_, err = server.Create(p.ctx, of)
	}
	if err == nil && p.login.rotated {
		err = server.LockOut(p.ctx, of, content)
	}
	if err != nil {
		return err
	}
	usersOwnFiles, err := server.PutLogin(of) // these are not replaced
	p.editor.WarnAll(sites.LoginWarnings(usersOwnFiles))
	return err
}

func withoutUser(list []site.DatabaseUser, name string) []site.DatabaseUser {
	return slices.DeleteFunc(slices.Clone(list), func(u site.DatabaseUser) bool { return u.Name == name })
}

// AddDatabase gives the user of a site another database. If the user has it already, its login is repaired.
func (p *Plan) AddDatabase(s *site.Site, name string) error {
	if of, _ := sites.FindDatabase(p.ctx, p.editor.Server, s, name); of != nil {
		err := p.checkLogin(of)
		if err == nil {
			p.login.of = of
		}
		return err
	}
	s.Databases = append(slices.Clip(s.Databases), site.NewDatabase(name))
	return site.CheckDatabaseName(name)
}

// DeleteDatabase takes a database from a site or its user.
func (p *Plan) DeleteDatabase(s *site.Site, name string) error {
	of, err := sites.FindDatabase(p.ctx, p.editor.Server, s, name)
	switch {
	case err != nil:
		return err
	case of.Site.Domain != s.Domain:
		return fault.Hint(fault.New(fault.Failed, "database %s belongs to site %s", name, of.Site.Domain), "iwx-database delete %s %s", of.Site.Domain, name)
	case s.Database == name:
		s.Database, s.DatabasePassword, s.DatabaseSalt = "", "", rand.Text() // a later one gets another password
	}
	s.Databases = slices.DeleteFunc(slices.Clone(s.Databases), func(d site.Database) bool { return d.Name == name })
	return nil
}

// PutDatabaseUser adds a database user to the user of a site, or changes it. grants are NAME or NAME=PRIVILEGES, and
// revoke are names of databases. password is "" to keep it; with hashed, it is a value for site.DatabaseUser.Hash.
func (p *Plan) PutDatabaseUser(s *site.Site, name, password string, hashed bool, grants, revoke []string) error {
	u := site.DatabaseUser{Name: name, Grants: map[string]string{}}
	if old := s.DatabaseUser(name); old != nil {
		u.Hash, u.SHA2 = old.Hash, old.SHA2
		maps.Copy(u.Grants, old.Grants)
	}
	for _, name := range revoke {
		if u.Grants[name] == "" {
			return fault.Hint(fault.New(fault.Failed, "%s has no privileges on database %.100q", u.Name, name), "iwx-database list %s", s.Domain)
		}
		delete(u.Grants, name)
	}
	for _, grant := range grants {
		name, privileges, _ := strings.Cut(grant, "=")
		if _, err := sites.FindDatabase(p.ctx, p.editor.Server, s, name); err != nil {
			return err
		}
		u.Grants[name] = strings.ToUpper(cmp.Or(privileges, site.AllPrivileges))
	}
	if password != "" {
		server, err := database.Open(p.ctx, p.editor.Server)
		if err == nil {
			err = server.SetPassword(p.ctx, &u, password, hashed)
		}
		if err != nil {
			return err
		}
	}
	s.DatabaseUsers = append(withoutUser(s.DatabaseUsers, name), u)
	slices.SortFunc(s.DatabaseUsers, func(a, b site.DatabaseUser) int { return strings.Compare(a.Name, b.Name) })
	return nil
}

// DeleteDatabaseUser takes a database user from the user of a site.
func (p *Plan) DeleteDatabaseUser(s *site.Site, name string) {
	s.DatabaseUsers = withoutUser(s.DatabaseUsers, name)
}
