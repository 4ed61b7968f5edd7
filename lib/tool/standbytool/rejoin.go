package standbytool

import (
	"net/netip"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/conf"
)

// Rejoin is iwx-standby rejoin.
type Rejoin struct {
	File   string   `arg:"" optional:"" complete:"file" help:"File containing a token, or - for standard input (default: the token that the promotion created)."`
	Ignore []string `placeholder:"CHECK" complete:"check" help:"Continue even if this check fails, here or on the manager."`
	DryRun bool     `help:"Run the checks and show what would be done, without doing it."`
}

// Run makes a replaced manager the standby.
func (v *Rejoin) Run(c *cli.Context) error {
	token, err := local.ReadToken(c, v.File)
	if err != nil {
		return err
	}
	here, err := setup.Open(c, local.At(c))
	if err != nil {
		return err
	}
	if here.Config, err = conf.Load(c, here.Paths.Config); err != nil {
		return err
	}
	if here.Identity != nil {
		if err := here.ReadFacts(netip.Addr{}, netip.Addr{}); err != nil {
			return err
		}
	}
	return takeover.Rejoin(here, takeover.RejoinOptions{Token: token, Ignore: v.Ignore, DryRun: v.DryRun})
}
