// Package dns implements iwx-dns: it changes and signs the zones that the manager serves, both those of the sites and
// those that the administrator has added. It also has the appliers and the conditions of DNS, which ops/appliers and
// ops/status collect. It is imported as dnsops, because lib/dns has the zones' types.
package dns

import (
	"context"
	"slices"
	"strings"

	"iwx/lib/desired"
	"iwx/lib/desired/zonestate"
	"iwx/lib/dns"
	"iwx/lib/dns/bind"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Zones are the zones of the cluster.
type Zones struct {
	*local.Server
	Cluster  *desired.Cluster
	Defaults *dns.Defaults
	List     []dns.Zone
}

// Read returns the zones of the manager.
func Read(ctx context.Context, server *local.Server) (*Zones, error) {
	z, err := withoutList(ctx, server)
	if err != nil {
		return nil, err
	}
	z.List, err = zonestate.All(ctx, server)
	return z, err
}

// ReadAround is Read with only the zones above, beside and beneath some domains. These are enough to find and
// change their zones.
func ReadAround(ctx context.Context, server *local.Server, domains ...string) (*Zones, error) {
	z, err := withoutList(ctx, server)
	if err != nil {
		return nil, err
	}
	names, edited, err := zonestate.Related(ctx, server.Store, domains)
	if err != nil {
		return nil, err
	}
	z.List, err = zonestate.Of(ctx, server, names, edited)
	return z, err
}

// withoutList is Read without the zones themselves.
func withoutList(ctx context.Context, server *local.Server) (z *Zones, err error) {
	z = &Zones{Server: server}
	if z.Cluster, err = desired.Load(ctx, server); err != nil {
		return nil, err
	}
	z.Defaults, err = ZoneDefaults(ctx, server, z.Cluster)
	return z, err
}

// Find returns the zone of a domain; nil if there is none.
func (z *Zones) Find(domain string) *dns.Zone {
	return lists.Find(z.List, func(o dns.Zone) bool { return o.Name == domain })
}

// Planned returns an empty imported zone that does not exist yet, with the sites, mail domains and zones that will lie
// in it.
func (z *Zones) Planned(ctx context.Context, domain string) (*dns.Zone, error) {
	names, edited, err := zonestate.Related(ctx, z.Store, []string{domain})
	if err != nil {
		return nil, err
	}
	list, err := zonestate.Of(ctx, z.Server, names, append(edited, dns.Zone{Name: domain, Imported: true}))
	if err != nil {
		return nil, err
	}
	return dns.IndexOf(list).Of(domain), nil
}

// Named returns the zone that a command-line argument names. If there is none, the error's hint says how to
// make it, or names the zone that contains the name.
func (z *Zones) Named(ctx context.Context, name string) (*dns.Zone, error) {
	domain, err := dns.ParseZone(name)
	if err != nil {
		return nil, err
	}
	if zone := z.Find(domain); zone != nil {
		return zone, nil
	}
	if err := z.CheckOurs(ctx, domain); err != nil {
		return nil, err
	}
	err = fault.New(fault.Failed, "no such zone %s", domain)
	if above := host.Closest(domain, func(name string) bool { return z.Find(name) != nil }); above != "" {
		return nil, fault.Hint(err, "specify the zone, %s, followed by the name, %s", above, strings.TrimSuffix(domain, "."+above))
	}
	return nil, fault.Hint(err, "list the zones: iwx-dns list; a zone is created along with its site, or with iwx-dns import")
}

// Serves reports whether BIND serves the zones here.
func Serves(server *local.Server) bool { return zonestate.Serves(server) }

// BIND returns the BIND that serves the zones here; nil if none does.
func (z *Zones) BIND() *bind.Server {
	if z.Cluster.Config.DNS.Provider == "none" {
		return nil
	}
	return bind.Find(z.Root, nil)
}

// CheckOurs fails if the administrator maintains the zone in BIND by hand, whether iwx has adopted it or not:
// BIND would not serve iwx's version of it.
func (z *Zones) CheckOurs(ctx context.Context, zone string) error {
	byHand := fault.New(fault.Failed, "zone %s is maintained manually in BIND", zone)
	adopted, err := z.Store.AdoptedZones(ctx)
	if err != nil {
		return err
	}
	if slices.Contains(adopted, zone) {
		return fault.Hint(byHand, "edit it there and run rndc reload %[1]s; to manage it with iwx instead, first run: iwx-dns release %[1]s", zone)
	}
	if b := z.BIND(); b != nil {
		stated, err := b.ByHand(zone)
		if err != nil {
			return err
		}
		if stated {
			return fault.Hint(byHand, "to serve it from the nodes unchanged: iwx-dns adopt %s; to manage it with iwx instead, remove its zone statement from BIND's configuration", zone)
		}
	}
	return nil
}

// CheckNames fails if a change of sites would give a zone that cannot be served, and reports whether BIND
// gets new zones. names are the domains and aliases of the changed sites after the change, and former those before it.
func CheckNames(ctx context.Context, server *local.Server, names, former []string) (newZones bool, err error) {
	if server.Config.DNS.Provider == "none" {
		return false, nil
	}
	z, err := withoutList(ctx, server)
	if err != nil {
		return false, err
	}
	present, edited, err := zonestate.Related(ctx, server.Store, names)
	if err != nil {
		return false, err
	}
	if z.List, err = zonestate.Of(ctx, server, present, edited); err != nil {
		return false, err
	}
	// Compute the zones after the change, and check that those with the new names can be rendered.
	changed := lists.Set(former)
	others := slices.DeleteFunc(present, func(name string) bool { return changed[name] })
	list, err := zonestate.Of(ctx, server, slices.Concat(names, others), edited)
	if err != nil {
		return false, err
	}
	affected := map[string]bool{} // the names, and all above them
	for _, name := range names {
		for ; name != ""; _, name, _ = strings.Cut(name, ".") {
			affected[name] = true
		}
	}
	list = slices.DeleteFunc(list, func(o dns.Zone) bool { return !affected[o.Name] })
	for i := range list {
		if _, err := dns.Render(&list[i], z.Defaults); err != nil {
			return false, err
		}
	}

	// Check the new zones with BIND.
	b := z.BIND()
	if b == nil && z.Cluster.Config.DNS.Provider == "bind" {
		return false, bind.Missing()
	}
	list = slices.DeleteFunc(list, func(o dns.Zone) bool { return z.Find(o.Name) != nil })
	if b == nil || len(list) == 0 {
		return false, nil
	}
	var wrong fault.List
	for i := range list {
		wrong.Add(z.CheckOurs(ctx, list[i].Name))
	}
	if err := wrong.Join(); err != nil {
		return false, err
	}
	text, err := dns.Render(&list[0], z.Defaults) // the others are of the same template
	if err != nil {
		return false, err
	}
	return true, b.CheckZone(ctx, list[0].Name, text(1))
}
