package accounttool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/accounts"
	"iwx/lib/ops/migrate"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/tool/preview"
)

type splitVerb struct {
	cli.Yes
	cli.Output
	WithPath       []string      `sep:"none" placeholder:"PATH" help:"Also copy this file or directory, such as home/uploads. May be repeated."`
	WithDatabase   []string      `sep:"none" placeholder:"NAME" help:"Also copy this database. May be repeated."`
	WithUnassigned bool          `help:"Also copy all that is shared or unassigned, including the private files in the home."`
	Publish        bool          `help:"Bring the site back online even if visitors then get something that was protected."`
	DryRun         bool          `help:"Show what would be done, without changing anything."`
	Timeout        time.Duration `name:"wait-timeout" default:"5m" placeholder:"TIME" help:"Maximum time to wait for the nodes."`
	Domain         string        `arg:"" complete:"site" help:"The site to move."`
	User           string        `arg:"" help:"User name of the new account."`
}

// Run prints what goes with the site and what stays, and then gives the site an account of its own.
func (v *splitVerb) Run(c *cli.Context, server *local.Server) error {
	if err := preview.Check(v.Output); err != nil {
		return err
	}
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	importer, err := migrate.New(c, server, migrate.Options{User: v.User, Options: accounts.Options{DryRun: v.DryRun, Publish: v.Publish}})
	if err != nil {
		return err
	}
	choice := ownership.Choice{Paths: v.WithPath, Databases: v.WithDatabase, Unassigned: v.WithUnassigned}
	split, err := importer.PlanSplit(&row.Site, choice)
	if err != nil {
		return err
	}
	if err := preview.Write(c, v.Output, split.Steps); err != nil {
		return err
	}
	server.WarnAll(split.Steps.Warnings())
	if split.LeavesUnassigned() {
		c.Hint("to copy more, add --with-path PATH or --with-database NAME")
	}
	if v.DryRun {
		result, err := split.Rehearse()
		if err != nil {
			return err
		}
		server.WarnAll(result.Skipped)
		return nil
	}

	if err := c.Confirm(v.Yes.Yes, "take %s offline while it is copied to a new account?", row.Domain); err != nil {
		return err
	}
	result, err := split.Run(await.Flags{Asked: true, Timeout: v.Timeout})
	if err != nil {
		return err
	}
	server.WarnAll(result.Skipped)
	for _, text := range result.Notes {
		c.Notef("%s", text)
	}
	return nil
}
