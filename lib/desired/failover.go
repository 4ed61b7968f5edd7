package desired

import (
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/converge"
	"iwx/lib/dns"
	"iwx/lib/lb"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/lists"
)

// member returns the node with an id if it is a member and is not leaving, else nil.
func (c *Cluster) member(id string) *cluster.Registration {
	return lists.Find(c.Members, func(n cluster.Registration) bool { return n.ID == id && n.Membership == cluster.Member })
}

// Fence returns the commands for the manager's power.
func (c *Cluster) Fence() failover.Fence {
	s := &c.Config.Standby
	return failover.Fence{Target: failover.Server{Name: c.Identity.Name, Address: c.ownAddress()}, Off: s.Fence, Test: s.FenceTest, Timeout: s.FenceTimeout}
}

// ring returns the servers of automatic failover. There are none while it is not armed, or lacks a server.
func (c *Cluster) ring() (failover.Ring, error) {
	standby, witness := c.member(c.Standby.Node), c.member(c.Failover.Witness)
	if standby == nil || witness == nil || standby == witness {
		return failover.Ring{}, nil
	}
	ring := failover.Ring{Servers: []failover.Server{c.Fence().Target, {Name: standby.Name, Address: standby.Address}, {Name: witness.Name, Address: witness.Address}}}
	var err error // a replaced manager that boots with its old configuration must not be a member
	ring.Key, err = hkdf.Key(sha256.New, []byte(c.Failover.Secret), nil, fmt.Sprint(ring.Servers, standby.ID), 256)
	return ring, err
}

// addFailover adds the items for a server's part in automatic failover. id is a node's, or lb.ManagerID.
func (c *Cluster) addFailover(profile *items, id string) {
	var role failover.Role
	switch id {
	case lb.ManagerID:
		role = failover.Manager
	case c.Standby.Node:
		role = failover.Standby
	case c.Failover.Witness:
		role = failover.Witness
	default:
		return
	}
	ring, err := c.ring()
	spec := failover.Spec{Ring: ring, Role: role, Port: uint16(c.Config.Standby.FailoverPort)}
	if role == failover.Standby {
		spec.Delay, spec.PausedUntil, spec.Fence, spec.Test = c.Config.Standby.FailoverDelay, c.Failover.PausedUntil, c.Fence(), c.Failover.Test
	}
	if err != nil {
		profile.add(converge.Item{}, err)
	}
	if spec.Armed() || spec.Fence.Test != "" {
		profile.add(converge.Make(failover.Kind, "automatic", spec))
	}
	if spec.Armed() {
		profile.add(converge.Make(failover.KindCorosync, "ring", ring))
	}
}

// HasStandby reports whether another server could replace the manager. A promoted one lists itself for a while.
func (c *Cluster) HasStandby() bool {
	n := c.member(c.Standby.Node)
	return n != nil && n.Address != c.Identity.Address
}

// ManagerFailover returns the manager's part in automatic failover.
func (c *Cluster) ManagerFailover() failover.Spec {
	ring, _ := c.ring() // the profile has the error
	return failover.Spec{Ring: ring, Role: failover.Manager, Port: uint16(c.Config.Standby.FailoverPort)}
}

// ReplacesBroken reports whether automatic failover is armed for a broken manager too.
func (c *Cluster) ReplacesBroken() bool {
	spec := c.ManagerFailover()
	return c.Failover.Broken && c.HasStandby() && spec.Armed()
}

// Floating returns the addresses that move with the manager's role: the quorum IP and the virtual IPs.
func (c *Cluster) Floating() (list []netip.Addr) {
	list = lists.Map(c.Identity.ManagerAddresses(), netip.AddrPort.Addr)
	if !c.Balancing.External {
		list = lists.AppendNew(list, c.Balancing.Addrs()...)
	}
	return list
}

// movable is Floating without the only address of a single server.
func (c *Cluster) movable() []netip.Addr {
	return slices.DeleteFunc(c.Floating(), func(a netip.Addr) bool { return a == c.Identity.Address })
}

// addHostKeys has a manager that has taken over present the SSH host keys that customers know.
func (c *Cluster) addHostKeys(profile *items) {
	if c.InheritsKeys && !c.Sandboxed {
		profile.add(converge.Make(siteitem.KindHostKeys, "host keys", c.movable()))
	}
}

// addFormerManagers keeps the names of replaced managers in the zones, since registrars and caches know them.
func (c *Cluster) addFormerManagers(in *dns.Defaults) {
	in.Managers.Present = c.Public(c.ownAddress())
	if n := c.member(c.Standby.Node); n != nil && n.Address.IsValid() {
		in.Managers.Present = c.Public(c.ownAddress(), n.Address)
	}
	for _, f := range c.FormerManagers {
		if !f.Address.IsValid() {
			continue
		}
		f.Address = c.Public(f.Address)[0]
		in.Managers.Former = append(in.Managers.Former, f.Address)
		if !slices.ContainsFunc(in.Servers, func(s dns.Host) bool { return s.Addrs[0] == f.Address }) {
			in.Managers.Absent = append(in.Managers.Absent, f.Address)
		}
		if f.Listed && !slices.ContainsFunc(in.Servers, func(s dns.Host) bool { return s.Name == f.Name }) {
			in.Servers = append(in.Servers, dns.Host{Name: f.Name, Addrs: c.Public(c.ownAddress())})
		}
	}
}
