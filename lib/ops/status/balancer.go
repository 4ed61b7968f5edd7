package status

import (
	"cmp"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// reportBalancer reports the pools and the self-tests of all servers, from one report of iwx-lb daemon.
func (r *inspection) reportBalancer() error {
	ctx, cancel := fault.WithTimeout(r.Ctx, hangLimit, "iwx-lb daemon")
	defer cancel()
	b := &client.Balancing{Server: r.Server}
	if err := b.Refresh(ctx); err != nil {
		return err
	}
	if len(b.Setup.Policies) == 0 || b.Setup.Stopped {
		r.Own = append(r.Own, client.SelfTests(r.Ctx, r.Server)...)
		return nil
	}
	report, daemonOff, err := balancer.Report(ctx, b)
	if err != nil {
		return fault.Hint(fault.ExplainTimeout(ctx, err), "%s", cmp.Or(fault.HintOf(err), r.Balancer().HungHint()))
	}
	if daemonOff { // That is a condition, but says nothing about the servers.
		r.failedChecks = append(r.failedChecks, "balancer")
	}
	r.Pools = balancer.Conditions(b, &report, daemonOff, r.newcomers())
	r.Own = append(r.Own, client.Findings(report.Findings)...)
	if !b.Setup.External {
		r.reportClientAddresses(&b.Setup, &report)
	}
	return nil
}

// joinTime is how long a node that has joined may take to enter the pools.
const joinTime = 15 * time.Second

// newcomers returns the names of the nodes that have joined within joinTime.
func (r *inspection) newcomers() (names []string) {
	for i := range r.Nodes {
		if wait.Since(r.Nodes[i].JoinedAt, r.Now()) < joinTime {
			names = append(names, r.Nodes[i].Name)
		}
	}
	return names
}

// reportClientAddresses reports the web servers that get connections from iwx's HAProxy, but not through their relays.
// A server whose relay fails gets none, which the balancer's own conditions report.
func (r *inspection) reportClientAddresses(setup *lb.Setup, report *lb.Report) {
	isProxied := func(p lb.Policy) bool {
		return p.Check.Kind.Web() && setup.Forwarding(&p) == lb.Proxy && !p.Check.Proxy
	}
	for _, m := range balancer.Members(report, nil) {
		policy := &m.Service.Policy
		if !isProxied(*policy) || m.Weight == 0 || m.Addr.Port() != policy.ServerPort {
			continue
		}
		c, found := r.bypassedRelay(m)
		if !found {
			continue
		}
		c.Kind, c.Item = condition.KindClientAddress, policy.Name()
		if m.Manager {
			c = c.Here()
		} else {
			c.Node = m.Name
		}
		if !slices.Contains(r.Own, c) { // A service may have several virtual IPs.
			r.Own = append(r.Own, c)
		}
	}
}

// bypassedRelay returns the condition of a member that HAProxy reaches at its ordinary port. That is the administrator's
// choice, and so only a note.
func (r *inspection) bypassedRelay(m balancer.Member) (c condition.Condition, found bool) {
	const consequence = "; rules by address that admit the manager now admit them"
	c = condition.Condition{State: "visitors appear as the manager", Advice: true}
	switch {
	case !r.Config.LB.ClientAddress:
		c.Detail = "lb.client_address is off" + consequence
	case m.Service.Policy.Check.Kind == health.HTTP: // It has that header.
		return c, false
	case m.Service.Policy.ServerPort != 443 || m.Service.Policy.Port != 443:
		c.Detail = "the policy has a --server-port, but no --proxy-protocol" + consequence
	default:
		return c, false // The balancer has yet to follow a change of the settings.
	}
	return c, true
}
