package dns

import (
	"context"
	"net/netip"
	"slices"

	"iwx/lib/condition"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/sys/human"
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

// Conditions returns a condition for each kind of finding. What may be intended is only a note.
func Conditions(found []dns.Finding) (list []condition.Condition) {
	for _, kind := range []string{dns.Broken, dns.MailRoute, dns.StaleMail, dns.Pinned} {
		same := lists.Filter(found, func(f dns.Finding) bool { return f.Kind == kind })
		if len(same) == 0 {
			continue
		}
		one := condition.Condition{Kind: condition.KindZones, State: kind, Detail: same[0].Detail, Hint: same[0].Hint, Advice: kind != dns.Broken}
		if !one.Advice {
			one.Severity = condition.Warning
		}
		if len(same) > 1 {
			others := slices.Compact(lists.Map(same[1:], func(f dns.Finding) string { return f.Domain }))
			one.Detail += "; iwx-dns check has more, for " + human.JoinAtMost(others, 5)
		}
		list = append(list, one)
	}
	return list
}

// Secondaries returns a warning for each name server in dns.secondaries that does not have the present zones.
func Secondaries(ctx context.Context, server *local.Server) (list []condition.Condition) {
	named, err := NameServer(server, server.Now)
	if err != nil || server.Config.DNS.Provider == "none" {
		return nil
	}
	for _, addr := range server.Config.DNS.Secondaries {
		if err := named.CheckOutside(ctx, netip.MustParseAddr(addr)); err != nil {
			list = append(list, condition.Condition{
				Kind: condition.KindZones, Item: addr, State: "stale secondary", Severity: condition.Warning, Detail: err.Error(),
				Hint: "see that server's log; if it has no TSIG key: iwx-cluster-setup config set dns.unsigned_transfers=true",
			})
		}
	}
	return list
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
