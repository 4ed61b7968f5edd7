package setuptool

import (
	"net/netip"

	"iwx/lib/cli"
	"iwx/lib/cluster/join"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
)

type rejoinVerb struct {
	File   string   `arg:"" optional:"" complete:"file" help:"File containing a token, or - for standard input (default: the token that the promotion created)."`
	Ignore []string `placeholder:"CHECK" complete:"check" help:"Continue even if this check fails, here or on the manager."`
	DryRun bool     `help:"Run the checks and show what would be done, without doing it."`
}

// Run makes a replaced manager the standby.
func (v *rejoinVerb) Run(c *cli.Context) error {
	if err := checkArgument(v.File); err != nil {
		return err
	}
	options := takeover.RejoinOptions{Ignore: v.Ignore, DryRun: v.DryRun}
	if v.File != "" {
		text, source, err := c.ReadInput(v.File, maxToken)
		if err != nil {
			return fault.WithCode(err, fault.Failed)
		}
		token, err := join.ParseToken(string(text))
		if err != nil {
			return fault.Errorf("%s: %w", source, err)
		}
		options.Token = &token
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
	return takeover.Rejoin(here, options)
}
