package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
)

type stopVerb struct {
	Entry string   `arg:"" complete:"running-entry" help:"Entry to stop, such as 42 or 42-45, or h1 for a held command."`
	Node  []string `short:"n" sep:"none" placeholder:"NODES" complete:"running-node" help:"Stop it only on these nodes."`
	cli.Except
}

// Run ends the command of an entry on the nodes that run it.
func (v *stopVerb) Run(c *cli.Context, server *local.Server) error {
	return entries.Stop(c, server, v.Entry, cluster.Selection{Include: v.Node, Exclude: v.Exclude})
}
