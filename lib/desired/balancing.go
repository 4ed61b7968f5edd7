package desired

import (
	"cmp"
	"net/netip"
	"slices"

	"iwx/lib/converge"
	"iwx/lib/lb"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/pulse"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
)

// hasPolicy reports whether there is such a policy.
func (c *Cluster) hasPolicy(such func(*lb.Policy) bool) bool {
	return slices.ContainsFunc(c.Balancing.Policies, func(p lb.Policy) bool { return such(&p) })
}

// KindWatch is the kind of the item with the ports and virtual IPs of a node whose state the
// manager needs.
const KindWatch = "watch"

// Watched returns the content of the watch item in a profile.
func Watched(doc converge.Document) (w pulse.Watch, err error) {
	for _, item := range doc.Items {
		if item.Kind == KindWatch {
			return w, item.Decode(&w)
		}
	}
	return w, nil
}

// addEndpoint adds the item for a server's health endpoint, which an external balancer asks about
// the server's services.
func (c *Cluster) addEndpoint(profile *items, id string, addr netip.Addr) {
	if !c.Balancing.External || !addr.IsValid() {
		return
	}
	view := lb.View{Setup: c.Balancing, Servers: []lb.Server{{ID: id, Addrs: []netip.Addr{addr}}}}
	_, services := view.Desired()
	spec := endpoint.Spec{Listen: netip.AddrPortFrom(addr, uint16(c.Config.LB.EndpointPort)), Allow: c.endpointClients()}
	for i := range services {
		for _, m := range services[i].Members {
			s := endpoint.Service{Name: services[i].Policy.Name(), Addr: m.Addr, Check: services[i].Policy.Check, Drained: m.Draining}
			if m.Addr.IsValid() && !slices.Contains(spec.Services, s) {
				spec.Services = append(spec.Services, s)
			}
		}
	}
	profile.add(endpoint.Item(spec))
}

// endpointClients returns the networks that may use the health endpoint and check a web server without the
// name of a site: those of the settings, and the manager.
func (c *Cluster) endpointClients() []netip.Prefix {
	list := append(c.ownAddresses(), c.Config.LB.Allowed()...)
	for _, addr := range c.BalancedAt(c.ownAddress())[1:] {
		list = append(list, host.Single(addr), host.Single(cmp.Or(c.Source6, addr)))
	}
	slices.SortFunc(list, netip.Prefix.Compare)
	return slices.Compact(list)
}

// addRealIP adds an item for each service of a server that is behind a proxy, so that the service learns the
// addresses of its clients. addr is the server's address.
func (c *Cluster) addRealIP(profile *items, id string, addr netip.Addr) {
	var spec siteitem.ClientAddress
	switch {
	case c.Balancing.External:
		spec.Balancers = c.Config.LB.TrustedProxies()
	case c.Config.LB.ClientAddress:
		spec.Balancers = c.ownAddresses()
	}
	services := c.Balancing.ProxiedServices(id)
	if n := c.member(id); n == nil || n.Network != nil {
		web := siteitem.ClientAddress{CDN: conf.Prefixes(c.Config.LB.CDN)}
		if len(spec.Balancers) > 0 && len(services) > 0 && services[0].Name == "http" {
			web.Balancers, services = spec.Balancers, services[1:]
			web.Passthrough = !c.Balancing.External && c.hasPolicy(func(p *lb.Policy) bool { return p.ServerPort == 443 })
		}
		if len(web.CDN)+len(web.Balancers) > 0 {
			profile.add(siteitem.ClientAddressItem("http", web))
		}
	}
	if len(spec.Balancers) == 0 {
		return
	}
	for _, service := range services {
		spec.Listen = netip.AddrPort{}
		if port := service.ProxyPort(); port != 0 {
			if !addr.IsValid() {
				continue
			}
			spec.Listen = netip.AddrPortFrom(addr, port)
		}
		profile.add(siteitem.ClientAddressItem(service.Name, spec))
	}
}

// addDefaultHost adds the item with which the web server at addr answers health checks, and refuses other requests for
// unknown names. It leaves the item out if the administrator has set up a check that relies on the first site.
func (c *Cluster) addDefaultHost(profile *items, addr netip.Addr) {
	if !c.Sites || c.hasPolicy(func(p *lb.Policy) bool { return p.Check.FirstSite() }) {
		return
	}
	checkers := c.endpointClients()
	if c.Balancing.External && addr.IsValid() { // The server's own health endpoint checks it too.
		checkers = append(append(checkers, host.Single(addr)), c.Config.LB.TrustedProxies()...)
		if len(c.Config.LB.Allowed())+len(c.Config.LB.TrustedProxies()) == 0 { // The balancer could be anywhere.
			checkers = conf.Prefixes("0.0.0.0/1 128.0.0.0/1 ::/1 8000::/1") // Apache rejects /0.
		}
		slices.SortFunc(checkers, netip.Prefix.Compare)
	}
	profile.add(siteitem.ClientAddressItem(siteitem.NameDefaultHost, siteitem.ClientAddress{Balancers: slices.Compact(checkers), Secure: c.Secure}))
}

// ownAddresses returns the addresses from which the manager connects to servers. In a cluster on
// one machine, that is 127.0.0.1.
func (c *Cluster) ownAddresses() (list []netip.Prefix) {
	for _, addr := range []netip.Addr{c.Identity.Address, c.Identity.Manager.Addr()} {
		if !addr.IsValid() {
			continue
		}
		if addr.Is4() && addr.IsLoopback() {
			addr = netip.AddrFrom4([4]byte{127, 0, 0, 1})
		}
		list = append(list, host.Single(addr))
	}
	slices.SortFunc(list, netip.Prefix.Compare)
	return slices.Compact(list)
}
