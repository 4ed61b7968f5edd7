package backuptool

import (
	"iwx/lib/cli"
	"iwx/lib/database/sqlitecopy"
)

// sqliteVerb has the helper processes of package sqlitecopy.
type sqliteVerb struct {
	Get   sqliteGetVerb   `cmd:"" journal:"no" hidden:"" help:"Get a consistent copy of a database (internal)."`
	Check sqliteCheckVerb `cmd:"" journal:"no" hidden:"" help:"Check such a copy (internal)."`
}

type (
	sqliteGetVerb   struct{}
	sqliteCheckVerb struct{}
)

// Run makes the copy that standard input describes.
func (*sqliteGetVerb) Run(c *cli.Context) error {
	in, out, _ := c.Streams()
	return sqlitecopy.Serve(c, sqlitecopy.VerbGet, in, out)
}

// Run checks the copy that standard input names.
func (*sqliteCheckVerb) Run(c *cli.Context) error {
	in, out, _ := c.Streams()
	return sqlitecopy.Serve(c, sqlitecopy.VerbCheck, in, out)
}
