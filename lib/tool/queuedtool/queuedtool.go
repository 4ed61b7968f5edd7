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
		Summary:  "serve the command queue, or replay it",
		Grammar:  func() any { return &grammar{} },
		Examples: map[string]string{"": "systemctl enable --now iwx-queued\niwx-queued --once"},
	}
}

type grammar struct {
	Once bool `help:"Node: replay what is due, report it and exit; for cron."`
}

// Daemon implements cli.Daemon.
func (*grammar) Daemon() {}

// Run runs the daemon.
func (g *grammar) Run(c *cli.Context) error { return queued.Run(c, g.Once) }
