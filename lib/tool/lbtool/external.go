package lbtool

import (
	"errors"

	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/lb/haproxy"
	"iwx/lib/sys/human"
)

type externalVerb struct {
	Switch string `arg:"" enum:"on,off" help:"Use an external balancer (on) or the built-in one (off)."`
}

// Run sets who balances, and waits until the daemons have applied that. Repeating it is no error.
func (v *externalVerb) Run(c *cli.Context, b *balancing) error {
	on := v.Switch == "on"
	if b.Setup.External == on {
		c.Notef("external balancing is already %s; nothing changed", v.Switch)
		return nil
	}
	if !on && b.Setup.RoutesBySite() {
		if err := haproxy.Available(b.Paths, true); err != nil {
			return err
		}
	}
	err := b.Change(c, func(setup *lb.Setup) error {
		setup.External = on
		return nil
	})
	if err != nil {
		return err
	}
	if on {
		port := b.Config.LB.EndpointPort
		c.Notef("external balancing is on: iwx no longer configures an engine or holds virtual IPs; the manager and %s report service health on port %d",
			human.Count(len(b.Servers)-1, "node", "nodes"), port)
		if len(b.Config.LB.Allowed()) == 0 {
			c.Notef("hint: only the manager can connect to that port; set [lb] endpoint_allow in %s, then run systemctl reload iwx-queued", b.Paths.Config)
		}
		c.Notef("hint: to configure the balancer: iwx-lb export --format haproxy")
	} else {
		c.Notef("external balancing is off: iwx is balancing %s again, and the health endpoints are closed",
			human.Count(len(b.Setup.Policies), "service", "services"))
	}
	if b.Balancer().WarnIfDown(c, "the change will take effect once it is running") {
		return b.AwaitVIPs(c)
	}
	return errors.Join(b.AwaitEngine(c), b.AwaitVIPs(c))
}
