package nodetool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/ops/balancer/client"
)

type drainVerb struct {
	Name string `arg:"" complete:"server" help:"Node name, list or pattern."`
	cli.Except
	Wait    bool          `help:"Wait until all connections have closed."`
	Timeout time.Duration `name:"wait-timeout" placeholder:"TIME" help:"Maximum time to wait; the node stays drained. Implies --wait."`
}

// Run drains whole nodes; iwx-lb can drain a single service.
func (v *drainVerb) Run(c *cli.Context, b *client.Balancing) error {
	drains, err := b.Drains(v.Name, v.Exclude)
	if err != nil {
		return err
	}
	if err := drains.Begin(c, b); err != nil {
		return err
	}
	if v.Wait || v.Timeout > 0 {
		return drains.Wait(c, b, v.Timeout)
	}
	if len(b.Setup.Policies) > 0 {
		b.Balancer().WarnIfDown(c, "changes will take effect once it is running")
	}
	return nil
}

type undrainVerb struct {
	Name string `arg:"" complete:"server" help:"Node name, list or pattern."`
	cli.Except
}

// Run ends the drain.
func (v *undrainVerb) Run(c *cli.Context, b *client.Balancing) error {
	drains, err := b.Drains(v.Name, v.Exclude)
	if err != nil {
		return err
	}
	return drains.End(c, b)
}
