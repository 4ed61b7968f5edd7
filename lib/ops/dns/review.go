package dns

import (
	"context"
	"slices"

	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/sys/lists"
)

// Review returns the findings for the zones of some domains, or with none for all zones.
func Review(ctx context.Context, server *local.Server, domains ...string) (found []dns.Finding, err error) {
	if !Serves(server) {
		return nil, nil
	}
	if len(domains) == 0 {
		if domains, err = server.Store.CustomDomains(ctx); len(domains) == 0 {
			return nil, err
		}
	}
	servers, err := server.Store.ServerNames(ctx)
	if err != nil {
		return nil, err
	}
	z, err := ReadAround(ctx, server, append(servers, domains...)...)
	if err != nil {
		return nil, err
	}
	index := dns.IndexOf(z.List)
	done := map[*dns.Zone]bool{nil: true}
	for _, domain := range domains {
		if zone := index.Of(domain); !done[zone] {
			found, done[zone] = append(found, index.Review(zone, z.Defaults)...), true
		}
	}
	return found, nil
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

// Warn prints the findings that concern the mail or the name servers of some domains.
func Warn(ctx context.Context, server *local.Server, domains ...string) error {
	found, err := Review(ctx, server, domains...)
	for _, f := range found {
		if slices.Contains(domains, f.Domain) && f.Kind != dns.Pinned {
			server.Warnf("%s", f.Detail)
			server.Hint(f.Hint)
		}
	}
	return err
}
