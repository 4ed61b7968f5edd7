package lbtool

import (
	"slices"

	"iwx/lib/cli"
	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/balancer"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/panics"
	"iwx/lib/tool/view"
)

type probeVerb struct {
	cli.Output
	What []string `arg:"" optional:"" complete:"probe" help:"Probe only these servers and services."`
}

// probed is the result of probing a server's service.
type probed struct {
	health.Target
	policy *lb.Policy
	server string
	health.Result
}

// Run probes every service on every server once, at the same time, and changes
// nothing. The exit code is 3 when one does not answer as it should.
func (v *probeVerb) Run(c *cli.Context, b *balancing) error {
	var ids []string
	var ports []uint16
	for _, word := range v.What {
		if id, err := b.Find(word); err == nil {
			ids = append(ids, id)
			continue
		}
		services, err := servicesOf([]string{word})
		if err != nil {
			return fault.Hint(fault.New(fault.Failed, "%q is neither a server nor a service", word), "iwx-lb status")
		}
		ports = append(ports, lb.Ports(services)...)
	}
	servers, err := balancer.ReadServers(c, b.Server, c.Now)
	if err != nil {
		return err
	}

	// Probe the services on the servers that were named, or all.
	var list []probed
	for i := range b.Setup.Policies {
		p := &b.Setup.Policies[i]
		if ports != nil && !slices.Contains(ports, p.Port) {
			continue
		}
		one := b.Setup
		one.Policies = b.Setup.Policies[i : i+1]
		for _, target := range lb.Targets(one, servers) {
			if p.HasMember(target.Host) && (ids == nil || slices.Contains(ids, target.Host)) {
				list = append(list, probed{Target: target, policy: p, server: b.Name(target.Host)})
			}
		}
	}
	prober := &health.Prober{Now: c.Now}
	probe := func(i int) error { list[i].Result = prober.Probe(c, list[i].Target); return nil }
	for i, err := range panics.Each(len(list), len(list), probe) {
		if err != nil {
			list[i].Result = health.Result{Outcome: health.Unprobed, Reason: err.Error(), At: c.Now()}
		}
	}
	if err := probeTable().Write(c, v.Output, list); err != nil {
		return err
	}
	var failed []condition.Condition
	for _, p := range list {
		if p.Outcome.Up() {
			continue
		}
		one := condition.Condition{Kind: condition.KindPool, Item: p.policy.Name(), Node: p.server, Severity: condition.Failed}
		if p.Silent() {
			one.Hint = nodestatus.SilentHint
		}
		failed = append(failed, one)
	}
	return c.FinishStatus(v.Output, failed)
}

// probeTable returns the columns of a probe.
func probeTable() cli.Table[probed] {
	return cli.Table[probed]{Singular: "probe", Plural: "probes", Empty: "nothing to probe: iwx-lb list", Columns: []cli.Column[probed]{
		{Name: "service", Value: func(p probed) any { return p.policy.Name() }},
		{Name: "vip", Value: func(p probed) any { return p.policy.VIP.String() }},
		{Name: "server", Value: func(p probed) any { return p.server }},
		{Name: "address", Value: func(p probed) any { return p.Addr.String() }},
		{Name: "result", Value: func(p probed) any {
			level := human.Bad
			if p.Outcome == health.OK {
				level = human.Good
			} else if p.Outcome.Up() {
				level = human.Warn
			}
			return human.Mark{Text: string(p.Outcome), Level: level}
		}},
		{Name: "took", Value: func(p probed) any { return p.Took }, OmitIfNarrow: true},
		{Name: "error", Value: func(p probed) any { return p.Reason }, Wrap: true, OmitIfEmpty: true},
	}}
}

type preflightVerb struct {
	cli.Output
}

// Run prints whether services can be balanced here. The exit code is 3 when a check fails.
func (v *preflightVerb) Run(c *cli.Context, b *balancing) error {
	checks, err := balancer.Preflight(c, b.Balancing)
	if err != nil {
		return err
	}
	return view.Checks(c, v.Output, checks, "services can be balanced here", "services cannot be balanced here")
}
