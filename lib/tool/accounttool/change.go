package accounttool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/tool/preview"
)

type suspendVerb struct {
	await.Flags
	accountArg
}

// Run suspends the account.
func (v *suspendVerb) Run(c *cli.Context, server *local.Server) error {
	return lifecycle.Suspend(c, server, v.User, true, false, v.Flags)
}

type resumeVerb struct {
	Publish bool `help:"Proceed even if visitors then get something that was protected."`
	await.Flags
	accountArg
}

// Run lifts the account's suspension.
func (v *resumeVerb) Run(c *cli.Context, server *local.Server) error {
	return lifecycle.Suspend(c, server, v.User, false, v.Publish, v.Flags)
}

type deleteVerb struct {
	cli.Yes
	cli.Output
	DryRun  bool          `help:"Show what would be done, without changing anything."`
	Purge   bool          `help:"Also delete the files and messages, and keep no dumps of the databases."`
	Timeout time.Duration `name:"wait-timeout" default:"5m" placeholder:"TIME" help:"Maximum time to wait for the nodes."`
	accountArg
}

// Run deletes the account.
func (v *deleteVerb) Run(c *cli.Context, server *local.Server) error {
	options := lifecycle.DeleteOptions{Purge: v.Purge, Yes: v.Yes.Yes, DryRun: v.DryRun, Timeout: v.Timeout}
	deletion, err := lifecycle.PlanAccountDeletion(c, server, v.User, options)
	if err != nil {
		return err
	}
	return preview.Run(c, v.Output, v.DryRun, deletion.Steps, func() error { return deletion.Run(c) })
}

type assignVerb struct {
	cli.Yes
	cli.Output
	DryRun bool `help:"Show what would be done, without changing anything."`
	accountArg
	Domain string `arg:"" complete:"domain" help:"A mail domain or zone."`
}

// Run records the account as the owner of the domain. On a terminal, it asks before it takes that from another account.
func (v *assignVerb) Run(c *cli.Context, server *local.Server) error {
	a, err := lifecycle.PlanAssignment(c, server, v.User, v.Domain, v.DryRun)
	if err != nil {
		return err
	}
	return preview.Run(c, v.Output, v.DryRun, a.Steps, func() error {
		server.WarnAll(a.Steps.Warnings())
		if a.From != "" && c.CanAsk() {
			if err := c.Confirm(v.Yes.Yes, "take %s from account %s?", a.What(), a.From); err != nil {
				return err
			}
		}
		return a.Run(c)
	})
}
