package database

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/sys/input"
)

// This file saves and restores the accounts of databases that iwx did not create.

// OwnPrefix begins the names of the databases and accounts that iwx creates for its own work.
const OwnPrefix = "iwx."

// A Grantee is an account or a role, as the statements that create it. The server has written all of them.
type Grantee struct {
	User   string   `json:"user"`
	Host   string   `json:"host"` // "" for a role
	Create string   `json:"create"`
	Grants []string `json:"grants"`

	OfSite bool `json:"of_site,omitempty"` // iwx creates it, so only its privileges are restored
	Global bool `json:"global,omitempty"`  // it reaches the database only through privileges on all of them
}

// String returns the account or role as SQL names it.
func (g Grantee) String() string {
	if g.Host == "" {
		return QuoteName(g.User)
	}
	return AccountName(g.User, g.Host)
}

// Public returns the role that every account has, with the given grants. It always exists.
func Public(grants []string) Grantee { return Grantee{User: publicRole, Grants: grants} }

const publicRole = "PUBLIC"

// splitDefiner returns the parts of a definer as information_schema shows it. A role has no host.
func splitDefiner(definer string) (user, host string) {
	user, host, _ = strings.CutLast(definer, "@")
	return user, host
}

func (g Grantee) isDefiner(definer string) bool {
	user, host := splitDefiner(definer)
	return g.User == user && g.Host == host
}

// HasGrantee reports whether the server has an account or a role.
func (c *Content) HasGrantee(g Grantee) bool { return slices.Contains(c.Accounts[g.User], g.Host) }

// HasDefiner reports whether the server has an account or a role, given as information_schema shows a definer.
func (c *Content) HasDefiner(definer string) bool {
	user, host := splitDefiner(definer)
	return slices.Contains(c.Accounts[user], host)
}

// isBuiltIn reports whether every server has such an account of its own, or iwx has created it for its own work.
func isBuiltIn(user, host string) bool {
	if user == "" || user == publicRole || strings.HasPrefix(user, OwnPrefix) {
		return true
	}
	return host == "localhost" && slices.Contains([]string{"root", "mysql", "mariadb.sys", "debian-sys-maint"}, user)
}

// Grantees returns the accounts and roles in c, except for the built-in ones.
func (s *Server) Grantees(ctx context.Context, c *Content) ([]Grantee, error) {
	const separator = "next"
	var list []Grantee
	statements := []string{"SET sql_mode = '', sql_quote_show_create = 1"}
	for _, user := range slices.Sorted(maps.Keys(c.Accounts)) {
		for _, host := range c.Accounts[user] {
			if isBuiltIn(user, host) {
				continue
			}
			g := Grantee{User: user, Host: host}
			show := "SHOW CREATE USER " + g.String()
			if host == "" {
				show = "SELECT " + QuoteText("CREATE ROLE "+g.String())
			}
			list = append(list, g)
			statements = append(statements, show, "SHOW GRANTS FOR "+g.String(), "SELECT '"+separator+"'")
		}
	}
	rows, err := s.Query(ctx, statements...)
	if err != nil {
		return nil, err
	}
	i := 0
	for _, row := range rows {
		switch text := Columns(row)[0]; {
		case text == separator:
			i++
		case list[i].Create == "":
			list[i].Create = text
		default:
			list[i].Grants = append(list[i].Grants, text)
		}
	}
	return list, nil
}

// PublicGrants returns the statements that grant the privileges which every account has.
func (s *Server) PublicGrants(ctx context.Context, c *Content) (grants []string, err error) {
	if !slices.Contains(c.Accounts[publicRole], "") {
		return nil, nil
	}
	rows, err := s.Query(ctx, "SET sql_mode = '', sql_quote_show_create = 1", "SHOW GRANTS FOR "+publicRole)
	for _, row := range rows {
		grants = append(grants, Columns(row)[0])
	}
	return grants, err
}

const backquoted = "`(?:[^`]|``)*`"

var (
	// grantScope matches a grant of privileges. Its groups are the database and the object, either of which may be *.
	grantScope   = input.Pattern("^GRANT (?:[^`]|" + backquoted + `)*? ON [A-Z ]*(\*|` + backquoted + `)\.(\*|` + backquoted + ") TO ")
	routineGrant = input.Pattern("^GRANT [^`]* ON (?:PROCEDURE|FUNCTION|PACKAGE|PACKAGE BODY) `")
	patternPart  = input.Pattern(`(?s)\\?.`)
)

