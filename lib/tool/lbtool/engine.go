package lbtool

import (
	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/ops/balancer/engines"
)

type engineVerb struct {
	cli.Output
	Name string `arg:"" optional:"" complete:"engine" journal:"if-set" help:"Engine to switch to: ipvs or haproxy."`
}

// Run lists the engines. With a name, it switches to that engine, if it is usable and supports all policies,
// and waits until the engine has them.
func (v *engineVerb) Run(c *cli.Context, b *balancing) error {
	if v.Name == "" {
		return cli.Table[lb.Ability]{Singular: "engine", Plural: "engines", Columns: []cli.Column[lb.Ability]{
			{Name: "engine", Value: func(a lb.Ability) any { return a.Engine }},
			{Name: "chosen", Value: func(a lb.Ability) any { return a.Engine == b.Setup.Engine }},
			{Name: "schedulers", Value: func(a lb.Ability) any { return a.Schedulers }, Wrap: true},
			{Name: "forwarding", Value: func(a lb.Ability) any { return forwardings(a) }},
		}}.Write(c, v.Output, lb.Abilities())
	}
	err := engines.Choose(c, b.Balancing, v.Name)
	if err == nil {
		b.warnSplitClients(c, b.Setup.Policies)
	}
	return err
}
