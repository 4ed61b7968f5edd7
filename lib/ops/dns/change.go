package dns

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/prereq"
	"iwx/lib/desired/zonestate"
	"iwx/lib/dns"
	"iwx/lib/dns/bind"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites/drift"
	"iwx/lib/site"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/lists"
)

const (
	lockWait  = 5 * time.Minute  // for another process that applies the profile
	undoLimit = 5 * time.Minute  // to undo a change, also after an interrupt
	askLimit  = 30 * time.Second // for nodes to report what they have
)

// lock keeps other processes from changing or serving zones until the verb has ended.
func lock(ctx context.Context, server *local.Server) error {
	file, err := lockFile(ctx, server)
	if err == nil {
		server.Cleanup(func() { file.Close() })
	}
	return err
}

func lockFile(ctx context.Context, server *local.Server) (*os.File, error) {
	return daemon.WaitLock(ctx, server.ProfileLock, lockWait, "applying this server's profile")
}

// LockAll locks the zones, and reads all of them.
func LockAll(ctx context.Context, server *local.Server) (*Zones, error) {
	if err := lock(ctx, server); err != nil {
		return nil, err
	}
	return Read(ctx, server)
}

// Lock locks the zones, and reads the one that an argument names, with those around it.
func Lock(ctx context.Context, server *local.Server, name string) (*Zones, *dns.Zone, error) {
	domain, err := dns.ParseZone(name)
	if err == nil {
		err = lock(ctx, server)
	}
	if err != nil {
		return nil, nil, err
	}
	z, err := ReadAround(ctx, server, domain)
	if err != nil {
		return nil, nil, err
	}
	zone, err := z.Named(ctx, name)
	return z, zone, err
}

// Save has BIND check a changed zone, stores it, and has it served. On an error, nothing changes. former
// renders the zone as it was before records were deleted, and is nil for other changes. If BIND refuses that
// too, the zone is stored with a warning, and not served.
func Save(c context.Context, z *Zones, zone *dns.Zone, former func(serial uint32) string) error {
	if err := z.CheckOurs(c, zone.Name); err != nil {
		return err
	}
	text, err := dns.Render(zone, z.Defaults)
	if err != nil {
		return err
	}
	var warnings []string
	if named := z.BIND(); named != nil {
		if err := named.CheckZone(c, zone.Name, text(1)); err != nil {
			if former == nil || named.CheckZone(c, zone.Name, former(1)) == nil {
				return err
			}
			// BIND refuses the former zone too, perhaps since an upgrade: let the administrator fix it step by step.
			z.Warnf("%v", err)
			return z.Store.PutZone(c, zone)
		}
		// For a new zone, warn of servers that cannot serve it.
		if z.Find(zone.Name) == nil {
			if warnings, err = serversWithoutDNS(c, z.Server); err != nil {
				return err
			}
		}
	}
	var onlyZone *bind.Zone
	if zone == z.Find(zone.Name) { // only its records have changed
		onlyZone = new(BINDZone(zone, text))
	}
	err = Commit(c, z, zone.Name, onlyZone, func(ctx context.Context) error { return z.Store.PutZone(ctx, zone) })
	z.WarnAll(warnings)
	return err
}

// serversWithoutDNS returns a warning for each server that cannot serve zones.
func serversWithoutDNS(ctx context.Context, server *local.Server) (warnings []string, err error) {
	lacks := func(l site.MissingPrerequisite) bool { return l.Name == prereq.NameDNS }
	add := func(name string, list []site.MissingPrerequisite) {
		for _, l := range lists.Filter(list, lacks) {
			warnings = append(warnings, fmt.Sprintf("%s: %s; on that server: %s", name, l.Detail, l.Remedy))
		}
	}
	here, err := drift.MissingPrerequisites(ctx, server)
	if err != nil {
		return nil, err
	}
	add(server.Identity.Name, here)

	// The last report of a node may be an hour old. Ask those again that lacked something.
	nodes, err := server.Store.Statuses(ctx)
	if err != nil {
		return nil, err
	}
	var ids []string
	for i := range nodes {
		if n := &nodes[i]; n.QueueState() != cluster.StateUnreachable && n.Status.Sites != nil && slices.ContainsFunc(n.Status.Sites.MissingPrerequisites, lacks) {
			ids = append(ids, n.ID)
		}
	}
	if len(ids) == 0 {
		return warnings, nil
	}
	nodes, _, err = await.Reports(ctx, server, ids, askLimit, func() {})
	for i := range nodes {
		add(nodes[i].Name, nodes[i].Status.Sites.MissingPrerequisites)
	}
	return warnings, err
}

// Commit calls write to change the zone called name in the state, and has BIND serve the result. If that
// fails, it restores the zone in the state. onlyZone is the changed zone if no other is affected, which
// allows a quicker reload; else it is nil.
func Commit(c context.Context, z *Zones, name string, onlyZone *bind.Zone, write func(context.Context) error) error {
	before, err := z.Store.Zone(c, name)
	if err != nil {
		return err
	}
	if err := write(c); err != nil {
		return err
	}
	unchanged := z.List
	if named, err := NameServer(z.Server, z.Now); err == nil && onlyZone != nil && z.Cluster.DNS != nil {
		if named.ServeZone(c, *onlyZone) {
			z.Poke()
			return nil
		}
		// The list has only the zones around this one, and ServeZones would render the rest.
		unchanged, _ = zonestate.All(c, z.Server) // ServeZones fails likewise
	}
	others := slices.DeleteFunc(slices.Clone(unchanged), func(o dns.Zone) bool { return o.Name == name })
	refused, err := ServeZones(c, z.Server, z.Now, others...)
	if why := refused[name]; err == nil && why != "" {
		err = bind.Refused{name: why}.Err()
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c), undoLimit)
		defer cancel()
		if before != nil {
			return errors.Join(err, z.Store.PutZone(ctx, before))
		}
		return errors.Join(err, z.Store.DeleteZone(ctx, name))
	}
	z.Poke()
	if z.BIND() == nil {
		z.Notef("hint: no name server is set up here; iwx-dns export %s prints the zone", name)
	}
	return nil
}
