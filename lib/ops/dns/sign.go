package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/dns"
	"iwx/lib/dns/lookup"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Sign turns on DNSSEC for zones, and returns their keys once it is safe to publish the DS records: the keys are
// backed up, the standby has them, and every name server of the cluster gives signed answers. Repeating it is safe.
func Sign(ctx context.Context, server *local.Server, names []string) (keys []state.ZoneKey, err error) {
	if keys, err = setSigned(ctx, server, names, true); err != nil {
		return nil, err
	}
	if err = backUp(ctx, server, keys); err == nil {
		err = awaitSigned(ctx, server, keys)
	}
	return keys, fault.Hint(fault.Wrap(err, "the zone is signed, but do not publish a DS record yet"), "%s\nthen run this command again",
		cmp.Or(fault.HintOf(err), "iwx-cluster-setup status"))
}

// setSigned turns signing on or off, and has BIND serve the result. It creates the keys that are missing.
func setSigned(ctx context.Context, server *local.Server, names []string, active bool) (list []state.ZoneKey, err error) {
	file, err := lockFile(ctx, server)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	z, err := Read(ctx, server)
	if err != nil {
		return nil, err
	}
	if z.Cluster.DNS == nil {
		return nil, fault.Hint(fault.New(fault.Failed, "iwx does not serve DNS here"), "%s; dns.provider must not be none", host.FamilyOf("").Install(host.BIND))
	}
	keys, err := server.Store.ZoneKeys(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		zone, err := z.Named(ctx, name)
		if err != nil {
			return nil, err
		}
		k := keys[zone.Name]
		if k.Zone, k.Active = zone.Name, active; k.Key == nil {
			if k.Key, err = dns.NewSigningKey(server.Now()); err != nil {
				return nil, err
			}
		}
		keys[zone.Name], list = k, append(list, k)
	}
	for _, k := range list {
		if err := server.Store.SetZoneKey(ctx, k); err != nil {
			return nil, err
		}
	}
	defer server.Poke()
	refused, err := ServeZones(ctx, server, server.Now, z.List...)
	maps.DeleteFunc(refused, func(zone, _ string) bool {
		return !slices.ContainsFunc(list, func(k state.ZoneKey) bool { return k.Zone == zone })
	})
	return list, errors.Join(err, refused.Err())
}

// backUp makes sure that a backup has the keys. It also starts a snapshot, which takes them off the cluster.
func backUp(ctx context.Context, server *local.Server, keys []state.ZoneKey) error {
	last, err := server.Store.LastBackup(ctx)
	if err != nil || last != nil && !slices.ContainsFunc(keys, func(k state.ZoneKey) bool { return !k.Key.Created.Before(last.At) }) {
		return err
	}
	settings, tool, verb := server.Config.Backup, "iwx-cluster-setup", "backup"
	if settings.Keep == 0 && settings.Repository == "" {
		return fault.Hint(fault.New(fault.Failed, "its key cannot be backed up: backup.keep is 0, and there is no backup.repository"), "iwx-cluster-setup config set backup.keep=7")
	} else if settings.Keep == 0 {
		tool, verb = "iwx-backup", "create"
	}
	if output, err := command.Messages(command.Tool(ctx, server.Root, tool, verb)); err != nil {
		return fault.Hint(fault.Errorf("its key was not backed up: %s", fault.Shorten(output, 300)), "%s %s", tool, verb)
	}
	if settings.Keep > 0 && settings.Repository != "" && !server.Sandboxed() {
		_ = systemd.Do(ctx, "start --no-block", "iwx-snapshot.service") // Otherwise its timer does that within the hour.
	}
	return nil
}

