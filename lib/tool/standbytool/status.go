package standbytool

import (
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/takeover"
)

type statusVerb struct{ cli.Output }

// Run prints a verdict on the standby, and the conditions behind it.
func (v *statusVerb) Run(c *cli.Context) error {
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	name, list, err := takeover.Readiness(c, server)
	if err != nil {
		return err
	}
	switch {
	case !v.Human():
	case name == "":
		c.Printf("the cluster has no standby\n")
	case len(condition.NeedingAttention(list)) > 0:
		c.Printf("standby %s: needs attention\n", name)
	case slices.ContainsFunc(list, nodestatus.MirrorIsBehind):
		c.Printf("standby %s: the mirror is behind, so a failover may miss recent files\n", name)
	case condition.StateOf(list, condition.KindFailover) == nil:
		c.Printf("standby %s: ready to be promoted; automatic failover is off\n", name)
	default:
		c.Printf("standby %s: ready to be promoted\n", name)
	}
	type part = condition.Condition
	table := cli.Table[part]{Singular: "part", Plural: "parts", Columns: []cli.Column[part]{
		{Name: "part", Value: func(p part) any { return strings.TrimSpace(p.Kind + " " + p.Item) }},
		{Name: "state", Value: func(p part) any { return p.Mark() }},
		{Name: "since", Value: func(p part) any { return p.Since }, OmitIfEmpty: true},
		{Name: "detail", Value: func(p part) any { return p.Detail }, OmitIfEmpty: true, Wrap: true},
		{Name: "standby", Value: func(part) any { return name }, Detail: true},
		{Name: "conditions", Value: func(p part) any { return cli.Conditions([]part{p}, c.Now()) }, Detail: true},
	}}
	if err := table.Write(c, v.Output, list); err != nil {
		return err
	}
	return c.FinishStatus(v.Output, list)
}
