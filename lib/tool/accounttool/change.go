package accounttool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites/lifecycle"
)

type suspendVerb struct {
	await.Flags
	accountArg
}

// Run suspends the account.
func (v *suspendVerb) Run(c *cli.Context, server *local.Server) error {
	return lifecycle.Suspend(c, server, v.User, true, v.Flags)
}

type resumeVerb suspendVerb

// Run lifts the account's suspension.
func (v *resumeVerb) Run(c *cli.Context, server *local.Server) error {
	return lifecycle.Suspend(c, server, v.User, false, v.Flags)
}

type deleteVerb struct {
	cli.Yes
	Purge   bool          `help:"Also delete the files and messages, and keep no dumps of the databases."`
	Timeout time.Duration `name:"wait-timeout" default:"5m" placeholder:"TIME" help:"Maximum time to wait for the nodes."`
	accountArg
}

// Run deletes the account.
func (v *deleteVerb) Run(c *cli.Context, server *local.Server) error {
	return lifecycle.DeleteAccount(c, server, v.User, lifecycle.DeleteOptions{Purge: v.Purge, Yes: v.Yes.Yes, Timeout: v.Timeout})
}

type assignVerb struct {
	accountArg
	Domain string `arg:"" complete:"domain" help:"A mail domain or zone."`
}

// Run records the account as the owner of the domain.
func (v *assignVerb) Run(c *cli.Context, server *local.Server) error {
	return lifecycle.Assign(c, server, v.User, v.Domain)
}
