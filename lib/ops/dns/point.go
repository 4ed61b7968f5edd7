package dns

import (
	"context"
	"slices"
	"strings"

	"iwx/lib/dns"
	"iwx/lib/dns/lookup"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// PointSites changes a zone so that names of sites lead to the cluster: those given, which are relative to the zone, or
// else all. It returns the records that it has removed, and does not save the zone.
func (z *Zones) PointSites(zone *dns.Zone, names []string) (removed []string, err error) {
	for _, name := range names {
		if !slices.Contains(zone.SiteNames(), name) {
			return nil, fault.Hint(fault.New(fault.Failed, "no site has the name %s", zone.Absolute(name)), "iwx-site edit DOMAIN --alias %s", zone.Absolute(name))
		}
	}
	for _, name := range zone.SiteNames() {
		sets, err := zone.Compose(z.Defaults)
		if err != nil {
			return nil, err
		}
		records := zone.Elsewhere(z.Defaults, sets, name)
		if records == nil || names != nil && !slices.Contains(names, name) {
			continue
		}
		if zone.IsMailHost(sets, name) && !hostsMail(zone) {
			return nil, fault.Hint(fault.New(fault.Failed, "an MX record leads to %s, so mail would come here too, where it has no mailboxes", zone.Absolute(name)),
				"give the mail server a name of its own: iwx-dns add %[1]s mx A ADDRESS; iwx-dns edit %[1]s @ MX 10 mx\nor host the mail here: iwx-mail domain add %[1]s", zone.Name)
		}
		zone.Reset(name, "A", "AAAA", "CNAME", "HTTPS")
		removed = append(removed, records...)
	}
	return removed, nil
}

// StillAt returns the names in a zone that have one of the addresses in the records that were removed from it.
func StillAt(zone *dns.Zone, removed []string) (names []string) {
	words := lists.Set(strings.Fields(strings.Join(removed, " ")))
	for _, set := range zone.Sets {
		if (set.Type == "A" || set.Type == "AAAA") && slices.ContainsFunc(set.Data, func(addr string) bool { return words[addr] }) {
			names = append(names, zone.Absolute(set.Name))
		}
	}
	return slices.Compact(names)
}

// SettleMX deals with the generated MX record of a site's zone, after the record r was added. If that names an outside
// server as the main one, and no mail is hosted here, the generated record goes: senders would still try the cluster.
func (z *Zones) SettleMX(zone *dns.Zone, r dns.Record) error {
	own := dns.MailDomain{Name: zone.Name}.MX()
	if r.Key != (dns.Key{Name: dns.Apex, Type: "MX"}) || zone.Imported || dns.Within(dns.Target(r.Data), zone.Name) || hostsMail(zone) {
		return nil
	}
	sets, err := zone.Compose(z.Defaults)
	switch {
	case !slices.Contains(zone.Lines(sets), zone.Name+" MX "+own):
	case dns.Preference(r.Data) <= dns.Preference(own):
		_, err = zone.Delete(z.Defaults, r.Key, own)
	default:
		z.Warnf("mail for %s also still comes to the cluster; to stop that: iwx-dns delete %[1]s @ MX %s", zone.Name, own)
	}
	return err
}

func hostsMail(zone *dns.Zone) bool {
	d := zone.MailDomain(zone.Name)
	return d != nil && !d.SendOnly
}

// IsDelegated reports whether the public DNS leads to the cluster for a zone.
func (z *Zones) IsDelegated(ctx context.Context, resolver *lookup.Resolver, zone *dns.Zone) (bool, error) {
	found, servers, err := resolver.Zone(ctx, zone.Name)
	if err != nil || found != zone.Name {
		return false, err
	}
	sets, err := zone.Compose(z.Defaults)
	return slices.ContainsFunc(sets, func(s dns.Set) bool {
		return s.Key() == dns.Key{Name: dns.Apex, Type: "NS"} && slices.ContainsFunc(servers, func(ns string) bool { return slices.Contains(s.Data, ns+".") })
	}), err
}

// Public returns one of the hoster's zones that is delegated to the cluster, or "" if it finds none. Those are the zones
// of the name servers and those of no account: a customer's may be deleted at any time.
func (z *Zones) Public(ctx context.Context, resolver *lookup.Resolver) string {
	owners, err := z.Store.Owners(ctx)
	if err != nil || z.Cluster.DNS == nil {
		return ""
	}
	var candidates []*dns.Zone
	for _, name := range z.Config.DNS.Names() {
		if zone := dns.IndexOf(z.List).Of(name); zone != nil {
			candidates = append(candidates, zone)
		}
	}
	for i, zone := range z.List {
		if owners.Of(zone.Name).User == "" {
			candidates = append(candidates, &z.List[i])
		}
	}
	const most = 30
	for _, zone := range candidates[:min(len(candidates), most)] {
		if delegated, _ := z.IsDelegated(ctx, resolver, zone); delegated {
			return zone.Name
		}
	}
	return ""
}
