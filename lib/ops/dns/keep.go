package dns

import (
	"context"
	"slices"

	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Release adds to a change what becomes of the zones when sites give up names, and returns a sentence for each zone.
// It fails if a signed zone would end too early.
func Release(ctx context.Context, server *local.Server, names []string, ch *state.SiteChange) (notes []string, err error) {
	if len(names) == 0 {
		return nil, nil
	}
	z, err := ReadAround(ctx, server, names...)
	if err != nil {
		return nil, err
	}
	servers, err := z.Store.ServerNames(ctx)
	if err != nil {
		return nil, err
	}
	index, leaving := dns.IndexOf(z.List), lists.Set(names)
	var ending []string
	for _, name := range names {
		zone := index.Of(name)
		if zone == nil || slices.Contains(ending, zone.Name) || slices.Contains(ch.KeptZones, zone.Name) {
			continue
		}
		if z.Cluster.DNS == nil { // Nothing can depend on a zone that is not served.
			zone.Hosts, zone.Cuts, zone.Mail = nil, nil, nil
		}
		why, isOwn := zone.Purpose(z.Defaults, leaving, servers), leaving[zone.Name] && !zone.Imported
		switch {
		case slices.Contains(ch.DeletedZones, zone.Name), isOwn && why == "":
			ending = append(ending, zone.Name)
		case isOwn:
			ch.KeptZones = append(ch.KeptZones, zone.Name)
			notes = append(notes, "zone "+zone.Name+" is kept without the site's addresses, because it has "+why+"; see iwx-dns list "+zone.Name)
		case zone.Kept && why == "" && zone.Key == nil:
			ending, ch.DeletedZones = append(ending, zone.Name), append(ch.DeletedZones, zone.Name)
		case z.Cluster.DNS != nil:
			notes = append(notes, "zone "+zone.Name+" no longer has the site name "+name)
		}
	}
	ending = slices.DeleteFunc(ending, func(name string) bool {
		return slices.ContainsFunc(ch.Zones, func(planned dns.Zone) bool { return planned.Name == name && planned.Imported })
	})
	if len(ending) > 0 && z.Cluster.DNS != nil {
		notes = append(notes, "no longer serving the zone of "+human.JoinAtMost(ending, 5))
	}
	return notes, CheckDispensable(ctx, server, ending...)
}

// CheckDeletable fails if one of the zones cannot end, because of its signatures or because all others depend on it.
func CheckDeletable(ctx context.Context, server *local.Server, zones ...string) error {
	for _, name := range server.Config.DNS.Names() {
		if i := slices.IndexFunc(zones, func(zone string) bool { return dns.Within(name, zone) }); i >= 0 {
			return fault.Hint(fault.New(fault.Failed, "zone %s has the name server %s, on which all zones depend", zones[i], name),
				"choose other names first: iwx-cluster-setup config set dns.nameservers='NAME ...'")
		}
	}
	return CheckDispensable(ctx, server, zones...)
}
