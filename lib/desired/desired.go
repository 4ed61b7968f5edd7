// Package desired describes what the manager and its nodes should be: it makes their profiles. It changes no server, and
// imports no driver of sites, mail, DNS or databases, so that any tool can compare a node's report with its profile.
//
// A profile travels like this: Cluster makes a document for each server from the settings and the members. The manager
// sends it with the answer to a poll that names another version. The node's converge.Keeper has each item applied by
// the Applier of its kind, and the results go with the next report.
//
// To add a kind of item, declare it with its spec in the subject's item package (siteitem, mailitem or dnsitem), add it
// to Cluster.Documents or Cluster.Manager, and return its applier from the subject's function Appliers. Package
// ops/appliers lists those functions.
package desired

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/dns/dnsitem"
	"iwx/lib/lb"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/mail/mailitem"
	"iwx/lib/site/hostkeys"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Load reads the cluster from the manager's state and the settings in s.
func Load(ctx context.Context, s *local.Server) (*Cluster, error) {
	members, err := loadMembers(ctx, s)
	if err != nil {
		return nil, err
	}
	return LoadFor(ctx, s, members)
}

func loadMembers(ctx context.Context, s *local.Server) ([]cluster.Registration, error) {
	registrations, err := s.Store.Registrations(ctx)
	registrations = slices.DeleteFunc(registrations, func(n cluster.Registration) bool { return !n.Membership.InCluster() })
	slices.SortFunc(registrations, func(a, b cluster.Registration) int { return cmp.Compare(a.Name, b.Name) })
	return registrations, err
}

