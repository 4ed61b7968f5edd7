package database

import (
	"context"
	"maps"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/input"
)

// This file describes the databases that were made by hand, so that an account can adopt them.

// HandMade returns the databases that are neither the server's, nor iwx's, nor among the managed ones or their copies. It
// omits an empty one with a reserved name, such as the test that MariaDB comes with.
func (s *Server) HandMade(ctx context.Context, managed []string) ([]string, error) {
	c, err := s.Read(ctx, "test")
	if err != nil {
		return nil, err
	}
	known := map[string]bool{"test": !c.HasTables["test"]}
	for _, name := range managed {
		known[name], known[Stem(name)] = true, true
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.Collations)), func(name string) bool {
		return known[name] || known[c.OriginalOf(name)] || IsSystem(name) || strings.HasPrefix(name, OwnPrefix)
	}), nil
}

// LoginsOf returns the users that have privileges on a database in particular, as an account with the owned databases
// would have them. unfit names those that an account cannot have: they reach further, or lack a single password.
func (s *Server) LoginsOf(ctx context.Context, c *Content, name string, owned []string) (logins []site.DatabaseUser, unfit []string, err error) {
	rows, err := s.Query(ctx, "SELECT User, "+passwordHash+" FROM mysql.user WHERE User = "+QuoteText(name)+
		" OR User IN (SELECT User FROM mysql.db WHERE "+QuoteText(name)+" LIKE Db)"+
		" OR User IN (SELECT User FROM mysql.tables_priv WHERE Db = "+QuoteText(name)+")")
	if err != nil {
		return nil, nil, err
	}
	hashes, some := map[string][]string{}, &Content{Accounts: map[string][]string{}}
	for _, row := range rows {
		fields := Columns(row)
		user := fields[0]
		hashes[user], some.Accounts[user] = append(hashes[user], fields[1]), c.Accounts[user]
	}
	grantees, err := s.Grantees(ctx, some)
	if err != nil {
		return nil, nil, err
	}
	grants := map[string][]string{}
	for _, g := range grantees {
		grants[g.User] = append(grants[g.User], g.Grants...)
	}
	for _, user := range slices.Sorted(maps.Keys(grants)) {
		privileges, fits := privilegesWithin(grants[user], owned)
		hash := slices.Compact(hashes[user])
		if !fits || len(hash) != 1 || hash[0] == "" || site.CheckDatabaseName(user) != nil {
			unfit = append(unfit, user)
			continue
		}
		logins = append(logins, site.DatabaseUser{Name: user, Grants: privileges}.WithHash(hash[0]))
	}
	return logins, unfit, nil
}

var databaseGrant = input.Pattern("^GRANT ([A-Z, ]+) ON `([^`]+)`\\.\\* TO ")

// privilegesWithin returns the privileges that some statements grant, by database. It reports whether they are all on
// whole databases among the owned ones, and the same from every host.
func privilegesWithin(grants, owned []string) (privileges map[string]string, fits bool) {
	privileges = map[string]string{}
	for _, grant := range grants {
		if strings.HasPrefix(grant, "GRANT USAGE ON *.* ") {
			continue
		}
		match := databaseGrant().FindStringSubmatch(grant)
		if match == nil {
			return nil, false
		}
		list, name := strings.TrimSuffix(match[1], " PRIVILEGES"), strings.ReplaceAll(match[2], `\_`, "_")
		differs := privileges[name] != "" && privileges[name] != list
		if differs || !slices.Contains(owned, name) || site.CheckPrivileges(list) != nil {
			return nil, false
		}
		privileges[name] = list
	}
	return privileges, true
}
