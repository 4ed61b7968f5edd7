package desired

import (
	"cmp"
	"net/netip"
	"slices"

	"iwx/lib/converge"
	"iwx/lib/lb"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/pulse"
	"iwx/lib/lb/relay"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// hasPolicy reports whether there is such a policy.
func (c *Cluster) hasPolicy(such func(*lb.Policy) bool) bool {
	return slices.ContainsFunc(c.Balancing.Policies, func(p lb.Policy) bool { return such(&p) })
}

// KindWatch is the kind of the item with the ports and virtual IPs of a node whose state the
// manager needs.
const KindWatch = "watch"

// watchSpec is the content of the watch item.
type watchSpec struct {
	pulse.Watch
	Arrivals []netip.AddrPort `json:"arrivals,omitempty"` // see Cluster.Arrivals; only for a node that has the relay
}

// Watched returns the ports and addresses of the watch item in a profile.
func Watched(doc converge.Document) (pulse.Watch, error) {
	var spec watchSpec
	for _, item := range doc.Items {
		if item.Kind == KindWatch {
			err := item.Decode(&spec)
			return spec.Watch, err
		}
	}
	return spec.Watch, nil
}

// WatchApplier returns the applier of KindWatch. The daemon reads the item itself.
func WatchApplier() Applier { return Applier{Kind: KindWatch, Applier: Passive[watchSpec]{}} }

// ArrivalsOf returns Cluster.Arrivals from a node's profile.
func ArrivalsOf(items []converge.Item) []netip.AddrPort {
	return converge.SpecOf[watchSpec](items, KindWatch).Arrivals
}

// Arrivals returns the addresses at which the balancer's visitors reach the web server of the server at addr. That selects
// their virtual host by it.
func (c *Cluster) Arrivals(id string, addr netip.Addr) (list []netip.AddrPort) {
	relayed := lb.Ports(c.Relayed(id))
	for i := range c.Balancing.Policies {
		p := &c.Balancing.Policies[i]
		if !p.MayUse(id) || p.ServerPort != 80 && p.ServerPort != 443 {
			continue
		}
		at := cmp.Or(host.OfFamily(c.BalancedAt(addr), p.VIP), addr)
		switch {
		case c.Balancing.KeepsVIP(p) && !c.Balancing.External:
			at = p.VIP
		case slices.Contains(relayed, p.Port) && p.VIP.Is4() != addr.Is4():
			at = relay.StandIn(p.VIP.Is4())
		}
		list = lists.AppendNew(list, netip.AddrPortFrom(at, p.ServerPort))
	}
	return list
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
