package desired

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"net/netip"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/lb/relay"
	"iwx/lib/local"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/lists"
)

// This file has the items by which the services of a server learn the addresses of their clients behind a proxy.

// balancers returns the addresses of the proxy that is to pass client addresses on; none if it does not.
func (c *Cluster) balancers() []netip.Prefix {
	switch {
	case c.Balancing.External:
		return c.Config.LB.TrustedProxies()
	case c.Config.LB.ClientAddress:
		return c.ownAddresses()
	}
	return nil
}

// Relayed returns the services of a server that need a relay.
func (c *Cluster) Relayed(id string) []lb.Service {
	if len(c.balancers()) == 0 {
		return nil
	}
	return c.Balancing.ProxiedServices(id)
}

// loadRelayKey derives RelayKey from the key of the log, which every manager of the cluster has. So it survives a takeover.
// Only the cluster's own HAProxy uses it.
func (c *Cluster) loadRelayKey(s *local.Server) error {
	if c.Balancing.External || len(c.Relayed(lb.ManagerID)) == 0 {
		return nil
	}
	logKey, err := pki.Store{Dir: s.PKI}.LogKey()
	if errors.Is(err, fs.ErrNotExist) { // A standby reads a manager's state before it has the keys.
		return nil
	}
	if err != nil {
		return err
	}
	key, err := hkdf.Expand(sha256.New, logKey.Seed(), "iwx relay", 16)
	c.RelayKey = hex.EncodeToString(key)
	return err
}

// addRelay adds the item for the relay of the server at addr, if it needs one.
func (c *Cluster) addRelay(profile *items, id string, addr netip.Addr, protocol int) {
	services := c.Relayed(id)
	if len(services) == 0 || !addr.IsValid() {
		return
	}
	spec := relay.Spec{Addr: addr, Ports: lb.Ports(services)}
	if protocol >= cluster.ProtocolFirewalls { // An earlier version refuses these fields.
		spec.ProbeFrom, spec.FollowsUFW, spec.Cluster = c.otherServer(addr), c.Config.LB.FollowUFW, c.admitted()
	}
	spec.BothFamilies = c.hasPolicy(func(p *lb.Policy) bool { return p.VIP.Is4() != addr.Is4() })
	if c.Balancing.External {
		spec.Proxies = c.balancers()
	} else {
		spec.Managers, spec.Key = c.balancers(), c.RelayKey
	}
	// If the external balancer runs here, the relays believe any header from this server.
	if slices.ContainsFunc(spec.Proxies, func(p netip.Prefix) bool { return p.Contains(addr) }) {
		spec.SiteUIDs, spec.Servers = c.siteUIDs(), append(c.memberAddresses(), c.ownAddress())
	}
	profile.add(relay.Item(spec))
}

// otherServer returns the address of another server with the same IP version as addr, or zero if there is none.
func (c *Cluster) otherServer(addr netip.Addr) netip.Addr {
	nodes := lists.Map(c.Members, func(n cluster.Registration) netip.Addr { return n.Address })
	for _, other := range append([]netip.Addr{c.ownAddress()}, nodes...) {
		if other.IsValid() && other != addr && other.Is4() == addr.Is4() {
			return other
		}
	}
	return netip.Addr{}
}

// addClientAddresses adds the item with which a server's web server reads X-Forwarded-For, if it has to.
func (c *Cluster) addClientAddresses(profile *items, id string) {
	web := c.forwardedFor(id)
	if len(web.CDN)+len(web.Balancers) > 0 {
		profile.add(siteitem.ClientAddressItem("http", web))
	}
}

// forwardedFor returns whose X-Forwarded-For a server's web server trusts.
func (c *Cluster) forwardedFor(id string) siteitem.ClientAddress {
	web := siteitem.ClientAddress{CDN: conf.Prefixes(c.Config.LB.CDN)}
	isBalanced := func(such func(*lb.Policy) bool) bool {
		return c.hasPolicy(func(p *lb.Policy) bool {
			return p.Check.Kind == health.HTTP && !p.Check.Proxy && (id == lb.ManagerID || p.HasMember(id)) && such(p)
		})
	}
	if !isBalanced(func(*lb.Policy) bool { return true }) {
		return web
	}
	web.Balancers = c.Config.LB.TrustedProxies()
	if c.Balancing.External || c.Balancing.Engine != "haproxy" || !c.Config.LB.ClientAddress {
		return web
	}

	// The relay does not serve HTTP at other ports. But HAProxy cannot add to that header if it passes TLS on without the
	// relay, and a visitor could then choose any address.
	bypassesRelay := func(p *lb.Policy) bool { return p.Port != 80 || p.ServerPort != 80 }
	passesTLS := c.hasPolicy(func(p *lb.Policy) bool { return p.ServerPort == 443 && p.Port != 443 && !p.Check.Proxy })
	if isBalanced(bypassesRelay) && !passesTLS {
		web.Balancers = slices.Concat(web.Balancers, c.ownAddresses())
	}
	return web
}
