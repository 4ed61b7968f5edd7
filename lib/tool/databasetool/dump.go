package databasetool

import (
	"cmp"
	"io"
	"os"
	"path/filepath"

	"iwx/lib/cli"
	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type dumpVerb struct {
	Domain string `arg:"" complete:"site" help:"Any site of the customer."`
	Name   string `arg:"" optional:"" complete:"database" help:"Name of the database (default: the site's own)."`
}

// Run dumps to a temporary file first, since a dump starts over if the application alters a table.
func (v *dumpVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	if v.Name+row.Database == "" {
		return fault.Hint(fault.New(fault.Usage, "site %s has no database of its own", row.Domain), "name one of its user's: iwx-database list %s", row.Domain)
	}
	of, err := sites.FindDatabase(c, server, &row.Site, cmp.Or(v.Name, row.Database))
	if err != nil {
		return err
	}
	if c.IsTerminal(c.Stdout) {
		return fault.Hint(fault.New(fault.Usage, "refusing to write a dump to a terminal"), "iwx-database dump %s %s >%[2]s.sql", v.Domain, of.Name)
	}
	databases, content, err := database.Inspect(c, server, of.Name)
	if err != nil {
		return err
	}
	if !content.Exists(of.Name) || content.Incomplete(of.Name) {
		return fault.Hint(fault.New(fault.Failed, "database %s is missing or only partially restored", of.Name), "iwx-backup restore %s", database.Selector(of))
	}
	stage, err := snapshot.NewWorkStage(server)
	if err != nil {
		return err
	}
	defer stage.Remove()
	broken, err := sqldump.DumpTo(c, databases, of, filepath.Join(stage.Dir, sqldump.DumpName), content)
	if err != nil {
		return err
	}
	file, err := os.Open(filepath.Join(stage.Dir, sqldump.DumpName))
	if err != nil {
		return err
	}
	defer file.Close()
	_, stdout, _ := c.Streams()
	if _, err := io.Copy(stdout, file); err != nil || len(broken) == 0 {
		return err
	}
	return fault.New(fault.Unhealthy, "the dump lacks these tables and views, which are broken: %s", human.JoinAtMost(broken, 10))
}