// awaitSigned waits until the standby has the keys, and all servers of the cluster answer with their signatures.
func awaitSigned(c context.Context, server *local.Server, keys []state.ZoneKey) error {
	defer server.AnnounceIfSlow("wait until all name servers have the signatures")()
	named, err := NameServer(server, server.Now)
	if err != nil {
		return err
	}
	head, err := server.Store.Head(c)
	if err != nil {
		return err
	}
	standby, err := server.Store.Standby(c)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c, askLimit)
	defer cancel()
	var late error
	err = wait.Until(ctx, wait.Every(200*time.Millisecond), func() (bool, error) {
		nodes, err := server.Store.Statuses(ctx)
		for _, n := range append(nodes, cluster.Node{Name: server.Identity.Name, Address: server.Identity.Address}) {
			if n.ID == standby.Node && n.ID != "" && n.Status.Head < head.Seq {
				late = fault.Errorf("the standby %s does not have the key", n.Name)
				return false, err
			}
			for _, k := range keys {
				if signed, _ := named.ServesSigned(ctx, n.Address, k.Zone, k.Key.DNSKEY()); !signed {
					late = fault.Errorf("%s does not serve the signed zone %s", n.Name, k.Zone)
					return false, err
				}
			}
		}
		return true, err
	})
	if err != nil && late != nil && c.Err() == nil {
		return late
	}
	return err
}

// Unsign turns off DNSSEC for a zone, and reports whether it was on. Unless forced, it fails while resolvers expect
// signatures. The key stays, so that signing the zone again gives the same DS record.
func Unsign(ctx context.Context, server *local.Server, name string, force bool) (changed bool, err error) {
	z, err := Read(ctx, server)
	if err != nil {
		return false, err
	}
	zone, err := z.Named(ctx, name)
	if err != nil || zone.Key == nil {
		return false, err
	}
	if !force {
		if err := CheckDispensable(ctx, server, zone.Name); err != nil {
			return false, err
		}
	}
	_, err = setSigned(ctx, server, []string{name}, false)
	return true, err
}

// CheckDispensable fails if one of the zones is signed, and resolvers would reject its domain without the signatures.
func CheckDispensable(ctx context.Context, server *local.Server, zones ...string) error {
	keys, err := server.Store.ZoneKeys(ctx)
	for _, zone := range zones {
		if !keys[zone].Active {
			continue
		}
		force := "to go ahead anyway, first run: iwx-dns unsign " + zone + " --force"
		switch parent, err := askParent(ctx, server, keys[zone]); {
		case err != nil:
			return fault.Hint(fault.New(fault.Failed, "zone %s is signed, and its parent may have a DS record for it: %w", zone, err), "%s", force)
		case keys[zone].Key.IsIn(zone, parent.DS):
			return fault.Hint(fault.New(fault.Failed, "zone %s is signed, and its parent has the DS record: without the signatures, resolvers would reject the domain", zone),
				"remove the DS record at the registrar, and wait until its TTL has passed\n%s", force)
		case wait.Left(parent.Cached, maxCached, server.Now()) > 0:
			return fault.Hint(fault.New(fault.Failed, "zone %s is signed, and resolvers may cache its former DS record until %s", zone, parent.Cached.Local().Format(time.DateTime)),
				"try again then\n%s", force)
		}
	}
	return err
}

// maxCached is the longest time for which resolvers keep a record.
const maxCached = 7 * 24 * time.Hour

// askParent looks up the DS records of a zone that has a key, and stores them for the status.
func askParent(ctx context.Context, server *local.Server, k state.ZoneKey) (dns.Delegation, error) {
	asking, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	records, ttl, err := lookup.New(server.Root).DS(asking, k.Zone)
	if err != nil {
		return k.Parent, err
	}
	parent := dns.Delegation{At: server.Now(), DS: records, Cached: k.Parent.Cached}
	if k.Key.IsIn(k.Zone, records) {
		parent.Cached = parent.At.Add(min(ttl, maxCached))
	}
	return parent, server.Store.SetDelegation(ctx, k.Zone, parent)
}

// AskParents looks up the DS records of the zones that have a key, or of the named ones, for the status.
func AskParents(ctx context.Context, server *local.Server, only ...string) error {
	keys, err := server.Store.ZoneKeys(ctx)
	for zone, k := range keys {
		if only != nil && !slices.Contains(only, zone) || !k.Active && !k.Parent.At.IsZero() && k.Parent.DS == nil {
			continue
		}
		if _, failed := askParent(ctx, server, k); failed != nil {
			err = fmt.Errorf("zone %s: %w", zone, failed)
		}
	}
	return err
}
