package setuptool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
)

type resetVerb struct {
	cli.Yes
	Local  bool `help:"On a node: do not notify the manager. Use this on a clone, so that the original stays a node."`
	Force  bool `help:"Reset a manager even if it still has nodes."`
	DryRun bool `help:"Show what would be undone, without doing it."`
}

// Run undoes the setup of this server.
func (v *resetVerb) Run(c *cli.Context) error {
	here, err := setup.Open(c, local.At(c))
	if err != nil {
		return err
	}
	return here.Reset(setup.ResetOptions{Yes: v.Yes.Yes, Local: v.Local, Force: v.Force, DryRun: v.DryRun})
}
