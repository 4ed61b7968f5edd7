package dns

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/dns"
	"iwx/lib/dns/bind"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// ZoneConditions returns the conditions of records that disagree with the cluster, and of stale secondaries.
func ZoneConditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	var list []condition.Condition
	found, err := Review(ctx, server)
	if err != nil {
		list = append(list, condition.Condition{
			Kind: condition.KindZones, State: "unknown", Severity: condition.Unknown,
			Detail: fault.Message(err), Hint: "iwx-dns check",
		})
	}
	// The status judges mail routes by the public DNS, since a zone here may not be delegated.
	found = slices.DeleteFunc(found, func(f dns.Finding) bool { return f.Kind == dns.MailRoute })
	return slices.Concat(list, FindingConditions(found), Secondaries(ctx, server)), nil
}

// FindingConditions returns a condition for each kind of finding. What may be intended is only a note, and a CNAME or a
// delegation that leads elsewhere is not even that.
func FindingConditions(found []dns.Finding) (list []condition.Condition) {
	kinds := []string{
		dns.Broken, dns.DoubtfulAddress, dns.MailRoute, dns.StaleMail, dns.Nowhere, dns.FormerAddress, dns.PartlyHere,
		dns.Pinned, dns.Certificate, dns.Hidden,
	}
	for _, kind := range kinds {
		same := lists.Filter(found, func(f dns.Finding) bool { return f.Kind == kind })
		if len(same) == 0 {
			continue
		}
		one := condition.Condition{Kind: condition.KindZones, State: kind, Detail: same[0].Detail, Hint: same[0].Hint, Advice: kind != dns.Broken}
		if !one.Advice {
			one.Severity = condition.Warning
			one.Covers = lists.Join(same, "\n", func(f dns.Finding) string { return f.Domain })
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

// SigningConditions returns a condition for each zone whose signatures or DS records need attention.
func SigningConditions(ctx context.Context, server *local.Server) (list []condition.Condition, err error) {
	keys, err := server.Store.ZoneKeys(ctx)
	named := bind.Find(server.Root, server.Now)
	if named == nil {
		return nil, err
	}
	var unlinked []string
	for _, zone := range slices.Sorted(maps.Keys(keys)) {
		until, served := named.SignedUntil(zone)
		if one := signedZone(keys[zone], until, server.Now()); served && one != nil {
			list = append(list, *one)
		} else if k := keys[zone]; served && k.Active && !k.Parent.At.IsZero() && k.Parent.DS == nil {
			unlinked = append(unlinked, zone)
		}
	}
	if unlinked != nil {
		list = append(list, condition.Condition{
			Kind: condition.KindDNSSEC, State: "ok", Advice: true, Hint: "to print the record for the registrar: iwx-dns sign " + unlinked[0],
			Detail: "DNSSEC protects nothing until the parent has a DS record: " + human.JoinAtMost(unlinked, 5),
		})
	}
	return list, err
}

// signedZone returns the condition of a zone whose signatures last until then, or nil if all is well.
func signedZone(k state.ZoneKey, until, now time.Time) *condition.Condition {
	const overdue = bind.Validity - 9*24*time.Hour // They are replaced every week.
	one := &condition.Condition{Kind: condition.KindDNSSEC, Item: k.Zone, Severity: condition.Failed}
	switch {
	case !k.Active && k.Parent.DS != nil && k.Key.IsIn(k.Zone, k.Parent.DS):
		one.State, one.Detail = "unsigned", "the parent still has the DS record, so resolvers reject the domain"
		one.Hint = "remove that record at the registrar, or: iwx-dns sign " + k.Zone
	case !k.Active:
		return nil
	case k.Parent.DS != nil && !k.Key.IsIn(k.Zone, k.Parent.DS):
		one.State, one.Detail = "wrong DS", "the parent's DS record is for another key, so resolvers reject the cluster's answers"
		one.Hint = "give the registrar the record that this prints: iwx-dns sign " + k.Zone
	case until.Sub(now) < overdue:
		one.State, one.Detail, one.Hint = "expired", "it has no valid signatures", "iwx-dns sign "+k.Zone
		if until.After(now) {
			one.State, one.Severity, one.Detail = "expiring", condition.Warning, "its signatures were not renewed, and expire on "+until.Format(time.DateOnly)
		}
	default:
		return nil
	}
	return one
}
