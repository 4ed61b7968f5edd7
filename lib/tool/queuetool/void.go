package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
)

// voidArgs has the arguments of skip and done.
type voidArgs struct {
	Node   string `arg:"" complete:"pending-node" help:"Node name, list or pattern."`
	Entry  string `arg:"" optional:"" complete:"pending-entry" help:"Entry number or range (default: the one on which the node has halted)."`
	Reason string `placeholder:"TEXT" empty:"" help:"Reason to record in the log."`
	cli.Except
	cli.Yes
}

func (v *voidArgs) options(as queue.Disposition) entries.PassOptions {
	nodes := cluster.Selection{Include: []string{v.Node}, Exclude: v.Exclude}
	return entries.PassOptions{Nodes: nodes, Entry: v.Entry, As: as, Reason: v.Reason, Yes: v.Yes.Yes}
}

type skipVerb struct{ voidArgs }

// Run lets the node go on without the entry, which counts as skipped.
func (v *skipVerb) Run(c *cli.Context, server *local.Server) error {
	return entries.Pass(c, server, v.options(queue.Skipped))
}

type doneVerb struct{ voidArgs }

// Run lets the node go on without the entry, which counts as done.
func (v *doneVerb) Run(c *cli.Context, server *local.Server) error {
	return entries.Pass(c, server, v.options(queue.Completed))
}

type cancelVerb struct {
	Entry  string `arg:"" complete:"cancellable-entry" help:"Entry to cancel, such as 42 or 42-45, or h1 for a held command."`
	Reason string `placeholder:"TEXT" empty:"" help:"Reason to record in the log."`
	cli.Yes
}

// Run cancels the entries on every node that has not done them.
func (v *cancelVerb) Run(c *cli.Context, server *local.Server) error {
	return entries.Cancel(c, server, entries.CancelOptions{Entry: v.Entry, Reason: v.Reason, Yes: v.Yes.Yes})
}
