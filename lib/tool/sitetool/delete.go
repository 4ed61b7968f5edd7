package sitetool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/lifecycle"
)

type deleteVerb struct {
	cli.Yes
	Purge   bool          `help:"Also delete the home directories, and keep no dumps of the databases."`
	Timeout time.Duration `name:"wait-timeout" aliases:"timeout" default:"5m" placeholder:"TIME" help:"Maximum time to wait for the nodes."`
	Domains []string      `arg:"" name:"domain" complete:"site" help:"Sites to delete, by domain name."`
}

// Run deletes the sites: first on the nodes, then here. If the run is cut short, the next one
// finishes it.
func (v *deleteVerb) Run(c *cli.Context, server *local.Server) error {
	return lifecycle.Delete(c, server, v.Domains, lifecycle.DeleteOptions{Purge: v.Purge, Yes: v.Yes.Yes, Timeout: v.Timeout})
}
