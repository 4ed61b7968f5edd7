package lbtool

import (
	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/sys/fault"
	"slices"
)

type editVerb struct {
	Services []string `arg:"" name:"service" complete:"policy" help:"Service name or port, or a group: web or mail."`
	VIP      string   `name:"vip" placeholder:"IP" complete:"vip" help:"Virtual IP (default: the only one in each address family)."`
	policyFlags
}

// Run changes policies, all or none; what no flag names stays as it is.
func (v *editVerb) Run(c *cli.Context) error {
	if !v.anyGiven() {
		return fault.Hint(fault.New(fault.Usage, "no changes specified"), "iwx-lb edit --help")
	}
	b, err := open(c)
	if err != nil {
		return err
	}
	policies, err := b.chosenPolicies(v.Services, v.VIP)
	if err != nil {
		return err
	}
	if err := v.checkDelivery(c, b, policies); err != nil {
		return err
	}
	var edited []lb.Policy
	err = b.Change(c, func(setup *lb.Setup) error {
		edited = nil
		for _, p := range policies {
			if now := setup.Policy(p.Key()); now != nil {
				p = *now // what somebody else has changed meanwhile stays
			}
			if err := v.apply(b, &p); err != nil {
				return err
			}
			next, changed, err := setup.Edit(p, slices.Concat(b.Servers, b.Replaced))
			if err != nil {
				return err
			}
			*setup = next
			if changed {
				edited = append(edited, p)
			}
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case edited == nil:
		c.Notef("%s: already up to date; nothing changed", policyNames(policies))
	default:
		c.Notef("changed %s", policyNames(edited))
		v.warnUnusedHTTPFlags(c, edited)
		v.warnPersistence(c, edited)
		b.warnSplitClients(c, edited)
		b.warnIdle(c)
	}
	return nil
}
