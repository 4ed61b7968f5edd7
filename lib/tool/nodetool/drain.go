package nodetool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/ops/balancer/client"
)

type drainVerb struct {
	Name    string        `arg:"" complete:"node" help:"Name of the node."`
	Wait    bool          `help:"Wait until no connection is left."`
	Timeout time.Duration `placeholder:"TIME" help:"Wait no longer than this; it stays drained. Implies --wait."`
}

// Run drains the whole node; iwx-lb can drain a single service.
func (v *drainVerb) Run(c *cli.Context, b *client.Balancing) error {
	drain := client.Drain{Node: v.Name}
	if err := drain.Begin(c, b); err != nil {
		return err
	}
	if v.Wait || v.Timeout > 0 {
		return drain.Wait(c, b, v.Timeout)
	}
	if len(b.Setup.Policies) > 0 {
		b.Balancer().WarnIfDown(c, "nothing changes until it does")
	}
	return nil
}

type undrainVerb struct {
	Name string `arg:"" complete:"node" help:"Name of the node."`
}

// Run ends the drain.
func (v *undrainVerb) Run(c *cli.Context, b *client.Balancing) error {
	return client.Drain{Node: v.Name}.End(c, b)
}
