package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/pushes"
)

type untrackVerb struct {
	Node []string `short:"n" sep:"none" placeholder:"NODES" complete:"node" help:"Only let these servers keep their own version."`
	cli.Except
	File []string `arg:"" complete:"file" help:"Files and directories to stop tracking."`
}

// Run stops tracking the paths.
func (v *untrackVerb) Run(c *cli.Context, server *local.Server) error {
	return pushes.Untrack(c, server, v.File, cluster.Selection{Include: v.Node, Exclude: v.Exclude})
}
