package desired

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/site/siteitem"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// addManagerStorage adds the manager's items for the shares. It mounts them if the storage is outside the cluster.
// Otherwise it exports each share, open only to the addresses of the members.
func (c *Cluster) addManagerStorage(profile *items) {
	if c.Sandboxed {
		return
	}
	if c.Config.Storage.Server != "" {
		c.addMounts(profile, nil)
		return
	}
	clients := c.memberAddresses()
	for _, path := range c.Config.Storage.Paths() {
		profile.add(storage.ExportItem(c.Identity.ClusterID, path, clients, c.Config.Storage.Delegations))
	}
}

// memberAddresses returns the addresses of the members, sorted. A member that moves to another address
// has both until it has moved.
func (c *Cluster) memberAddresses() (list []netip.Addr) {
	for i := range c.Members {
		list = append(list, lists.Filter([]netip.Addr{c.Members[i].Address, c.Members[i].FormerAddr}, netip.Addr.IsValid)...)
	}
	slices.SortFunc(list, netip.Addr.Compare)
	return slices.Compact(list)
}

// addMounts adds the items of a node that mounts the shares, or of the manager if n is nil. The standby uses the manager's
// Ceph key.
func (c *Cluster) addMounts(profile *items, n *cluster.Registration) {
	settings := c.Config.Storage
	if c.Sandboxed || !settings.Enabled {
		return
	}
	settings.Server = cmp.Or(settings.Server, c.Identity.Manager.Addr().String())
	mounts, err := storage.Mounts(settings, n == nil || n.ID == c.Standby.Node)
	if err != nil {
		profile.add(converge.Item{}, err)
	}
	for _, m := range mounts {
		if n != nil && m.ManagerKey != "" {
			m.Ceph.Secret = "" // iwx-api can read profiles; the standby fetches the key itself.
		}
		profile.add(m.Item())
	}
}

// addSharedFiles adds the item with which Apache sends whole files from NFS, if a node mounts the shares that way, or the
// manager does and n is nil. CephFS keeps the sizes of files current by itself.
func (c *Cluster) addSharedFiles(profile *items, n *cluster.Registration) {
	settings := c.Config.Storage
	if c.Sandboxed || !settings.Enabled || settings.IsCeph() {
		return
	}
	if n == nil && settings.Server == "" {
		return
	}
	profile.add(siteitem.ClientAddressItem(siteitem.NameSharedFiles, siteitem.ClientAddress{MountsNFS: true}))
}

// NewProber returns a prober of this server's mounts.
func NewProber(now func() time.Time) *storage.Prober {
	return &storage.Prober{Mountinfo: host.Mountinfo, Probe: storage.Statfs, Now: now}
}

// NewWatcher returns the watcher with which a daemon checks the mounts in this server's profile.
func NewWatcher(store *state.Store, now func() time.Time, log *slog.Logger) *storage.Watcher {
	prober := NewProber(now)
	prober.Log = log
	return storage.NewWatcher(prober, func(ctx context.Context) ([]storage.Mount, error) {
		saved, err := store.Profile().Load(ctx)
		if err != nil {
			return nil, err
		}
		return storage.MountsOf(saved.Desired.Document), nil
	}, log)
}

// healthLimit is the time in which a mount has to answer a tool. It is shorter than a daemon's, so
// that the status of a dead server comes at once.
const healthLimit = time.Second

// Health returns the present health of the mounts in a profile.
func Health(ctx context.Context, doc converge.Document, now func() time.Time) []converge.MountHealth {
	prober := NewProber(now)
	prober.Limit = healthLimit
	return prober.Check(ctx, storage.MountsOf(doc))
}
