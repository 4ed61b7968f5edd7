package databasetool

import (
	"os"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

type listVerb struct {
	cli.Output
	Domain string `arg:"" optional:"" complete:"site" help:"List only the databases of this site's user."`
}

// Run lists the databases of all sites, or of one user.
func (v *listVerb) Run(c *cli.Context, server *local.Server) error {
	list, err := database.Sites(c, server.Store)
	if err != nil {
		return err
	}
	if v.Domain != "" {
		row, err := sites.Find(c, server, v.Domain)
		if err != nil {
			return err
		}
		list = slices.DeleteFunc(list, func(of *site.Database) bool { return of.Site.UID != row.UID })
	}
	slices.SortFunc(list, func(a, b *site.Database) int { return strings.Compare(a.Name, b.Name) })
	copies, err := sqldump.Copies(c, server, list)
	if err != nil {
		c.Warnf("the copies from restores are not listed: %s", fault.Message(err))
	}
	siteOf := func(of *site.Database) any {
		if !of.Own {
			return nil
		}
		return of.Site.Domain
	}
	users := func(of *site.Database) any {
		names := []string{of.Name}
		for _, u := range of.Site.DatabaseUsers {
			if u.Name != of.Name && u.Grants[of.Name] != "" {
				names = append(names, u.Name)
			}
		}
		return names
	}
	return cli.Table[*site.Database]{Singular: "database", Plural: "databases", Empty: "no databases yet: iwx-database add DOMAIN NAME", Columns: []cli.Column[*site.Database]{
		{Name: "name", Value: func(of *site.Database) any { return of.Name }},
		{Name: "owner", Value: func(of *site.Database) any { return of.Site.User }},
		{Name: "site", Value: siteOf},
		{Name: "users", Value: users, Truncate: true},
		{Name: "copies", Value: func(of *site.Database) any { return copies[of.Name] }, OmitIfEmpty: true},
	}}.Write(c, v.Output, list)
}

// databaseArgs name a database or a database user.
type databaseArgs struct {
	Domain string `arg:"" complete:"site" help:"Any site of the customer."`
	Name   string `arg:"" complete:"database" help:"Name of the database."`
}

type addVerb struct {
	await.Flags
	databaseArgs
}

// Run creates a database with an account of the same name, or repairs the login of an existing one.
func (v *addVerb) Run(c *cli.Context, server *local.Server) error {
	return cascade.Edit(c, server, v.Domain, "added database "+v.Name+" to the account of site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		return p.AddDatabase(s, v.Name)
	})
}

type adoptVerb struct {
	cli.Yes
	await.Flags
	databaseArgs
}

// Run adds an existing database to an account. It asks if none of the account's files names that database.
func (v *adoptVerb) Run(c *cli.Context, server *local.Server) error {
	confirm := func() error {
		return c.Confirm(v.Yes.Yes, "no file of %s names database %s; give it to that account anyway?", v.Domain, v.Name)
	}
	return lifecycle.AdoptDatabase(c, server, v.Domain, v.Name, confirm, v.Flags)
}

type deleteVerb struct {
	cli.Yes
	await.Flags
	databaseArgs
}

// Run asks, and then drops a database. Its last dump stays in the user's directory.
func (v *deleteVerb) Run(c *cli.Context, server *local.Server) error {
	if of, err := sites.FindOriginal(c, server, v.Domain, v.Name); err != nil {
		return err
	} else if of != nil {
		if err := c.Confirm(v.Yes.Yes, "drop %s, a copy of database %s, without dumping it?", v.Name, of.Name); err != nil {
			return err
		}
		if err = sqldump.DropCopy(c, server, of, v.Name); err == nil {
			c.Notef("deleted %s, a copy of database %s", v.Name, of.Name)
		}
		return err
	}
	return cascade.Edit(c, server, v.Domain, "deleted database "+v.Name+" of site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		if err := p.DeleteDatabase(s, v.Name); err != nil {
			return err
		}
		return c.Confirm(v.Yes.Yes, "drop database %s, and keep a last dump of it in %s?", v.Name, s.Dir)
	})
}

type loadVerb struct {
	Replace bool `help:"Drop everything in the database first."`
	databaseArgs
	File string `arg:"" complete:"file" help:"SQL dump, plain or compressed, or - for standard input."`
}

// Run loads a dump. If that fails, the database is as it was.
func (v *loadVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	of, err := sites.FindDatabase(c, server, &row.Site, v.Name)
	if err != nil {
		return err
	}
	stdin, _, _ := c.Streams()
	file, isFile := stdin.(*os.File)
	if v.File != "-" || !isFile {
		if file, err = sites.OpenDump(server, of, v.File); err != nil {
			return err
		}
		defer file.Close()
	}
	databases, err := database.Open(c, server)
	if err != nil {
		return err
	}
	done := c.AnnounceIfSlow("load " + v.File)
	kept, err := sqldump.Load(c, databases, of, sqldump.Foreign{File: file, Replace: v.Replace, Warnf: c.Warnf}, c.Now())
	if done(); err != nil {
		return fault.Errorf("%s: %w", v.File, err)
	}
	if c.Notef("loaded %s into database %s", v.File, of.Name); kept.File != "" {
		c.Notef("the previous state is in %s", kept.File)
	}
	return nil
}
