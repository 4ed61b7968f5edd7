package lbtool

import (
	"net/netip"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/lb/export"
	"iwx/lib/ops/balancer"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
)

type exportVerb struct {
	Format   string `enum:"haproxy,keepalived,nginx,json" default:"json" placeholder:"FORMAT" help:"Output format: haproxy, keepalived, nginx or json."`
	Endpoint *bool  `negatable:"" help:"Check the servers' health endpoints instead of their services (default: if they admit a balancer)."`
}

// Run prints the policies and their servers as the configuration of an external balancer. It changes nothing.
func (v *exportVerb) Run(c *cli.Context, b *balancing) error {
	if len(b.Setup.Policies) == 0 {
		return fault.Hint(fault.New(fault.Failed, "nothing to export: no services are balanced"), "iwx-lb add web")
	}
	useEndpoint := v.useEndpoint(c, b)
	servers, err := balancer.ReadServers(c, b.Server, c.Now)
	if err != nil {
		return err
	}
	for i := range servers {
		servers[i].Relay = lb.Relay{} // PassClientAddresses decides whether this balancer can use them.
	}
	view := lb.View{Setup: b.Setup, Servers: servers, Now: c.Now()}
	plan := &export.Plan{Cluster: b.Identity.ClusterName, Managers: servers[0].Addrs}
	_, plan.Services = view.Desired()
	for i := range plan.Services {
		p := &plan.Services[i].Policy
		p.Forwarding = b.Setup.Forwarding(p)
	}
	cdn := conf.Prefixes(b.Config.LB.CDN)
	if slices.ContainsFunc(b.Config.LB.TrustedProxies(), func(p netip.Prefix) bool { return slices.Contains(cdn, p) }) {
		plan.CDN = cdn
	}
	if plan.Sites, err = b.Store.RoutedSites(c, &b.Setup); err != nil {
		return err
	}
	if useEndpoint {
		plan.Endpoint = uint16(b.Config.LB.EndpointPort)
	}
	if v.Format == "haproxy" || v.Format == "nginx" {
		plan.PassClientAddresses(v.Format, b.Setup.External && len(b.Config.LB.TrustedProxies()) > 0, len(cdn) > 0)
	}
	b.WarnAll(plan.Warnings)
	data, err := plan.Config(v.Format)
	if err != nil {
		return err
	}
	return c.PrintFile(string(data))
}

// useEndpoint reports whether the exported balancer checks the health endpoints, where it learns of drains. Without a
// flag, it does if they are running and admit it. Otherwise useEndpoint says how to get there.
func (v *exportVerb) useEndpoint(c *cli.Context, b *balancing) bool {
	if v.Endpoint != nil {
		if *v.Endpoint && !b.Setup.External {
			c.Notef("hint: the health endpoints are not enabled yet: iwx-lb external on")
		}
		return *v.Endpoint
	}
	if !b.Setup.External || v.Format == "nginx" { // nginx has no health checks.
		return false
	}
	if len(b.Config.LB.Allowed()) == 0 {
		c.Notef("this balancer will ignore drains, because the health endpoints admit only the manager")
		c.Hint("admit it, and export again: iwx-cluster-setup config set lb.endpoint_allow=IP")
		return false
	}
	return true
}
