package queued

import (
	"net/netip"
	"slices"

	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/database/replication"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/endpoint"
	"iwx/lib/mail/mailitem"
	"iwx/lib/ops/sites/sitehost"
	"iwx/lib/site/ownphp"
	"iwx/lib/site/running"
	"iwx/lib/site/siteitem"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
)

// This file has the needs by which duties.go says when a duty runs. A need is asked again when the profile, the manager's
// state or the settings change, and when a tool requests a reload, as each change of a site does.

func always() bool { return true }

// hasItem reports whether this server's profile has an item of a kind.
func (d *daemonBase) hasItem(kind string) bool {
	return slices.ContainsFunc(d.keeper.Desired(), func(item converge.Item) bool { return item.Kind == kind })
}

func (d *daemonBase) hasSites() bool {
	return slices.ContainsFunc(vhost.Find(d.Root), (*vhost.Server).HasSites) || running.On(d.Root).Domains() != nil
}

func (d *daemonBase) hasMail() bool { return d.hasItem(mailitem.Kind) }
func (d *daemonBase) hasSelfTest() bool {
	return siteitem.SelfTestOf(d.keeper.Desired()) != siteitem.SelfTest{}
}
func (d *daemonBase) hasEndpoint() bool    { return endpoint.Files(d.Health).Wanted() }
func (d *daemonBase) hasDatabases() bool   { return d.LatestConfig().Database.Server != "" }
func (d *daemonBase) isStandby() bool      { return d.hasItem(standby.Kind) }
func (d *daemonBase) hasFenceToTest() bool { return failover.Of(d.keeper.Desired()).Fence.Test != "" }

func (m *managerDaemon) exportsShares() bool {
	return m.hasItem(storage.KindExport) && m.LatestConfig().Storage.Server == ""
}

// hasOwnShares reports whether the manager exports shares for the administrator's own applications.
func (m *managerDaemon) hasOwnShares() bool { return m.HasSystemd() && ownphp.Needed(m.LatestConfig()) }

// hasApplications reports whether there are sites, or the nodes can run the administrator's own applications.
func (m *managerDaemon) hasApplications() bool {
	return m.hasSites() || m.hasNodes() && len(sitehost.OwnShares(m.LatestConfig().Storage)) > 0
}

func (m *managerDaemon) hasNodes() bool {
	known := m.profiles.Last()
	return known != nil && len(known.Members) > 0
}

func (m *managerDaemon) hasStandby() bool {
	known := m.profiles.Last()
	return known != nil && known.Standby.Node != ""
}

func (m *managerDaemon) hasBans() bool {
	known := m.profiles.Last()
	return known != nil && len(known.Bans) > 0
}

func (m *managerDaemon) isBalancerStopped() bool {
	known := m.profiles.Last()
	return known != nil && known.Balancing.Stopped && known.Balancing.Engine == "haproxy"
}

// arrivals returns where the balancer's visitors reach the web server.
func (m *managerDaemon) arrivals() []netip.AddrPort {
	known := m.profiles.Last()
	if known == nil {
		return nil
	}
	return known.Arrivals(lb.ManagerID, known.Identity.Address)
}

func (n *nodeDaemon) arrivals() []netip.AddrPort { return desired.ArrivalsOf(n.keeper.Desired()) }

// hasSelfTestPage reports whether any server tests its web server.
func (m *managerDaemon) hasSelfTestPage() bool {
	known := m.profiles.Last()
	return known == nil || known.SelfTestDir() != ""
}

// hasReplica is also true while the replica of a former standby remains.
func (n *nodeDaemon) hasReplica() bool {
	return n.isStandby() || atomicfile.Exists(n.Replica) || replication.ReplicaOf(n.Server).Held()
}

func (d *daemonBase) forwardsLocalhost() bool { return d.LatestConfig().Database.Localhost }
