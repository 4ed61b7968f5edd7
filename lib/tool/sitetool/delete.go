package sitetool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/tool/preview"
)

type deleteVerb struct {
	cli.Yes
	cli.Output
	DryRun  bool          `help:"Show what would be done, without changing anything."`
	Purge   bool          `help:"Also delete the home directories, and keep no dumps of the databases."`
	Timeout time.Duration `name:"wait-timeout" default:"5m" placeholder:"TIME" help:"Maximum time to wait for the nodes."`
	Domains []string      `arg:"" name:"domain" complete:"site" help:"Sites to delete, by domain name."`
}

// Run deletes the sites: first on the nodes, then here. If the run is cut short, the next one
// finishes it.
func (v *deleteVerb) Run(c *cli.Context, server *local.Server) error {
	options := lifecycle.DeleteOptions{Purge: v.Purge, Yes: v.Yes.Yes, DryRun: v.DryRun, Timeout: v.Timeout}
	deletion, err := lifecycle.PlanDeletion(c, server, v.Domains, options)
	if err != nil {
		return err
	}
	return preview.Run(c, v.Output, v.DryRun, deletion.Steps, func() error { return deletion.Run(c) })
}
