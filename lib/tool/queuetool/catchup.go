package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/queue/catchup"
)

type catchUpVerb struct {
	Skip   []uint64 `placeholder:"ENTRY" complete:"entry" help:"Skip this entry instead of running it."`
	Retry  bool     `help:"Run an entry again whose outcome is unknown."`
	DryRun bool     `help:"List the entries without running them."`
}

// Run runs the entries that this manager missed before it took over.
func (v *catchUpVerb) Run(c *cli.Context, server *local.Server) error {
	return catchup.Run(c, server, catchup.Options{Skip: v.Skip, Retry: v.Retry, DryRun: v.DryRun})
}
