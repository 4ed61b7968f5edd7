package desired

import (
	"context"
	"net/netip"
	"slices"
	"strconv"

	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// LoadAddresses is Load without backups and zones.
func LoadAddresses(ctx context.Context, s *local.Server) (*Cluster, error) {
	members, err := loadMembers(ctx, s)
	if err != nil {
		return nil, err
	}
	c, err := load(ctx, s, members)
	if err != nil {
		return nil, err
	}
	return c, c.loadVisitors(ctx, s)
}

// outward returns host.Outward for the server with a cluster address, and whether it has an IPv6 default route.
func (c *Cluster) outward(addr netip.Addr) (list []netip.Addr, routesIPv6 bool) {
	if addr == c.ownAddress() {
		return c.Outward, c.Source6.IsValid()
	}
	for i := range c.Members {
		if n := &c.Members[i]; n.Address == addr && n.Network != nil {
			return n.Network.Outward[:min(2, len(n.Network.Outward))], !n.Network.NoIPv6
		}
	}
	return nil, false
}

// Public returns the addresses under which the world knows servers and virtual IPs: those in the settings, or else the
// public ones of the default routes. An address stands for itself if it is public, or if nothing replaces it.
func (c *Cluster) Public(addrs ...netip.Addr) (list []netip.Addr) {
	for _, addr := range addrs {
		found := c.Config.Cluster.Public(addr)
		if found == nil {
			found = []netip.Addr{addr}
			outward, routesIPv6 := c.outward(addr)
			for _, other := range outward {
				switch other = append(c.Config.Cluster.Public(other), other)[0]; {
				case !host.IsPublic(other) || other.Zone() != "" || other.Is6() && !routesIPv6:
				case other.Is4() != addr.Is4():
					found = append(found, other)
				case !host.IsPublic(addr):
					found[0] = other
				}
			}
		}
		list = lists.AppendNew(list, found...)
	}
	return list
}

// Unpublished returns the servers and virtual IPs that have only a private address, and whether any has a public one.
// It leaves out the virtual IPs that are not for the sites and mail.
func (c *Cluster) Unpublished() (private []string, anyPublic bool) {
	var forVisitors []netip.Addr
	for _, vip := range c.Balancing.VIPs {
		isBalanced := vip.Publish != lb.PublishOff && c.balances(vip.Addr, "http", "https", "smtp")
		if isBalanced || c.PublishedFor(vip.Addr) != nil {
			forVisitors = append(forVisitors, vip.Addr)
		}
	}
	servers := append([]netip.Addr{c.ownAddress()}, c.memberAddresses()...)
	for _, addr := range c.Public(slices.Concat(forVisitors, servers)...) {
		if !host.IsPublic(addr) {
			private = append(private, addr.String())
		}
	}
	return private, slices.ContainsFunc(c.Public(slices.Concat(c.Balancing.Addrs(), servers)...), host.IsPublic)
}

// BalancedAt returns the addresses at which the engine reaches the server with a cluster address. IPVS cannot change
// the IP version, so it needs a second one for virtual IPs of the other version.
func (c *Cluster) BalancedAt(addr netip.Addr) []netip.Addr {
	list := []netip.Addr{addr}
	outward, _ := c.outward(addr)
	for _, other := range outward {
		if b := &c.Balancing; other.Is4() != addr.Is4() && b.Engine == "ipvs" && !b.External && host.OfFamily(b.Addrs(), other).IsValid() {
			list = append(list, other)
		}
	}
	return list
}

// databasePort returns the port of the cluster's own MariaDB, or nothing.
func (c *Cluster) databasePort() []uint16 {
	name, text := c.Config.Database.Endpoint()
	own := c.Config.Database.Login == "" || name == c.Identity.Manager.Addr().String() || name == c.ownAddress().String()
	if port, _ := strconv.ParseUint(text, 10, 16); name != "" && own {
		return []uint16{uint16(port)}
	}
	return nil
}

// PortsInUse returns the TCP ports of the manager that visitors and nodes cannot do without.
func (c *Cluster) PortsInUse() []uint16 {
	ports, nodes := append([]uint16{}, c.databasePort()...), len(c.Members) > 0
	for port, used := range map[uint16]bool{
		80: c.Sites, 443: c.Secure, 25: c.Mail.Revision != "", c.Identity.Manager.Port(): nodes,
		firewall.NFS: c.Config.Storage.Enabled && c.Config.Storage.Server == "",
	} {
		if used {
			ports = append(ports, port)
		}
	}
	return append(ports, lists.Map(c.Balancing.Policies, func(p lb.Policy) uint16 { return p.Port })...)
}

// addFirewall closes the internal ports of a server, and port 25 to its sites. It comes first, so that it admits a new node
// before the exports do.
func (c *Cluster) addFirewall(profile *items, id string) {
	if c.Sandboxed {
		return
	}
	spec := firewall.Spec{Allow: c.admitted(), Ports: lb.ProxyPorts(c.Balancing.ProxiedServices(id))}
	opensPorts := c.Config.Storage.Enabled || c.Config.Database.Server != "" || len(spec.Ports) > 0
	switch {
	case c.Config.Cluster.Firewall:
		spec.Ports = append(c.databasePort(), spec.Ports...)
		profile.add(converge.Make(firewall.Kind, firewall.InternalItem, spec))
	case c.Config.Cluster.CloseOwnPorts && opensPorts:
		spec.OwnOnly = true
		spec.OwnDatabase = 3306 // MariaDB listens before database.server is set, and after that has moved elsewhere.
		if ports := c.databasePort(); len(ports) > 0 {
			spec.OwnDatabase = ports[0]
		}
		profile.add(converge.Make(firewall.Kind, firewall.InternalItem, spec))
	}
	if c.Config.Mail.BlockDirectSMTP && c.Sites {
		profile.add(converge.Make(firewall.Kind, firewall.SMTPItem, firewall.SMTP{UIDs: c.siteUIDs(), Allow: c.allAddresses()}))
	}
}

// admitted returns who may connect to the internal ports.
func (c *Cluster) admitted() []netip.Prefix {
	list := slices.Concat(c.ownAddresses(), conf.Prefixes(c.Config.Cluster.FirewallAllow), lists.Map(c.memberAddresses(), host.Single))
	if c.Balancing.External {
		list = slices.Concat(list, c.Config.LB.TrustedProxies(), c.Config.LB.Allowed())
	}
	return list
}

// allAddresses returns the addresses of the servers and the virtual IPs, with the public ones that stand for them.
func (c *Cluster) allAddresses() []netip.Addr {
	list := slices.Concat([]netip.Addr{c.ownAddress(), c.Identity.Manager.Addr()}, c.memberAddresses(), c.Balancing.Addrs())
	list = append(list, c.Public(list...)...)
	slices.SortFunc(list, netip.Addr.Compare)
	return slices.Compact(list)
}

// InsideAddresses returns the address of each server within the cluster, by each of its public addresses.
func (c *Cluster) InsideAddresses() map[netip.Addr]netip.Addr {
	inside := map[netip.Addr]netip.Addr{}
	for _, server := range c.Servers() {
		for _, addr := range c.Public(server.Addrs...) {
			inside[addr] = server.Addrs[0]
		}
	}
	return inside
}
