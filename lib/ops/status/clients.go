package status

import (
	"context"
	"fmt"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/site"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/wait"
)

// proxyGrace is how long HAProxy may use a server's normal port, after a start or a change, before that is a warning.
const proxyGrace = time.Minute

// reportClientAddresses reports the servers on which all visitors of a web service appear as the manager. The servers
// themselves report single virtual hosts. An unreadable balancer has conditions of its own.
func (r *inspection) reportClientAddresses() {
	ctx, cancel := context.WithTimeout(r.Ctx, askLimit)
	defer cancel()
	b := &client.Balancing{Server: r.Server}
	err := b.Refresh(ctx)
	isProxied := func(p lb.Policy) bool {
		return p.Check.Kind.Web() && (b.Setup.External || b.Setup.Forwarding(&p) == lb.Proxy && !p.Check.Proxy)
	}
	if err != nil || b.Setup.Stopped && !b.Setup.External || !slices.ContainsFunc(b.Setup.Policies, isProxied) {
		return
	}
	report, _, err := balancer.Report(ctx, b)
	if err != nil {
		return
	}
	for _, m := range balancer.Members(&report, nil) {
		if !isProxied(m.Service.Policy) {
			continue
		}
		c, found := r.hiddenVisitors(m)
		if b.Setup.External {
			c, found = r.hiddenBehindExternal(m)
		}
		if !found {
			continue
		}
		c.Kind, c.Item = condition.KindClientAddress, m.Service.Policy.Name()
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

// hiddenVisitors returns the condition of a member that gets connections from iwx's HAProxy, but no client addresses.
// What the administrator has chosen, and what is about to end, is only a note.
func (r *inspection) hiddenVisitors(m balancer.Member) (c condition.Condition, found bool) {
	policy := &m.Service.Policy
	service := webService(policy)
	item := r.clientAddressItem(m, service.Name)
	isHTTP := service.ProxyPort() == 0
	informed := m.Addr.Port() == service.ProxyPort()
	if isHTTP {
		informed = item.State == converge.StateOK && r.Config.LB.ClientAddress // The item may exist only for a CDN.
	}
	if m.Weight == 0 || informed {
		return c, false
	}

	now := r.Now()
	settled := wait.Since(time.UnixMilli(item.Since), now) > proxyGrace && wait.Since(m.Verdict.Since, now) > proxyGrace
	c = condition.Condition{State: "visitors appear as the manager", Advice: true}
	switch {
	case !r.Config.LB.ClientAddress:
		c.Detail = "lb.client_address is off"
	case !isHTTP && policy.ServerPort != service.Port:
		c.Detail = "the policy has a --server-port, but no --proxy-protocol"
	case item.State == converge.StateFailed || item.State == converge.StateNeedsUpgrade:
		c.Advice, c.Severity = false, condition.Warning
		c.Detail = "the item client-address " + service.Name + " is not applied"
		c.Hint = "fix the cause, then run on {node}: iwx-cluster-setup profile"
	case item.State == converge.StateOK && m.ProxyFailure.Outcome == health.Failed:
		c.Advice, c.Severity = false, condition.Warning
		c.Detail = fmt.Sprintf("port %d fails its check: %s", service.ProxyPort(), m.ProxyFailure.Reason)
		c.Hint = fmt.Sprintf("if the default virtual host refuses the check, name one of your sites: "+
			"iwx-lb edit %s --vip %s --check-host NAME", policy.Name(), policy.VIP)
	case item.State == converge.StateOK && settled:
		c.Advice, c.Severity = false, condition.Warning
		c.Detail = fmt.Sprintf("port %d fails its check", service.ProxyPort())
		if m.ProxyFailure.Reason != "" {
			c.Detail += ": " + m.ProxyFailure.Reason
		}
		c.Hint = fmt.Sprintf("check that the web server on {node} listens on port %d, and that no firewall blocks it", service.ProxyPort())
	default:
		c.Detail = "the server does not receive their addresses yet"
	}
	c.Detail += "; " + site.AdmitsVisitors("the manager")
	if !isHTTP && r.Config.LB.ClientAddress && r.clientAddressItem(m, "http").State == converge.StateOK {
		c.Detail += "; in virtual hosts that do not include iwx's .listen files, they " + site.ChooseAddress
	}
	return c, true
}

// hiddenBehindExternal returns the condition of a member whose item has failed behind an external balancer. iwx cannot
// see which port that uses.
func (r *inspection) hiddenBehindExternal(m balancer.Member) (c condition.Condition, found bool) {
	service := webService(&m.Service.Policy)
	if r.clientAddressItem(m, service.Name).State != converge.StateFailed {
		return c, false
	}
	c = condition.Condition{
		State: "visitors appear as the balancer", Severity: condition.Warning,
		Detail: "the item client-address " + service.Name + " is not applied; " + site.AdmitsVisitors("the balancer"),
		Hint:   "fix the cause, then run on {node}: iwx-cluster-setup profile",
	}
	if service.ProxyPort() != 0 {
		c.Detail += fmt.Sprintf(", and a balancer that uses port %d cannot connect", service.ProxyPort())
		if r.clientAddressItem(m, "http").State == converge.StateOK {
			c.Detail += "; if it passes TLS through to port 443, visitors " + site.ChooseAddress
		}
	}
	return c, true
}

// webService returns HTTP or HTTPS, whichever a policy for one of them speaks.
func webService(p *lb.Policy) lb.Service {
	services := lb.Group("web")
	if p.Check.Kind.TLS() {
		return services[1]
	}
	return services[0]
}

// clientAddressItem returns a member's last result for the item of a service. It is zero if there is none.
func (r *inspection) clientAddressItem(m balancer.Member, service string) converge.Result {
	var results []converge.Result
	if m.Manager {
		results = r.Profile.Items
	}
	for i := range r.Nodes {
		if node := &r.Nodes[i]; node.ID == m.Server && node.Status.Profile != nil {
			results = node.Status.Profile.Items
		}
	}
	for _, result := range results {
		if result.Kind == siteitem.KindClientAddress && result.Name == service && !result.Removal {
			return result
		}
	}
	return converge.Result{}
}
