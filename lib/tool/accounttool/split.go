package accounttool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/migrate"
	"iwx/lib/ops/sites"
)

type splitVerb struct {
	cli.Yes
	Timeout time.Duration `name:"wait-timeout" default:"5m" placeholder:"TIME" help:"Maximum time to wait for the nodes."`
	Domain  string        `arg:"" complete:"site" help:"The site to move."`
	User    string        `arg:"" help:"User name of the new account."`
}

// Run gives a site an account of its own.
func (v *splitVerb) Run(c *cli.Context, server *local.Server) error {
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	importer, err := migrate.New(c, server, migrate.Options{User: v.User})
	if err != nil {
		return err
	}
	if err := c.Confirm(v.Yes.Yes, "take %s offline while it is copied to a new account?", row.Domain); err != nil {
		return err
	}
	result, err := importer.Split(&row.Site, await.Flags{Asked: true, Timeout: v.Timeout})
	if err != nil {
		return err
	}
	server.WarnAll(result.Skipped)
	for _, text := range result.Notes {
		c.Notef("%s", text)
	}
	return nil
}
