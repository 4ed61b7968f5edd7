package migrate

import (
	"context"
	"slices"
	"strings"
	"time"

	"iwx/lib/archive/reconcile"
	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/dns/lookup"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// This file asks the public DNS about the domains of an import, which the old server usually still serves.

// lookupLimit is how long one lookup may take. The sites are locked meanwhile.
const lookupLimit = 5 * time.Second

// followPublicDNS adapts a planned import to what the world knows about its new domains.
func (r *run) followPublicDNS() error {
	if len(lookup.New(r.server.Root).Servers) == 0 {
		return nil
	}
	zones, err := dnsops.ReadAround(r.ctx, r.server)
	if err != nil {
		return err
	}
	if zones.BIND() != nil {
		if err := r.checkSignatures(); err != nil {
			return err
		}
	}
	r.markArrivingMail(zones.Cluster)
	return nil
}

// markArrivingMail has the mail of the new mail domains follow their MX records, if those lead elsewhere. It skips
// filtered domains, whose records would never lead here.
func (r *run) markArrivingMail(cluster *desired.Cluster) {
	created := r.planned.Names(reconcile.Create, reconcile.MailDomain)
	finder := maildns.NewFinder(r.server, cluster, nil)
	finder.Limit = lookupLimit
	for _, d := range r.change.MailDomains {
		if !slices.Contains(created, d.Name) || d.SendOnly || d.Filtered {
			continue
		}
		answer := finder.Find(r.ctx, d.Name)
		switch {
		case answer.Err != nil:
			r.Skip("cannot tell where the MX record of %s leads, so its mail is delivered here at once: %s", d.Name, fault.Message(answer.Err))
		case answer.MX != nil && !answer.MX.Here && len(answer.MX.Hosts) > 0:
			r.change.ArrivingMail = append(r.change.ArrivingMail, d.Name)
			r.Skip("mail for %s goes to %s until its MX record leads here; if that is a filter, run this before it delivers here: "+
				"iwx-mail domain add %[1]s --filter-from RANGE", d.Name, strings.Join(answer.MX.Hosts, ", "))
		}
	}
}

// checkSignatures fails if the cluster would serve a new zone unsigned, although its parent has a DS record. Resolvers
// would reject the domain as soon as its name servers change.
func (r *run) checkSignatures() error {
	keys, err := r.server.Store.ZoneKeys(r.ctx)
	if err != nil {
		return err
	}
	for _, zone := range r.newZones() {
		if keys[zone].Active {
			continue
		}
		ctx, cancel := context.WithTimeout(r.ctx, lookupLimit)
		records, _, err := lookup.New(r.server.Root).DS(ctx, zone)
		cancel()
		if err != nil {
			r.Skip("cannot tell whether %s is signed; check that it has no DS record before you change its name servers: %s", zone, fault.Message(err))
		}
		if len(records) > 0 {
			return fault.Hint(fault.New(fault.Failed, "%s has a DS record, so resolvers would reject the unsigned zone that this cluster would serve", zone),
				"remove the DS record at the registrar\n"+
					"or first import and sign the zone as under DNSSEC in iwx-dns(8), and then add --share %s", zone)
		}
	}
	return nil
}

// newZones returns the zones of the import, and its new site names that lie below none of the others.
func (r *run) newZones() []string {
	var names []string
	had := r.planned.Have.SiteNames()
	for _, name := range r.planned.After.SiteNames() {
		if !slices.Contains(had, name) {
			names = append(names, strings.TrimPrefix(name, site.Wildcard))
		}
	}
	zones := r.planned.Names(reconcile.Create, reconcile.Zone)
	for _, name := range names {
		isBelow := slices.ContainsFunc(names, func(other string) bool { return other != name && dns.Within(name, other) })
		if !isBelow {
			zones = lists.AppendNew(zones, name)
		}
	}
	return zones
}
