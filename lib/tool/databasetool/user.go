package databasetool

import (
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// grantFlags are the settings of a database user.
type grantFlags struct {
	Grant []string `sep:"none" placeholder:"DATABASE[=PRIVILEGES]" help:"Grant all privileges on a database, or only some, as in shop=SELECT,INSERT. May be repeated."`
	Hash  string   `placeholder:"HASH" help:"Password hash from another server: * and 40 hex digits."`
}

// hash returns --hash, or else that of a password which it reads.
func (f *grantFlags) hash(c *cli.Context, user string) (string, error) {
	if f.Hash != "" {
		return strings.ToUpper(f.Hash), nil
	}
	password, err := c.ReadNewSecret("password for database user " + user)
	if err == nil && password == "" {
		err = fault.New(fault.Usage, "the password is empty")
	}
	return site.HashDatabasePassword(password), err
}

// checkDatabaseUser fails unless the user of a site has the database user.
func checkDatabaseUser(s *site.Site, name string) error {
	if s.DatabaseUser(name) == nil {
		return fault.Hint(fault.New(fault.Failed, "user %s has not added a database user named %.100q", s.User, name), "iwx-site database list %s", s.Domain)
	}
	return nil
}

type userAddVerb struct {
	grantFlags
	await.Flags
	databaseArgs
}

// Run creates a database user.
func (v *userAddVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	switch {
	case err != nil:
		return err
	case row.DatabaseUser(v.Name) != nil:
		return fault.Hint(fault.New(fault.Failed, "database user %s already exists", v.Name), "iwx-site database user edit %s %s", row.Domain, v.Name)
	case v.Grant == nil:
		return fault.Hint(fault.New(fault.Usage, "a database user needs privileges on a database"), "add --grant DATABASE")
	}
	hash, err := v.hash(c, v.Name)
	if err != nil {
		return err
	}
	return cascade.Edit(c, server, v.Domain, "added database user "+v.Name+" for site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		return p.PutDatabaseUser(s, v.Name, hash, v.Grant, nil)
	})
}

type userEditVerb struct {
	grantFlags
	Revoke   []string `sep:"none" placeholder:"DATABASE" help:"Revoke all privileges on a database. May be repeated."`
	Password bool     `help:"Change the password, which is prompted for or read from standard input."`
	await.Flags
	databaseArgs
}

// Run changes what the flags name.
func (v *userEditVerb) Run(c *cli.Context, server *local.Server) (err error) {
	hash := ""
	if v.Password || v.Hash != "" {
		if hash, err = v.hash(c, v.Name); err != nil {
			return err
		}
	}
	return cascade.Edit(c, server, v.Domain, "changed database user "+v.Name+" of site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		if err := checkDatabaseUser(s, v.Name); err != nil {
			return err
		}
		return p.PutDatabaseUser(s, v.Name, hash, v.Grant, v.Revoke)
	})
}

type userDeleteVerb struct {
	await.Flags
	databaseArgs
}

// Run drops a database user.
func (v *userDeleteVerb) Run(c *cli.Context, server *local.Server) error {
	return cascade.Edit(c, server, v.Domain, "deleted database user "+v.Name+" of site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		defer p.DeleteDatabaseUser(s, v.Name)
		return checkDatabaseUser(s, v.Name)
	})
}
