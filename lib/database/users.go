package database

import (
	"context"
	"maps"
	"slices"

	"iwx/lib/site"
)

// PutUsers creates or updates the database users of a site's user, and drops those of former that it no longer has.
// It skips a user that is the same as in former, so a password that the customer has changed by SQL stays. databases
// are all that the user has. Repeating it is safe.
func (s *Server) PutUsers(ctx context.Context, of *site.Site, former []site.DatabaseUser, databases []*site.Site, c *Content) error {
	var statements []string
	before := site.Site{DatabaseUsers: former}
	for _, u := range former {
		if of.DatabaseUser(u.Name) != nil {
			continue
		}
		for _, host := range slices.Concat(c.accounts[u.Name], s.from) {
			statements = append(statements, "DROP USER IF EXISTS "+accountName(u.Name, host))
		}
		if i := slices.Index(Names(databases), u.Name); i >= 0 {
			statements = append(statements, s.letIn(databases[i])...)
		}
	}
	for _, u := range of.DatabaseUsers {
		old := before.DatabaseUser(u.Name)
		if old != nil && old.Hash == u.Hash && maps.Equal(old.Grants, u.Grants) {
			continue
		}
		for _, from := range s.from {
			account := accountName(u.Name, from)
			statements = append(statements, "CREATE USER IF NOT EXISTS "+account+withHash(u.Hash)+connectionLimit(of), "REVOKE ALL, GRANT OPTION FROM "+account)
			if old == nil || old.Hash != u.Hash {
				statements = append(statements, "ALTER USER "+account+withHash(u.Hash))
			}
		}
		for _, name := range Names(databases) {
			statements = append(statements, s.grantsOn(name, u)...)
		}
	}
	if statements == nil {
		return nil
	}
	return s.exec(ctx, statements...)
}

func withHash(hash string) string {
	return " IDENTIFIED WITH mysql_native_password AS " + quoteText(hash)
}

// grantsOn returns the statements that give a database user its privileges on one database. A user with the name
// of the database is that database's own account, and has all of them.
func (s *Server) grantsOn(name string, u site.DatabaseUser) []string {
	switch {
	case u.Name == name:
		return s.grant(site.AllPrivileges, name, u.Name)
	case u.Grants[name] != "":
		return s.grant(u.Grants[name], name, u.Name)
	}
	return nil
}

// missingUsers returns the statements that create the accounts which the users of a database lack, such as after
// the server has lost its data.
func (s *Server) missingUsers(of *site.Site, c *Content) (statements []string) {
	for _, u := range of.DatabaseUsers {
		grants, before := s.grantsOn(of.Database, u), len(statements)
		for _, from := range s.from {
			if grants != nil && (!slices.Contains(c.accounts[u.Name], from) || !c.Has(of.Database)) {
				statements = append(statements, "CREATE USER IF NOT EXISTS "+accountName(u.Name, from)+withHash(u.Hash)+connectionLimit(of))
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
func revokeUsers(of *site.Site, c *Content) (statements []string) {
	for _, u := range of.DatabaseUsers {
		for _, host := range c.accounts[u.Name] {
			on, account := " ON "+grantPattern(of.Database), accountName(u.Name, host)
			statements = append(statements, "GRANT SELECT"+on+" TO "+account, "REVOKE ALL"+on+" FROM "+account) // REVOKE fails if there is nothing to revoke
		}
	}
	return statements
}

// Hashes returns the present password hashes of database users, by name. It leaves out those that log in otherwise.
func (s *Server) Hashes(ctx context.Context, users []string) (map[string]string, error) {
	rows, err := s.query(ctx, "SELECT User, Host, authentication_string FROM mysql.user WHERE plugin = 'mysql_native_password' AND authentication_string LIKE '*%'")
	hashes := map[string]string{}
	for _, row := range rows {
		if f := columns(row); slices.Contains(users, f[0]) && slices.Contains(s.from, f[1]) {
			hashes[f[0]] = f[2]
		}
	}
	return hashes, err
}
