package lbtool

import (
	"iwx/lib/cli"
	"iwx/lib/lb"
)

type deleteVerb struct {
	cli.Yes
	Services []string `arg:"" name:"service" complete:"policy" help:"Service name or port, or a group: web or mail."`
	VIP      string   `name:"vip" placeholder:"IP" complete:"vip" help:"Virtual IP (default: the only one in each address family)."`
}

// Run deletes policies. Those that are not there are no error.
func (v *deleteVerb) Run(c *cli.Context, b *balancing) error {
	services, err := servicesOf(v.Services)
	if err != nil {
		return err
	}
	policies, err := b.policiesFor(services, v.VIP)
	if err != nil {
		return err
	}
	if policies == nil {
		c.Notef("no such policy; nothing changed")
		return nil
	}
	err = b.ConfirmChange(c, v.Yes.Yes, "delete "+policyNames(policies)+"?", func(setup *lb.Setup) error {
		for i := range policies {
			*setup = setup.Delete(policies[i].Key())
		}
		return nil
	})
	if err == nil {
		c.Notef("deleted %s", policyNames(policies))
	}
	return err
}
