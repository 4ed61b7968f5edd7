package lbtool

import (
	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/ops/balancer"
	"iwx/lib/sys/fault"
)

type diffVerb struct {
	cli.Output
}

// Run prints the operations that the engine needs to match the setup. The exit
// code is 3 if there are any.
func (v *diffVerb) Run(c *cli.Context, b *balancing) error {
	ops, err := balancer.Converge(c, b.Balancing, false)
	if err != nil {
		return err
	}
	table := cli.Table[lb.Operation]{Singular: "operation", Plural: "operations", Columns: []cli.Column[lb.Operation]{
		{Name: "operation", Value: func(o lb.Operation) any { return string(o.Verb) }},
		{Name: "service", Value: func(o lb.Operation) any { return o.Key.String() }},
		{Name: "server", Value: func(o lb.Operation) any { return o.Real.Name }},
		{Name: "address", Value: func(o lb.Operation) any {
			if !o.Addr.IsValid() {
				return nil // it is about the service
			}
			return o.Addr.String()
		}},
		{Name: "weight", Value: func(o lb.Operation) any {
			if o.Verb != lb.AddServer && o.Verb != lb.EditServer {
				return nil
			}
			return o.Real.Weight
		}},
		{Name: "why", Value: func(o lb.Operation) any { return o.Why }, Wrap: true, OmitIfEmpty: true},
	}}
	if err := table.Write(c, v.Output, ops); err != nil || len(ops) == 0 {
		return err
	}
	return cli.Exit(fault.Unhealthy)
}

type applyVerb struct {
	DryRun bool `help:"Only show what would be done."`
}

// Run makes the engine match the setup, as the daemon does by itself.
func (v *applyVerb) Run(c *cli.Context, b *balancing) error {
	ops, err := balancer.Converge(c, b.Balancing, !v.DryRun)
	if err != nil {
		return err
	}
	for i := range ops {
		c.Printf("%s\n", ops[i].String())
	}
	if len(ops) == 0 {
		c.Notef("%s matches the configuration; nothing changed", b.Setup.Engine)
	}
	return nil
}
