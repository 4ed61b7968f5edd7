package desired

import (
	"context"
	"net/netip"
	"slices"

	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// loadVisitors adds the bans and the limit on logins to a cluster.
func (c *Cluster) loadVisitors(ctx context.Context, s *local.Server) (err error) {
	if c.Bans, err = s.Store.Bans(ctx); err == nil {
		c.LimitsLogins, err = s.Store.LimitsLogins(ctx)
	}
	return err
}

// Protected is a network that is neither banned nor limited.
type Protected struct {
	netip.Prefix
	What string // for messages
}

// Protected returns the networks from which the cluster's own traffic comes, or that of many visitors.
func (c *Cluster) Protected() (list []Protected) {
	add := func(what string, networks ...netip.Prefix) {
		for _, p := range networks {
			if p.IsValid() {
				list = append(list, Protected{p, what})
			}
		}
	}
	server := func(what string, addrs ...netip.Addr) {
		outward, _ := c.outward(addrs[0])
		for _, addr := range slices.Concat(addrs, outward, c.Public(addrs...)) {
			add(what, host.Single(addr))
		}
	}
	server("the manager", c.ownAddress(), c.Identity.Manager.Addr(), c.Source6)
	for i := range c.Members {
		server("node "+c.Members[i].Name, c.Members[i].Address, c.Members[i].SourceAddr)
	}
	for _, addr := range c.Balancing.Addrs() {
		server("a virtual IP", addr)
	}
	add("the loopback address", conf.Prefixes("127.0.0.1 ::1")...)
	add("the CDN in lb.cdn", conf.Prefixes(c.Config.LB.CDN)...)
	add("a balancer in lb.proxies", c.Config.LB.TrustedProxies()...)
	return list
}

// visitorItems returns the items for bans and the limit on logins, which are the same on all servers. Bans leave out what
// has become protected since, such as a new node.
func (c *Cluster) visitorItems() (profile items) {
	if len(c.Bans) == 0 && !c.LimitsLogins {
		return profile
	}
	protected := lists.Map(c.Protected(), Protected.Masked)
	protected = outermost(slices.SortedFunc(slices.Values(protected), netip.Prefix.Compare))
	if c.LimitsLogins {
		profile.add(siteitem.ClientAddressItem(siteitem.NameLoginLimit, siteitem.ClientAddress{Balancers: protected}))
	}
	var banned []netip.Prefix
	var agents []string
	for _, b := range c.Bans {
		if b.Agent != "" {
			agents = append(agents, b.Agent)
		} else {
			banned = append(banned, b.Network)
		}
	}
	if agents != nil {
		profile.add(siteitem.ClientAddressItem(siteitem.NameAgentBans, siteitem.ClientAddress{Agents: agents}))
	}
	var blocked []netip.Prefix
	for _, p := range outermost(banned) {
		blocked = append(blocked, host.Subtract(p, protected)...)
	}
	if blocked != nil && !c.Sandboxed {
		profile.add(converge.Make(firewall.Kind, firewall.BansItem, firewall.Bans{Ports: lb.Ports(lb.Proxiable()), Networks: blocked}))
	}
	if blocked != nil && (c.Config.LB.CDN != "" || c.Balancing.External) { // Each change reloads the web servers.
		profile.add(siteitem.ClientAddressItem(siteitem.NameBans, siteitem.ClientAddress{Banned: blocked}))
	}
	return profile
}

// outermost removes the networks that are part of another from a sorted list.
func outermost(sorted []netip.Prefix) (list []netip.Prefix) {
	for _, p := range sorted {
		if len(list) == 0 || !list[len(list)-1].Overlaps(p) {
			list = append(list, p)
		}
	}
	return list
}
