package database

import (
	"context"
	"maps"
	"slices"
	"strings"

	"iwx/lib/site"
)

// PutUsers creates or updates the database users of a site's user, and drops those of former that it no longer has.
// It skips a user that is the same as in former, so a password that the customer has changed by SQL stays. databases
// are all that the user has. Repeating it is safe.
func (s *Server) PutUsers(ctx context.Context, of *site.Account, former []site.DatabaseUser, databases []*site.Database, c *Content) error {
	var statements []string
	before := site.Account{DatabaseUsers: former}
	for _, u := range former {
		if of.DatabaseUser(u.Name) != nil {
			continue
		}
		for _, host := range slices.Concat(c.Accounts[u.Name], s.From) {
			statements = append(statements, "DROP USER IF EXISTS "+AccountName(u.Name, host))
		}
		if i := slices.Index(Names(databases), u.Name); i >= 0 {
			statements = append(statements, s.letIn(databases[i])...)
		}
	}
	for _, u := range of.DatabaseUsers {
		old := before.DatabaseUser(u.Name)
		if old != nil && old.SameLogin(u) && maps.Equal(old.Grants, u.Grants) {
			continue
		}
		for _, from := range s.From {
			account := AccountName(u.Name, from)
			statements = append(statements, s.createUser(u.Name, from, withHash(s.hashOf(u))+connectionLimit(of)), "REVOKE ALL, GRANT OPTION FROM "+account)
			if old == nil || !old.SameLogin(u) {
				statements = append(statements, "ALTER USER "+account+withHash(s.hashOf(u)))
			}
		}
		if old != nil && !old.SameLogin(u) && slices.Contains(c.Accounts[u.Name], "localhost") { // An adopted user has this account too.
			statements = append(statements, "ALTER USER "+AccountName(u.Name, "localhost")+withHash(s.hashOf(u)))
		}
		for _, name := range Names(databases) {
			statements = append(statements, s.GrantsOn(name, u)...)
		}
	}
	if statements == nil {
		return nil
	}
	return s.Exec(ctx, statements...)
}

// GrantsOn returns the statements that give a database user its privileges on one database. A user with the name
// of the database is that database's own account, and has all of them.
func (s *Server) GrantsOn(name string, u site.DatabaseUser) []string {
	switch {
	case u.Name == name:
		return s.Grant(site.AllPrivileges, name, u.Name)
	case u.Grants[name] != "":
		return s.Grant(u.Grants[name], name, u.Name)
	}
	return nil
}

// missingUsers returns the statements that create the accounts which the users of a database lack, such as after
// the server has lost its data.
func (s *Server) missingUsers(of *site.Database, c *Content) (statements []string) {
	for _, u := range of.Site.DatabaseUsers {
		grants, before := s.GrantsOn(of.Name, u), len(statements)
		for _, from := range s.From {
			if grants != nil && (!slices.Contains(c.Accounts[u.Name], from) || !c.Has(of.Name)) {
				statements = append(statements, s.createUser(u.Name, from, withHash(s.hashOf(u))+connectionLimit(&of.Site.Account)))
			}
		}
		if len(statements) > before {
			statements = append(statements, grants...)
		}
	}
	return statements
}

// revokeUsers returns the statements that remove all privileges of the database users on a database. The server
// keeps them when the database is dropped, and they would apply to the next customer's with that name.
func (s *Server) revokeUsers(of *site.Database, c *Content) (statements []string) {
	for _, u := range of.Site.DatabaseUsers {
		for _, host := range c.Accounts[u.Name] {
			on, account := " ON "+s.GrantPattern(of.Name), AccountName(u.Name, host)
			statements = append(statements, "GRANT SELECT"+on+" TO "+account, "REVOKE ALL"+on+" FROM "+account) // REVOKE fails if there is nothing to revoke
		}
	}
	return statements
}

// Hashes returns the present password hashes of database users, by name, for site.MatchesDatabaseHash. It leaves
// out those that log in otherwise.
func (s *Server) Hashes(ctx context.Context, users []string) (map[string]string, error) {
	rows, err := s.Query(ctx, "SELECT User, Host, "+passwordHash+" FROM mysql.user")
	hashes := map[string]string{}
	for _, row := range rows {
		if f := Columns(row); slices.Contains(users, f[0]) && slices.Contains(s.From, f[1]) && (strings.HasPrefix(f[2], "*") || site.IsSHA2(f[2])) {
			hashes[f[0]] = f[2]
		}
	}
	return hashes, err
}
