package desired

import (
	"context"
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
)

// This file has the items by which the services of a server learn the addresses of their clients behind a proxy.

// HasRelay reports whether a server's version of iwx has the relay.
func (c *Cluster) HasRelay(id string) bool {
	n := c.member(id)
	return n == nil || n.HasRelay()
}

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

// loadRelays adds RelayKey and AwaitingRelay to a cluster whose own HAProxy uses relays.
func (c *Cluster) loadRelays(ctx context.Context, s *local.Server) error {
	if c.Balancing.External || len(c.Relayed(lb.ManagerID)) == 0 {
		return nil
	}

	if err := c.loadRelayKey(s); err != nil {
		return err
	}

	// A server that reports the former item for HTTP keeps it until its relay has worked. Then it no longer reports it.
	item, err := siteitem.ClientAddressItem("http", c.formerHTTP())
	if err != nil {
		return err
	}
	servers, err := s.Store.ServersWithItem(ctx, item.Digest())
	if err != nil || len(servers) == 0 {
		return err
	}
	verdicts, err := s.Store.Verdicts(ctx)
	c.AwaitingRelay = slices.DeleteFunc(servers, func(id string) bool { return c.hasRelayedHTTP(id, verdicts) })
	return err
}

// loadRelayKey derives RelayKey from the key of the log, which every manager of the cluster has. So it survives a takeover.
func (c *Cluster) loadRelayKey(s *local.Server) error {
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

// hasRelayedHTTP reports whether a server has ever passed a check of HTTP through its relay.
func (c *Cluster) hasRelayedHTTP(id string, verdicts map[string]health.Verdict) bool {
	addr := c.Identity.Address
	if n := c.member(id); n != nil {
		addr = n.Address
	}
	at := netip.AddrPortFrom(addr, lb.Group("web")[0].ProxyPort())
	return c.hasPolicy(func(p *lb.Policy) bool { return verdicts[lb.TargetID(p.Key(), id, at)].HasWorked() })
}

// addRelay adds the item for the relay of the server at addr, if it needs one.
func (c *Cluster) addRelay(profile *items, id string, addr netip.Addr) {
	services := c.Relayed(id)
	if len(services) == 0 || !addr.IsValid() || !c.HasRelay(id) {
		return
	}
	spec := relay.Spec{Addr: addr, Ports: lb.Ports(services)}
	spec.BothFamilies = c.hasPolicy(func(p *lb.Policy) bool { return p.VIP.Is4() != addr.Is4() })
	var needsNoKey bool // some server believes any header from this one
	if c.Balancing.External {
		spec.Proxies = c.balancers()
		needsNoKey = slices.ContainsFunc(spec.Proxies, func(p netip.Prefix) bool { return p.Contains(addr) })
	} else {
		spec.Managers, spec.Key = c.balancers(), c.RelayKey
		needsNoKey = id == lb.ManagerID && slices.ContainsFunc(c.Members, func(n cluster.Registration) bool { return !n.HasRelay() })
	}
	if needsNoKey {
		spec.SiteUIDs, spec.Servers = c.siteUIDs(), append(c.memberAddresses(), c.ownAddress())
	}
	profile.add(relay.Item(spec))
}

// addClientAddresses adds the item with which the web server at addr reads X-Forwarded-For, if it has to. A node without
// the relay gets an item for each of its other services too.
func (c *Cluster) addClientAddresses(profile *items, id string, addr netip.Addr) {
	web := c.forwardedFor(id)
	if len(web.CDN)+len(web.Balancers) > 0 {
		profile.add(siteitem.ClientAddressItem("http", web))
	}
	if c.HasRelay(id) || !addr.IsValid() {
		return
	}
	for _, service := range c.Relayed(id) {
		if service.Kind != health.HTTP {
			spec := siteitem.ClientAddress{Listen: netip.AddrPortFrom(addr, service.ProxyPort()), Balancers: c.balancers()}
			profile.add(siteitem.ClientAddressItem(service.Name, spec))
		}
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
	if !c.HasRelay(id) || slices.Contains(c.AwaitingRelay, id) {
		return c.formerHTTP()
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

// formerHTTP returns the item for HTTP behind the cluster's HAProxy, as version 0.2.3387 has it.
func (c *Cluster) formerHTTP() siteitem.ClientAddress {
	return siteitem.ClientAddress{
		Balancers:   c.ownAddresses(),
		CDN:         conf.Prefixes(c.Config.LB.CDN),
		Passthrough: c.hasPolicy(func(p *lb.Policy) bool { return p.ServerPort == 443 }),
	}
}
