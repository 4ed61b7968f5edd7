package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/queue/pushes"
)

type untrackVerb struct {
	File []string `arg:"" complete:"file" help:"Files and directories to stop tracking."`
}

// Run takes the pushes of the paths out of the baseline.
func (v *untrackVerb) Run(c *cli.Context, server *local.Server) error {
	return pushes.Untrack(c, server, v.File)
}
