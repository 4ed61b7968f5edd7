// Package databasetool is iwx-database(8). A database belongs to the user of a site, so each change is a change of that site.
package databasetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/tool/view"
)

// Tool returns iwx-database.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-database",
		Summary:  "manage the sites' databases and their users",
		Grammar:  func() any { return &grammar{} },
		Complete: view.Complete,
		Examples: map[string]string{
			"add":      `iwx-database add example.org ann_wiki`,
			"adopt":    `iwx-database adopt example.org joomla`,
			"load":     `iwx-database load example.org ann_wiki wiki.sql.gz`,
			"dump":     `iwx-database dump example.org | gzip >example.sql.gz`,
			"user add": `iwx-database user add example.org ann_report --grant ann_wiki=SELECT`,
		},
	}
}

type grammar struct {
	List   listVerb   `cmd:"" journal:"no" help:"List databases and their users."`
	Add    addVerb    `cmd:"" help:"Create another database for a site's user."`
	Adopt  adoptVerb  `cmd:"" help:"Give a site's user a database that was made by hand."`
	Delete deleteVerb `cmd:"" help:"Dump a database one last time, and drop it."`
	Load   loadVerb   `cmd:"" help:"Load a customer's SQL dump, with that customer's privileges."`
	Dump   dumpVerb   `cmd:"" help:"Write a dump of a database to standard output."`
	Top    topVerb    `cmd:"" journal:"no" help:"Show the CPU time, running queries and size of each site's databases."`
	User   struct {
		Add      userAddVerb      `cmd:"" help:"Create a database user; the password is prompted for or read from standard input."`
		Edit     userEditVerb     `cmd:"" help:"Change a database user's privileges."`
		Password userPasswordVerb `cmd:"" help:"Change a database user's password, which is prompted for or read from standard input."`
		Delete   userDeleteVerb   `cmd:"" help:"Delete a database user."`
	} `cmd:"" help:"Manage database users whose names and passwords the customer chooses."`
}

// ProvideServer opens this server for verbs that take it, see cli.Tool.
func (*grammar) ProvideServer(c *cli.Context) (*local.Server, error) {
	return local.OpenManager(c, "databases can only be managed on the manager")
}