// LoadFor reads everything that the profiles are made from, like Load, but takes the members from the caller,
// sorted by name.
func LoadFor(ctx context.Context, s *local.Server, members []cluster.Registration) (*Cluster, error) {
	var c *Cluster
	err := s.Store.View(ctx, func(ctx context.Context) (err error) {
		keep := s.Config.Backup.Keep
		if c, err = load(ctx, s, members); err != nil {
			return err
		}
		if err := c.loadVisitors(ctx, s); err != nil || keep == 0 {
			return err
		}
		last, err := s.Store.LastBackup(ctx)
		if last == nil {
			return err
		}

		// The nodes copy the last backup. If its file is gone, as after a restore, they keep the copies
		// that they have.
		c.Backup = &statebackup.Copy{Keep: keep}
		f, size, err := s.Shelf().Open(last.Name)
		if err == nil {
			f.Close()
		}
		if err == nil && size == last.Size {
			c.Backup = &statebackup.Copy{File: last.Name, Size: size, SHA256: last.SHA256, Keep: keep}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	c.DNS, err = loadDNS(ctx, s, members)
	return c, err
}

// LoadTraffic is Load for load balancing. It reads no backups, bans or zones, which do not matter
// there, so the documents lack their items. nodes has the members, sorted by name.
func LoadTraffic(ctx context.Context, s *local.Server, nodes []cluster.Node) (*Cluster, error) {
	registrations, err := s.Store.Registrations(ctx)
	if err != nil {
		return nil, err
	}
	registered := lists.ByKey(registrations, func(r cluster.Registration) string { return r.ID })
	members := lists.Map(nodes, func(n cluster.Node) cluster.Registration {
		return cluster.Registration{
			ID: n.ID, Name: n.Name, Membership: n.Membership, Address: n.Address, FormerAddr: n.FormerAddr,
			Protocol: registered[n.ID].Protocol, Network: registered[n.ID].Network,
		}
	})
	return load(ctx, s, members)
}

// load reads the cluster without backups and DNS.
func load(ctx context.Context, s *local.Server, members []cluster.Registration) (*Cluster, error) {
	balancing, err := s.Store.Balancing(ctx)
	if err != nil {
		return nil, err
	}
	sites, secure, err := s.Store.HasSites(ctx)
	if err != nil {
		return nil, err
	}
	c := &Cluster{Identity: s.Identity, Config: s.Config, Members: members, Balancing: balancing, Sites: sites, Secure: secure, Sandboxed: s.Sandboxed()}
	if c.Mail.Revision, c.Mail.Hosts, err = s.Store.MailRevision(ctx); err != nil {
		return nil, err
	}
	smartHost, err := s.Store.SmartHost(ctx)
	if err != nil {
		return nil, err
	}
	c.Mail.LogsIn = smartHost != nil && smartHost.User != "" && c.Mail.Revision != ""
	if c.Failover, err = s.Store.Failover(ctx); err != nil {
		return nil, err
	}
	if c.FormerManagers, err = s.Store.FormerManagers(ctx); err != nil {
		return nil, err
	}
	if !c.Sandboxed {
		here, err := host.Addresses()
		if err != nil {
			return nil, err
		}
		c.Outward, c.Source6 = host.Outward(here, c.movable()...), host.SourceTo(host.Internet()[1])
	}
	c.InheritsKeys = hostkeys.Inherited(s.Root)
	if err := c.loadRelayKey(s); err != nil {
		return nil, err
	}
	c.Standby, err = s.Store.Standby(ctx)
	return c, err
}

// Desired returns the profile of this server. A manager makes its own. A node has received it; its
// version is "" before that.
func Desired(ctx context.Context, s *local.Server) (converge.Revision, error) {
	if !s.IsManager() {
		saved, err := s.Store.Profile().Load(ctx)
		if err != nil {
			return converge.Revision{}, err
		}
		return saved.Desired, nil
	}
	c, err := Load(ctx, s)
	if err != nil {
		return converge.Revision{}, err
	}
	doc, err := c.Manager()
	return doc.Revision(), err
}

// Faults returns an error with a line for each item that is not applied, exit code 3; nil if all
// are applied. An error of the whole profile comes first.
func Faults(s converge.Status) error {
	var list []error
	if s.Error != "" {
		list = append(list, errors.New(s.Error))
	}
	for i := range s.Items {
		r := &s.Items[i]
		switch {
		case r.State == converge.StateOK:
		case r.Removal:
			list = append(list, fmt.Errorf("%s cannot be undone: %s", r, r.Error))
		default:
			list = append(list, fmt.Errorf("%s: %s: %s", r, r.State, r.Error))
		}
	}
	return fault.WithCode(errors.Join(list...), fault.Unhealthy)
}

// Cluster has everything from which the documents are made. It holds values only, so that a tool
// makes the same documents as the daemon.
type Cluster struct {
	Identity  *cluster.Identity // the manager's
	Config    conf.Config
	Members   []cluster.Registration // by name, also those that are leaving
	Backup    *statebackup.Copy      // the manager's last daily one; nil: the nodes keep none
	Balancing lb.Setup
	Sites     bool // there are sites
	Secure    bool // a site has a certificate
	DNS       *DNS // nil: iwx does not manage DNS
	Mail      Mail
	Standby   state.Standby
	Sandboxed bool // with a root directory of its own, the server itself is not changed

	Outward        []netip.Addr // the manager's, see host.Outward
	Source6        netip.Addr   // of the manager's IPv6 connections, which may be a temporary one; zero without a default route
	Failover       state.Failover
	FormerManagers []state.FormerManager
	InheritsKeys   bool // see hostkeys.Inherited

	RelayKey string // see relay.Spec

	Bans         []state.Ban
	LimitsLogins bool
}

// Documents returns the profile of each member, by node id. That of a leaving node is empty, so that it
// removes what it has applied.
func (c *Cluster) Documents() (map[string]converge.Document, error) {
	documents := make(map[string]converge.Document, len(c.Members))
	reporters, visitors := c.reporters(), c.visitorItems()
	var primaries []netip.Addr // the manager's BIND
	if addr := c.Identity.Address; addr.IsValid() {
		primaries = append(primaries, addr)
	}
	primaries = append(primaries, lists.Map(c.Identity.ManagerAddresses(), netip.AddrPort.Addr)...)
	for i := range c.Members {
		n := &c.Members[i]
		if n.Membership == cluster.Leaving {
			documents[n.ID] = converge.Document{}
			continue
		}
		var profile items
		profile.add(converge.Make(cluster.KindManager, "address", cluster.ManagerSpec{Addresses: c.Identity.ManagerAddresses(), Name: c.Identity.Name}))
		c.addFirewall(&profile, n.ID)
		c.addRelay(&profile, n.ID, n.Address, n.Protocol)
		c.addMounts(&profile, n)

		// The node holds the virtual IPs that reach it by direct routing or through a tunnel, also from an
		// external balancer, and does not announce them.
		watch := watchSpec{Arrivals: c.Arrivals(n.ID, n.Address)}
		watch.Ports, watch.VIPs = c.Balancing.Watched(n.ID)
		for _, addr := range watch.VIPs {
			if !c.Sandboxed {
				profile.add(vip.Item(addr, vip.Spec{Role: vip.Hidden, Tunnel: c.hasPolicy(func(p *lb.Policy) bool {
					return p.VIP == addr && p.Forwarding == lb.Tunnel && p.HasMember(n.ID)
				})}))
			}
		}
		if c.Balancing.External {
			watch.VIPs = nil // the balancer may reach the servers in another way
		}
		if !watch.Empty() {
			profile.add(converge.Make(KindWatch, "services", watch))
		}
		c.addEndpoint(&profile, n.ID, n.Address)
		if c.DNS != nil {
			profile.add(converge.Make(dnsitem.Kind, "zones", dnsitem.Secondary{Primaries: primaries, Key: c.TransferKey(n)}))
		}
		c.addWeb(&profile)
		c.addLocalhost(&profile)
		c.addStandardLocalhost(&profile)
		c.addCaches(&profile)
		c.addPasswords(&profile)
		c.addHiddenProcesses(&profile)
		// Some nodes alert the administrators when the manager is silent.
		var alerts []string
		if slices.Contains(reporters, n.ID) {
			alerts = c.Config.Alert.Mail
			profile.add(converge.Make(alert.Kind, "manager", alert.Spec(c.Config.Alert)))
		}
		c.addMail(&profile, n, alerts)
		c.addClientAddresses(&profile, n.ID)
		c.addSharedFiles(&profile, n)
		c.addDefaultHost(&profile, n.Address)
		c.addSelfTest(&profile, n.ID, n.Address)
		profile.addAll(visitors)
		if n.ID == c.Standby.Node {
			spec := standby.Spec{Directory: c.Config.Standby.Directory, Interval: c.Config.Standby.Interval, Shares: c.Mirrored()}
			profile.add(spec.Item())
		}
		c.addFailover(&profile, n.ID)
		if c.Backup != nil {
			profile.add(c.Backup.Item())
		}
		if profile.err != nil {
			return nil, profile.err
		}
		documents[n.ID] = converge.Document{Items: profile.list}
	}
	return documents, nil
}

// mostReporters is how many nodes report a silent manager. Each sends a message of its own.
const mostReporters = 2

// reporters returns the ids of the nodes that tell the administrators when the manager is silent: the
// standby, the witness, then others by name.
func (c *Cluster) reporters() (ids []string) {
	if spec := alert.Spec(c.Config.Alert); len(spec.Channels()) == 0 {
		return nil
	}
	for i := range c.Members {
		n := &c.Members[i]
		switch {
		case n.Membership != cluster.Member:
		case n.ID == c.Standby.Node:
			ids = slices.Insert(ids, 0, n.ID)
		default:
			ids = append(ids, n.ID)
		}
	}
	// Only the witness knows that failover is armed, and can leave the alert to the standby.
	if at := slices.Index(ids, c.Failover.Witness); at >= mostReporters {
		ids[mostReporters-1] = ids[at]
	}
	return ids[:min(len(ids), mostReporters)]
}

// Mirrored returns the directories that the standby copies: all that are on the manager's disk alone. The
// mailboxes are, even if an external server has the shares. They come last, since mail continues in a switchover until then.
func (c *Cluster) Mirrored() (paths []string) {
	if c.Config.Storage.Server == "" {
		paths = c.Config.Storage.Paths()
	}
	if c.Mail.Revision != "" {
		paths = append(paths, mailitem.Mailboxes)
	}
	return paths
}

// Manager returns the manager's own profile.
func (c *Cluster) Manager() (converge.Document, error) {
	var profile items
	c.addFirewall(&profile, lb.ManagerID)
	c.addRelay(&profile, lb.ManagerID, c.Identity.Address, cluster.Protocol)
	c.addManagerStorage(&profile)
	if c.Standby.Quorum && !c.Sandboxed {
		// The quorum IP moves to the standby with the manager's role, so it is not in the system's own
		// configuration: a manager that was replaced would get it back at every boot.
		for _, at := range c.Identity.ManagerAddresses() {
			if at.Addr() != c.Identity.Address { // iwx must never remove the server's own address
				profile.add(vip.Item(at.Addr(), vip.Spec{Role: vip.Announced, Quorum: true}))
			}
		}
	}
	for _, v := range c.Balancing.VIPs {
		if !c.Sandboxed && !c.Balancing.External { // else the external balancer holds them
			spec := vip.Spec{Role: vip.Announced}
			spec.Direct = c.hasPolicy(func(p *lb.Policy) bool { return p.VIP == v.Addr && c.Balancing.KeepsVIP(p) })
			spec.Pass = c.hasPolicy(func(p *lb.Policy) bool { return p.VIP == v.Addr && p.Forwarding == lb.NAT })
			profile.add(vip.Item(v.Addr, spec))
		}
	}
	c.addEndpoint(&profile, lb.ManagerID, c.Identity.Address)
	if c.DNS != nil {
		// Only the applier renders the zones. This is a digest of everything that dnsops.Primary uses.
		sum := sha256.Sum256(fmt.Appendf(nil, "%d %q %q %q %q", c.DNS.Revision, *c.ZoneValues(c.DNS.Template), c.Secondaries(), c.TransferKey(nil), c.DNS.Fault+c.DNS.OutsideFault))
		profile.add(converge.Make(dnsitem.Kind, "zones", hex.EncodeToString(sum[:6])))
	}
	c.addWeb(&profile)
	c.addLocalhost(&profile)
	c.addPasswords(&profile)
	c.addHiddenProcesses(&profile)
	c.addMail(&profile, nil, nil)
	c.addClientAddresses(&profile, lb.ManagerID)
	c.addSharedFiles(&profile, nil)
	c.addDefaultHost(&profile, c.Identity.Address)
	c.addSelfTest(&profile, lb.ManagerID, c.Identity.Address)
	profile.addAll(c.visitorItems())
	c.addHostKeys(&profile)
	c.addFailover(&profile, lb.ManagerID)
	return converge.Document{Items: profile.list}, profile.err
}

// items collects the items of a document, and the first error.
type items struct {
	list []converge.Item
	err  error
}

func (i *items) add(item converge.Item, err error) {
	i.list, i.err = append(i.list, item), cmp.Or(i.err, err)
}

func (i *items) addAll(more items) {
	i.list, i.err = append(i.list, more.list...), cmp.Or(i.err, more.err)
}
