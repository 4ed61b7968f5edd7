package setuptool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/takeover"
)

type promoteVerb struct {
	Fenced  bool          `help:"The manager is off for certain: do not ask."`
	Force   bool          `help:"Go on although the mirror of the sites' files is incomplete or old, or the replica of the databases."`
	Timeout time.Duration `default:"1m" placeholder:"TIME" help:"How long to wait for the other nodes, which may have later entries."`
	DryRun  bool          `help:"Make the checks, print what would be done, and do nothing."`
	Verbose bool          `help:"Print each step and the reason for it."`
}

// Run makes the standby the manager.
func (v *promoteVerb) Run(c *cli.Context) error {
	here, err := setup.OpenSetUp(c)
	if err != nil {
		return err
	}
	return takeover.Promote(here, takeover.PromoteOptions(*v))
}
