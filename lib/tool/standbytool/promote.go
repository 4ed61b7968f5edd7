package standbytool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/fault"
)

// Promote is iwx-standby promote.
type Promote struct {
	Fenced  bool          `help:"Skip fencing: the manager is known to be powered off."`
	Force   bool          `help:"Continue even if the file mirror or the database replica is incomplete or outdated, or the last copy would take long."`
	Timeout time.Duration `aliases:"wait-timeout" default:"1m" placeholder:"TIME" help:"How long to wait for the other nodes, which may have newer entries."`
	DryRun  bool          `help:"Run the checks and show what would be done, without doing it."`
	Verbose bool          `help:"Print each step and the reason for it."`
	Until   string        `hidden:"" help:"Only switch over, and give up at this time, as iwx-reboot.service does for a manager that shuts down."`
}

// Run makes the standby the manager.
func (v *Promote) Run(c *cli.Context) error {
	options := takeover.PromoteOptions{Fenced: v.Fenced, Force: v.Force, Timeout: v.Timeout, DryRun: v.DryRun, Verbose: v.Verbose}
	if v.Until != "" {
		until, err := time.Parse(time.RFC3339, v.Until)
		if err != nil {
			err = fault.New(fault.Usage, "--until %.40q: expected a time such as 2027-01-02T15:04:05Z", v.Until)
			return fault.Hint(err, "iwx-standby promote --help")
		}
		options.Until = until
	}
	return onServer(c, func(here *setup.Host) error { return takeover.Promote(here, options) })
}