// isGrantOn reports whether a statement grants privileges on a database in particular, or on something in it.
func isGrantOn(grant, name string) bool {
	m := grantScope().FindStringSubmatch(grant)
	if m == nil || m[1] == "*" {
		return false
	}
	if m[2] != "*" {
		return m[1] == QuoteName(name)
	}
	pattern := patternPart().ReplaceAllStringFunc(m[1], func(part string) string {
		switch part {
		case "%":
			return ".*"
		case "_":
			return "."
		}
		return regexp.QuoteMeta(strings.TrimPrefix(part, `\`))
	})
	matches, _ := regexp.MatchString("(?s)^"+pattern+"$", QuoteName(name)) // All other characters are quoted.
	return matches
}

// GrantsOn returns the grants of g that are on one of the named databases in particular, or on something in it.
func (g Grantee) GrantsOn(names ...string) (grants []string) {
	for _, grant := range g.Grants {
		if slices.ContainsFunc(names, func(name string) bool { return isGrantOn(grant, name) }) {
			grants = append(grants, grant)
		}
	}
	return grants
}

// isGeneral reports whether a statement is about no database in particular: it grants global privileges or a role.
func isGeneral(grant string) bool {
	m := grantScope().FindStringSubmatch(grant)
	return m == nil || m[1] == "*"
}

// hasRole reports whether one of the roles in a list has been granted to g.
func (g Grantee) hasRole(list []Grantee) bool {
	return slices.ContainsFunc(g.Grants, func(grant string) bool {
		return slices.ContainsFunc(list, func(role Grantee) bool { return strings.HasPrefix(grant, "GRANT "+role.String()+" TO ") })
	})
}

// GranteesOf returns those of all that can use a database, without their privileges on other databases. The
// definers of its views and stored programs, as user@host, are always among them.
func GranteesOf(name string, all []Grantee, definers []string) []Grantee {
	var roles, list []Grantee
	onDatabase := func(grant string) bool { return isGrantOn(grant, name) }
	for _, g := range all { // The grants of a role include those of the roles that it has.
		if g.Host == "" && slices.ContainsFunc(g.Grants, onDatabase) {
			roles = append(roles, g)
		}
	}
	for _, g := range all {
		isDefiner := slices.ContainsFunc(definers, g.isDefiner)
		g.Global = !isDefiner && !slices.ContainsFunc(g.Grants, onDatabase) && !g.hasRole(roles)
		g.Grants = slices.DeleteFunc(slices.Clone(g.Grants), func(grant string) bool { return !onDatabase(grant) && !isGeneral(grant) })
		hasPrivileges := slices.ContainsFunc(g.Grants, func(grant string) bool { return !strings.HasPrefix(grant, "GRANT USAGE ON ") })
		if hasPrivileges || isDefiner || g.Host == "" {
			list = append(list, g)
		}
	}
	for more := true; more; { // An account needs all of its roles, and these can have further ones.
		more = false
		for i, role := range list {
			isNeeded := func(g Grantee) bool { return !g.Global && g.hasRole([]Grantee{role}) }
			if role.Host == "" && role.Global && slices.ContainsFunc(list, isNeeded) {
				list[i].Global, more = false, true
			}
		}
	}
	return list
}

// RestoreGrantees creates those of a database's accounts that the server lacks, and returns their names. An account that
// exists is never replaced. It gets its privileges on the database back only if its login is still the same, since it
// may otherwise be somebody else's. Such an account yields a warning. failed has the statements for RunGrants to try again,
// since a privilege on a view or routine cannot be granted before that exists.
func (s *Server) RestoreGrantees(ctx context.Context, list []Grantee) (created, failed, warnings []string, err error) {
	c, err := s.Read(ctx, "mysql")
	if err != nil {
		return nil, nil, nil, err
	}
	present, err := s.Grantees(ctx, c)
	if err != nil {
		return nil, nil, nil, err
	}
	var creations, grants []string
	for _, g := range list {
		i := slices.IndexFunc(present, func(p Grantee) bool { return p.String() == g.String() })
		switch {
		case g.User == publicRole && g.Host == "":
			grants = append(grants, g.Grants...)
		case i < 0 && !g.OfSite:
			created = append(created, g.String())
			creations = append(creations, g.Create)
			grants = append(grants, g.Grants...)
		case i >= 0 && present[i].Create == g.Create:
			grants = append(grants, slices.DeleteFunc(slices.Clone(g.Grants), isGeneral)...)
		case !g.Global:
			warnings = append(warnings, "the privileges of account "+g.String()+" were not restored, because its login has changed since the snapshot")
		}
	}
	for _, statement := range slices.Concat(creations, grants) {
		if err := s.runGrant(ctx, statement); err != nil {
			failed = append(failed, statement)
		}
	}
	return created, failed, warnings, ctx.Err()
}

func (s *Server) runGrant(ctx context.Context, statement string) error {
	_, err := s.Query(ctx, "SET sql_mode = 'NO_AUTO_CREATE_USER'", statement)
	return err
}

// RunGrants runs statements about accounts. One can fail by itself, as for a table that is gone, which yields a warning.
func (s *Server) RunGrants(ctx context.Context, statements []string) (warnings []string, err error) {
	for _, statement := range statements {
		err := s.runGrant(ctx, statement)
		if ctx.Err() != nil {
			return nil, err
		}
		if err != nil {
			warnings = append(warnings, "an account or a privilege was not restored: "+err.Error())
		}
	}
	return warnings, nil
}

// RoutineGrants returns the statements that grant the present privileges on the routines of a database. The server
// revokes those when it drops a routine.
func (s *Server) RoutineGrants(ctx context.Context, name string, c *Content) (grants []string, err error) {
	all, err := s.Grantees(ctx, c)
	if err != nil {
		return nil, err
	}
	for _, g := range all {
		for _, grant := range g.Grants {
			if isGrantOn(grant, name) && routineGrant().MatchString(grant) {
				grants = append(grants, grant)
			}
		}
	}
	return grants, nil
}
