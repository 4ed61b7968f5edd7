package setuptool

import (
	"slices"

	"iwx/lib/cli"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type profileVerb struct {
	DryRun bool `help:"Show what would change, without changing it."`
}

// Run converges this server to its profile, as its daemon does all the time.
func (v *profileVerb) Run(c *cli.Context) error {
	here, err := setup.OpenSetUp(c, local.At(c))
	if err != nil {
		return err
	}
	if here.Config, err = conf.Load(c, here.Paths.Config); err != nil {
		return err
	}
	wanted, err := desired.Desired(c, here.Server)
	if err != nil {
		return err
	}
	if wanted.Version == "" {
		c.Notef("this node has not received a profile from its manager yet")
		here.WarnIfDown("it cannot receive one")
		return nil
	}

	// Apply the profile, and print the changes.
	converger := here.Converger()
	changes, err := converger.Plan(c, wanted.Document)
	if err != nil {
		return err
	}
	if v.DryRun {
		return here.PrintChanges(changes)
	}
	status, err := converger.Converge(c, wanted)
	if err != nil {
		return err
	}
	here.Poke() // the daemon reports the result to the manager
	for _, change := range changes {
		stillDiffers := func(r converge.Result) bool {
			return r.Kind == change.Item.Kind && r.Name == change.Item.Name && r.State != converge.StateOK
		}
		if change.Err == nil && !slices.ContainsFunc(status.Items, stillDiffers) {
			c.Notef("done: %s", change.Text)
		}
	}
	if err := desired.Faults(status); err != nil {
		return fault.Hint(err, "fix the cause, then run this command again or wait for the daemon to retry")
	}
	c.Notef("profile %s is applied: %s", status.Desired, human.Count(len(status.Items), "item", "items"))
	return nil
}
