package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/queue/catchup"
	"iwx/lib/ops/queue/entries"
)

type catchUpVerb struct {
	Skip   []string `placeholder:"ENTRY" complete:"overdue-entry" help:"Skip this entry instead of running it."`
	Retry  bool     `help:"Run an entry again whose outcome is unknown."`
	DryRun bool     `help:"List the entries without running them."`
}

// Run runs the entries that this manager missed before it took over.
func (v *catchUpVerb) Run(c *cli.Context, server *local.Server) error {
	options := catchup.Options{Retry: v.Retry, DryRun: v.DryRun}
	for _, text := range v.Skip {
		names, err := entries.Find(c, server, text)
		if err != nil {
			return err
		}
		for _, name := range names {
			options.Skip = append(options.Skip, name.Seq)
		}
	}
	return catchup.Run(c, server, options)
}
