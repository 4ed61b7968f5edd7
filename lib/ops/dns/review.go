package dns

import (
	"context"

	"iwx/lib/desired/zonestate"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/sys/lists"
)

// Review returns the findings for the zones of some domains, or with none for all zones.
func Review(ctx context.Context, server *local.Server, domains ...string) ([]dns.Finding, error) {
	if !Serves(server) {
		return nil, nil
	}
	z, err := withoutList(ctx, server)
	if err != nil {
		return nil, err
	}
	return zonestate.Review(ctx, server, z.Cluster, z.Defaults, domains...)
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
