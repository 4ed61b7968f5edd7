package nodetool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/node/maintenance"
)

type upgradeVerb struct {
	Names      []string      `arg:"" name:"name" optional:"" complete:"server" help:"Server names or patterns (nodes or the manager)."`
	All        bool          `xor:"mode" help:"Upgrade all servers; the standby becomes the manager."`
	KeepConfig bool          `help:"Keep edited configuration files instead of stopping when dpkg asks about one."`
	Timeout    time.Duration `aliases:"wait-timeout" default:"30m" placeholder:"TIME" help:"How long to wait for each step."`
	DryRun     bool          `xor:"dry" help:"Run the checks and show the plan."`
	Follow     bool          `xor:"mode" journal:"no" help:"Show the progress of the current run, or why the last one stopped."`
	Cancel     bool          `xor:"mode,dry" help:"Stop the current run, or dismiss the error of the last one."`
	cli.Except
	cli.Yes

	Stage bool `xor:"mode,dry" hidden:"" help:"Carry out the manager's order on standard input, on this server."`
}

// Run shows the plan, starts it, and follows it.
func (v *upgradeVerb) Run(c *cli.Context) error {
	if v.Stage {
		return maintenance.Stage(c, local.At(c), c.Stdin, c.Stdout)
	}
	o := maintenance.Options{Names: v.Names, Timeout: v.Timeout, Upgrade: true, KeepConfig: v.KeepConfig}
	return rolling{"upgrade", o, v.Exclude, v.All, v.DryRun, v.Follow, v.Cancel, v.Yes.Yes}.run(c)
}
