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

type passwordFlags struct {
	Hash bool `help:"Read a hash from another server (* and 40 hex digits) instead of a password."`
}

// read prompts for a password or its hash, or reads it from standard input.
func (f passwordFlags) read(c *cli.Context, user string) (string, error) {
	text, err := c.ReadNewSecret("password for database user " + user)
	if f.Hash {
		text = strings.ToUpper(strings.TrimSpace(text))
	}
	if err == nil && text == "" {
		err = fault.New(fault.Usage, "the password is empty")
	}
	return text, err
}

// userArgs name a database user and its new privileges.
type userArgs struct {
	Grant []string `sep:"none" placeholder:"DATABASE[=PRIVILEGES]" complete:"database" help:"Grant all privileges on a database, or only some, as in shop=SELECT,INSERT. May be repeated."`
	await.Flags
	userNameArgs
}

// checkDatabaseUser fails unless the user of a site has the database user.
func checkDatabaseUser(s *site.Site, name string) error {
	if s.DatabaseUser(name) == nil {
		return fault.Hint(fault.New(fault.Failed, "user %s has not added a database user named %.100q", s.User, name), "iwx-database list %s", s.Domain)
	}
	return nil
}

type userAddVerb struct {
	passwordFlags
	userArgs
}

// Run creates a database user.
func (v *userAddVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	switch {
	case err != nil:
		return err
	case row.DatabaseUser(v.Name) != nil:
		return fault.Hint(fault.New(fault.Failed, "database user %s already exists", v.Name), "iwx-database user edit %s %s", row.Domain, v.Name)
	case v.Grant == nil:
		return fault.Hint(fault.New(fault.Usage, "a database user needs privileges on a database"), "add --grant DATABASE")
	}
	if _, err := sites.FindDatabase(c, server, &row.Site, v.Name); err == nil {
		c.Warnf("%s is the account of the database with that name: it keeps all privileges there, and applications need the new password", v.Name)
	}
	text, err := v.read(c, v.Name)
	if err != nil {
		return err
	}
	return cascade.Edit(c, server, v.Domain, "added database user "+v.Name+" for site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		return p.PutDatabaseUser(s, v.Name, text, v.Hash, v.Grant, nil)
	})
}

type userPasswordVerb struct {
	passwordFlags
	await.Flags
	userNameArgs
}

// Run changes a database user's password.
func (v *userPasswordVerb) Run(c *cli.Context, server *local.Server) error {
	text, err := v.read(c, v.Name)
	if err != nil {
		return err
	}
	return v.change(c, server, v.Flags, func(p *plan.Plan, s *site.Site) error {
		return p.PutDatabaseUser(s, v.Name, text, v.Hash, nil, nil)
	})
}

type userEditVerb struct {
	Revoke []string `sep:"none" placeholder:"DATABASE" complete:"database" help:"Revoke all privileges on a database. May be repeated."`
	userArgs
}

// Run changes a database user's privileges.
func (v *userEditVerb) Run(c *cli.Context, server *local.Server) error {
	return v.change(c, server, v.Flags, func(p *plan.Plan, s *site.Site) error {
		return p.PutDatabaseUser(s, v.Name, "", false, v.Grant, v.Revoke)
	})
}

type userDeleteVerb struct {
	await.Flags
	userNameArgs
}

// Run drops a database user.
func (v *userDeleteVerb) Run(c *cli.Context, server *local.Server) error {
	return cascade.Edit(c, server, v.Domain, "deleted database user "+v.Name+" of site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		defer p.DeleteDatabaseUser(s, v.Name)
		return checkDatabaseUser(s, v.Name)
	})
}

type userNameArgs struct {
	Domain string `arg:"" complete:"site" help:"Any site of the customer."`
	Name   string `arg:"" complete:"database-user" help:"Name of the database user."`
}

// change edits the site, which must have this database user.
func (v userNameArgs) change(c *cli.Context, server *local.Server, flags await.Flags, edit func(*plan.Plan, *site.Site) error) error {
	return cascade.Edit(c, server, v.Domain, "changed database user "+v.Name+" of site", flags, func(p *plan.Plan, s *site.Site) error {
		if err := checkDatabaseUser(s, v.Name); err != nil {
			return err
		}
		return edit(p, s)
	})
}
