// Package queuedtool has the command line of iwx-queued(8).
package queuedtool

import (
	"iwx/lib/cli"
	"iwx/lib/queued"
)

// Tool returns iwx-queued.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-queued",
		Summary:  "serve the command queue on the manager, or replay it on a node",
		Grammar:  func() any { return &grammar{} },
		Examples: map[string]string{"": "systemctl enable --now iwx-queued\niwx-queued --once"},
	}
}

type grammar struct {
	Once bool `help:"On a node: run the pending entries, report the results and exit (for cron)."`
}

// Daemon implements cli.Daemon.
func (*grammar) Daemon() {}

// Run runs the daemon.
func (g *grammar) Run(c *cli.Context) error { return queued.Run(c, g.Once) }
