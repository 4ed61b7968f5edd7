package dnstool

import (
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/dns/bind"
	"iwx/lib/local"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

type listVerb struct {
	cli.Output
	Zone string `arg:"" optional:"" complete:"zone" help:"List the records of this zone."`
}

// Run lists the zones, or the records of one.
func (v *listVerb) Run(c *cli.Context, server *local.Server) error {
	z, err := dnsops.Read(c, server)
	if err != nil {
		return err
	}
	if v.Zone == "" {
		const empty = "no zones yet: iwx-site add example.org, or iwx-dns import FILE"
		return cli.Table[dns.Zone]{Singular: "zone", Plural: "zones", Empty: empty, Columns: []cli.Column[dns.Zone]{
			{Name: "zone", Value: func(z dns.Zone) any { return z.Name }},
			{Name: "site", Value: func(z dns.Zone) any { return !z.Imported || z.IsSite }},
			{Name: "changed", Value: func(z dns.Zone) any { return len(z.Sets) }},
			{Name: "hosts", Value: func(z dns.Zone) any { return z.Hosts }, OmitIfEmpty: true, Truncate: true},
			{Name: "signed", Value: func(z dns.Zone) any { return z.Key != nil }, Detail: !slices.ContainsFunc(z.List, func(z dns.Zone) bool { return z.Key != nil })},
		}}.Write(c, v.Output, z.List)
	}

	zone, err := z.Named(c, v.Zone)
	if err != nil {
		return err
	}
	sets, err := zone.Compose(z.Defaults)
	if err != nil {
		return err
	}
	type record struct {
		dns.Set
		data    string
		removed bool
	}
	var list []record
	for _, set := range sets {
		for _, data := range set.Data {
			list = append(list, record{Set: set, data: data})
		}
	}
	// Scripts expect only records that are served, so they learn of removals on standard error.
	removals := zone.Removals()
	inTable := v.Human() && v.Columns == nil
	for _, set := range removals {
		text := strings.TrimSpace(strings.Join(set.Data, ", ") + " (removed)")
		if inTable {
			list = append(list, record{Set: set, data: text, removed: true})
		} else {
			c.Notef("note: %s %s %s", zone.Absolute(set.Name), set.Type, text)
		}
	}
	if removals != nil && inTable {
		defer c.Hint("to bring removed records back: iwx-dns reset " + zone.Name + " NAME TYPE")
	}
	ttl := func(r record) any {
		if r.removed {
			return nil
		}
		return int(r.TTL)
	}
	return cli.Table[record]{Singular: "record", Plural: "records", Columns: []cli.Column[record]{
		{Name: "name", Value: func(r record) any { return r.Name }},
		{Name: "type", Value: func(r record) any { return r.Type }},
		{Name: "ttl", Head: "TTL", Value: ttl},
		{Name: "data", Value: func(r record) any { return r.data }, Truncate: true},
		{Name: "own", Value: func(r record) any { return r.removed || zone.Owns(r.Set, r.data) }},
	}}.Write(c, v.Output, list)
}

type exportVerb struct {
	Zone string `arg:"" complete:"zone" help:"Zone name."`
}

// Run prints the zone file. Its serial follows from the time, and so is above that of the served zone.
func (v *exportVerb) Run(c *cli.Context, server *local.Server) error {
	z, err := dnsops.Read(c, server)
	if err != nil {
		return err
	}
	zone, err := z.Named(c, v.Zone)
	if err != nil {
		return err
	}
	zone.Texts = nil // The challenges of a certificate authority will be gone in a minute.
	text, err := dns.Render(zone, z.Defaults)
	if err != nil {
		return err
	}
	return c.PrintFile(text(uint32(c.Now().Unix()) + zone.Shift))
}

type adoptVerb struct {
	Zone string `arg:"" name:"zone" help:"Zone that is defined in the manager's BIND configuration."`
}

// Run adds the zone to the catalog that the nodes follow. The administrator keeps the zone itself.
func (v *adoptVerb) Run(c *cli.Context, server *local.Server) error {
	return changeCatalog(c, server, v.Zone, func(named *bind.Server, want *bind.Primary, zone string) error {
		if err := named.CheckAdoptable(c, zone, want); err != nil {
			return err
		}
		if err := server.Store.AdoptZone(c, zone); err != nil {
			return err
		}
		notifies, err := named.Notifies(zone)
		if err == nil && !notifies {
			c.Notef("hint: changes will be slow to reach the nodes; add this to the zone statement in BIND's configuration: %s", bind.Stanza())
		}
		c.Notef("adopted zone %s", zone)
		return err
	})
}

type releaseVerb struct {
	Zone string `arg:"" name:"zone" complete:"zone" help:"Adopted zone to release."`
}

// Run removes the zone from the catalog.
func (v *releaseVerb) Run(c *cli.Context, server *local.Server) error {
	return changeCatalog(c, server, v.Zone, func(_ *bind.Server, _ *bind.Primary, zone string) error {
		released, err := server.Store.ReleaseZone(c, zone)
		if err != nil {
			return err
		}
		if !released {
			c.Notef("zone %s was not adopted; nothing changed", zone)
			return nil
		}
		c.Notef("released zone %s", zone)
		return nil
	})
}

// changeCatalog is the common part of adopt and release. It locks the zones, brings BIND up to date, and
// calls change with the parsed name of the zone. Then it has BIND serve the changed catalog, the list of
// zones that the nodes follow.
func changeCatalog(c *cli.Context, server *local.Server, name string, change func(named *bind.Server, want *bind.Primary, zone string) error) error {
	zone, err := dns.ParseZone(name)
	if err != nil {
		return err
	}
	z, err := dnsops.LockAll(c, server)
	if err != nil {
		return err
	}
	if z.Cluster.DNS == nil {
		hint := "set dns.provider = \"bind\" in " + server.Paths.Config
		if !host.HasBIND(server.Root) {
			hint = host.FamilyOf("").Install(host.BIND) + ", and " + hint
		}
		return fault.Hint(fault.New(fault.Failed, "iwx does not serve DNS here yet"), "%s", hint)
	}
	named, err := dnsops.NameServer(server, c.Now)
	if err != nil {
		return err
	}
	want, err := dnsops.Primary(c, server, z.Cluster)
	if err != nil {
		return err
	}
	if _, err := named.Serve(c, want); err != nil {
		return err
	}
	if err := change(named, want, zone); err != nil {
		return err
	}
	defer server.Poke()
	_, err = dnsops.ServeZones(c, server, c.Now)
	return err
}
