package standbytool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/takeover"
)

// Promote is iwx-standby promote.
type Promote struct {
	Fenced  bool          `help:"Skip fencing: the manager is known to be powered off."`
	Force   bool          `help:"Continue even if the file mirror or the database replica is incomplete or outdated, or the last copy would take long."`
	Timeout time.Duration `aliases:"wait-timeout" default:"1m" placeholder:"TIME" help:"How long to wait for the other nodes, which may have newer entries."`
	DryRun  bool          `help:"Run the checks and show what would be done, without doing it."`
	Verbose bool          `help:"Print each step and the reason for it."`
	Until   time.Time     `hidden:"" help:"Only switch over, and give up at this time, as iwx-reboot.service does for a manager that shuts down."`
}

// Run makes the standby the manager.
func (v *Promote) Run(c *cli.Context) error {
	options := takeover.PromoteOptions{Fenced: v.Fenced, Force: v.Force, Timeout: v.Timeout, DryRun: v.DryRun, Verbose: v.Verbose, Until: v.Until}
	return onServer(c, func(here *setup.Host) error { return takeover.Promote(here, options) })
}
