package lbtool

import (
	"fmt"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/sys/lists"
)

type listVerb struct {
	cli.Output
}

// Run lists the policies.
func (v *listVerb) Run(c *cli.Context, b *balancing) error {
	return b.table().Write(c, v.Output, b.Setup.Policies)
}

type showVerb struct {
	cli.Output
	Service string `arg:"" complete:"policy" help:"Service name or port, or a group: web or mail."`
	VIP     string `name:"vip" placeholder:"IP" complete:"vip" help:"Virtual IP (default: the only one in each address family)."`
}

// Run shows policies one by one: a service may have one for each family.
func (v *showVerb) Run(c *cli.Context, b *balancing) error {
	policies, err := b.chosenPolicies([]string{v.Service}, v.VIP)
	if err != nil {
		return err
	}
	for i, p := range policies {
		if i > 0 && v.Human() {
			c.Printf("\n")
		}
		if err := b.table().Show(c, v.Output, p); err != nil {
			return err
		}
	}
	return nil
}

// table returns the columns of a policy.
func (b *balancing) table() cli.Table[lb.Policy] {
	return cli.Table[lb.Policy]{Singular: "policy", Plural: "policies", Empty: "no policies yet: iwx-lb add web", Columns: []cli.Column[lb.Policy]{
		{Name: "service", Value: func(p lb.Policy) any { return p.Name() }},
		{Name: "vip", Value: func(p lb.Policy) any { return p.VIP.String() }},
		{Name: "port", Value: func(p lb.Policy) any { return p.Port }},
		{Name: "scheduler", Value: func(p lb.Policy) any { return p.Scheduler }},
		{Name: "persistence", Value: func(p lb.Policy) any { return p.Persistence }},
		{Name: "forwarding", Value: func(p lb.Policy) any { return string(b.Setup.Forwarding(&p)) }},
		{Name: "server_port", Value: func(p lb.Policy) any {
			if p.ServerPort == p.Port {
				return nil
			}
			return p.ServerPort
		}, OmitIfEmpty: true},
		{Name: "weights", Value: func(p lb.Policy) any { // only those that were given
			var list []string
			for id, weight := range p.Weights {
				list = append(list, fmt.Sprintf("%s=%d", b.Name(id), weight))
			}
			slices.Sort(list)
			return list
		}, Wrap: true, OmitIfEmpty: true},
		{Name: "only", Value: func(p lb.Policy) any {
			return slices.Sorted(slices.Values(lists.Map(p.Only, b.Name)))
		}, Wrap: true, OmitIfEmpty: true},
		{Name: "fallback", Value: func(p lb.Policy) any { return string(p.Fallback) }},
		{Name: "one_server", Value: func(p lb.Policy) any { return p.OneServer }, Detail: true},
		{Name: "servers", Value: func(p lb.Policy) any { // all of them, each with its weight
			var list []string
			for _, s := range b.Servers {
				if p.HasMember(s.ID) {
					list = append(list, fmt.Sprintf("%s=%d", s.Name, p.Weight(s.ID)))
				}
			}
			return list
		}, Detail: true},
		{Name: "proxy_protocol", Value: func(p lb.Policy) any { return p.Check.Proxy }, Detail: true},
		{Name: "check", Value: func(p lb.Policy) any { return string(p.Check.Level) }},
		{Name: "check_host", Value: func(p lb.Policy) any { return p.Check.Host }, Detail: true},
		{Name: "check_path", Value: func(p lb.Policy) any { return p.Check.Path }, Detail: true},
		{Name: "check_status", Value: func(p lb.Policy) any { return p.Check.Status }, Detail: true},
		{Name: "interval", Value: func(p lb.Policy) any { return p.Check.Interval }, OmitIfNarrow: true},
		{Name: "connect_timeout", Value: func(p lb.Policy) any { return p.Check.Connect }, Detail: true},
		{Name: "timeout", Value: func(p lb.Policy) any { return p.Check.Timeout }, Detail: true},
		{Name: "fall", Value: func(p lb.Policy) any { return p.Check.Fall }, Detail: true},
		{Name: "rise", Value: func(p lb.Policy) any { return p.Check.Rise }, Detail: true},
		{Name: "slow_start", Value: func(p lb.Policy) any { return max(p.Check.Slow, 0) }, Detail: true},
	}}
}
