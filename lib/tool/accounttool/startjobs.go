package accounttool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites/lifecycle"
)

type startJobsVerb struct {
	await.Flags
	accountArg
}

// Run starts what an import has held back.
func (v *startJobsVerb) Run(c *cli.Context, server *local.Server) error {
	return lifecycle.StartJobs(c, server, v.User, v.Flags)
}
