package dns

import (
	"cmp"
	"context"
	"slices"

	"iwx/lib/desired"
	"iwx/lib/desired/zonestate"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Review returns the findings for the virtual IPs, and for the zones of some domains, or with none for all zones.
func Review(ctx context.Context, server *local.Server, domains ...string) ([]dns.Finding, error) {
	if !Serves(server) {
		return nil, nil
	}
	z, err := withoutList(ctx, server)
	if err != nil {
		return nil, err
	}
	found, err := zonestate.Review(ctx, server, z.Cluster, z.Defaults, domains...)
	if err != nil || z.Cluster.DNS == nil {
		return found, err
	}
	return append(zonestate.DoubtfulVIPs(z.Cluster), found...), nil
}

// Unbuildable returns a finding for each reason why the named zones, or with none all zones, cannot be built.
func (z *Zones) Unbuildable(names ...string) (found []dns.Finding) {
	failing := map[string][]string{} // the zones, by the reason
	for i := range z.List {
		zone := &z.List[i]
		if len(names) > 0 && !slices.Contains(names, zone.Name) {
			continue
		}
		_, err := dns.Render(zone, z.Defaults)
		if err == nil {
			continue
		}
		reason, hint := fault.Message(err), cmp.Or(fault.HintOf(err), "iwx-dns list "+zone.Name)
		if _, err := zone.Compose(z.Defaults); err != nil { // Only the template can fail there.
			hint = "correct " + desired.ZoneTemplateFile(z.Server) + ", or delete it to use the built-in template"
		}
		if failing[reason] == nil {
			found = append(found, dns.Finding{Kind: dns.Broken, Domain: zone.Name, Detail: reason, Hint: hint})
		}
		failing[reason] = append(failing[reason], zone.Name)
	}
	for i := range found {
		found[i].Detail = "cannot build " + human.JoinAtMost(failing[found[i].Detail], 3) + ": " + found[i].Detail
	}
	return found
}

// Watch notes the answers that depend on a zone, before it is changed.
func (z *Zones) Watch(ctx context.Context, zone string) *zonestate.Watch {
	return zonestate.WatchWith(ctx, z.Server, z.Cluster, z.Defaults, zone)
}

// Report prints how the records of a zone differ from those before, except for the lines in told, and returns the lines
// of the removed ones.
func (z *Zones) Report(zone *dns.Zone, before []dns.Set, told ...string) (removed []string) {
	after, _ := zone.Compose(z.Defaults) // The zone has been rendered.
	only := func(in, other []dns.Set) []string {
		known := lists.Set(append(zone.Lines(other), told...))
		return lists.Filter(zone.Lines(in), func(line string) bool { return !known[line] })
	}
	removed = only(before, after)
	for _, line := range removed {
		z.Notef("removed %s", line)
	}
	for _, line := range only(after, before) {
		z.Notef("added %s", line)
	}
	return removed
}
