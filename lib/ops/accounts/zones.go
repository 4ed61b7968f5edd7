package accounts

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/desired/zonestate"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/mail"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// addZones puts the steps for an account's zones into the change, and adapts its own records to its new mail domains.
func (x *Executor) addZones(a *plan.Account) error {
	ch, created := x.Sites.Change, a.Names(reconcile.Create, reconcile.MailDomain)
	mailDomains := lists.Filter(ch.MailDomains, func(d mail.HostedDomain) bool { return slices.Contains(created, d.Name) })
	zones := lists.Filter(a.After.Zones, func(z dns.Zone) bool { return !reflect.DeepEqual(zoneNamed(a.Have.Zones, z.Name), &z) })
	deleted, names := a.Names(reconcile.Delete, reconcile.Zone), a.After.SiteNames()
	if ending := lists.Filter(deleted, func(name string) bool { return !slices.Contains(names, name) }); ending != nil {
		if err := dnsops.CheckDeletable(x.ctx, x.Server, ending...); err != nil {
			return err
		}
	}
	switch ch.DeletedZones = append(ch.DeletedZones, deleted...); {
	case len(zones)+len(mailDomains) == 0:
		return nil
	case x.Config.DNS.Provider == "none" && zones != nil:
		return fault.New(fault.Failed, `this cluster serves no zones: dns.provider is "none"`)
	case x.Config.DNS.Provider == "none":
		for _, d := range mailDomains {
			needsRecords(a, d)
		}
		return nil
	}

	around, err := dnsops.ReadAround(x.ctx, x.Server, slices.Concat(names, a.After.Domains())...)
	if err != nil {
		return err
	}
	var stored []dns.Zone
	for _, zone := range around.List {
		if planned := zoneNamed(ch.Zones, zone.Name); planned != nil { // Another account in this change shares it.
			zone.Sets = planned.Sets
		}
		if (zone.Sets != nil || zone.Imported) && zoneNamed(zones, zone.Name) == nil && !slices.Contains(deleted, zone.Name) {
			stored = append(stored, zone)
		}
		for _, host := range zone.SiteNames() {
			names = append(names, strings.TrimPrefix(host+"."+zone.Name, dns.Apex+"."))
		}
	}
	changed := map[string]bool{}
	for _, zone := range zones {
		zone.Imported = zone.Imported || !slices.Contains(names, zone.Name)
		stored, changed[zone.Name] = append(stored, zone), true
	}
	list, err := zonestate.Of(x.ctx, x.Server, lists.Unique(names), stored)
	if err != nil {
		return err
	}
	if len(mailDomains) > 0 {
		if err := dnsops.AddSenders(x.ctx, x.Server, around.Cluster, around.Defaults); err != nil {
			return err
		}
	}
	index := dns.IndexOf(list)
	for _, d := range mailDomains {
		if zone := index.Of(d.Name); zone == nil {
			needsRecords(a, d)
		} else if adaptToMail(a, around.Defaults, zone, zonestate.MailDomain(d)) {
			changed[zone.Name] = true
		}
	}
	for _, zone := range lists.Filter(list, func(z dns.Zone) bool { return changed[z.Name] }) {
		text, err := dns.Render(&zone, around.Defaults)
		if err == nil && a.Op == reconcile.Apply { // As with iwx-dns, only new problems count.
			before, _ := cmp.Or(zoneNamed(around.List, zone.Name), &dns.Zone{Name: zone.Name}).Compose(around.Defaults)
			err = zone.Check(around.Defaults, before)
		}
		if named := around.BIND(); err == nil && named != nil {
			err = named.CheckZone(x.ctx, zone.Name, text(1))
		}
		if err != nil {
			return err
		}
		ch.Zones = append(slices.DeleteFunc(ch.Zones, func(z dns.Zone) bool { return z.Name == zone.Name }), zone)
	}
	return nil
}

func zoneNamed(zones []dns.Zone, name string) *dns.Zone {
	return lists.Find(zones, func(z dns.Zone) bool { return z.Name == name })
}

func needsRecords(a *plan.Account, d mail.HostedDomain) {
	a.After.Skip("the mail of %s needs records at its DNS provider; to print them: iwx-mail domain records %[1]s", d.Name)
}

// EachMailSet calls use for each record set that this cluster generates for an account's mail domains in its zones.
// Zones from version 0.1 have copies of these.
func EachMailSet(ctx context.Context, server *local.Server, a *archive.Account, use func(*dns.Zone, dns.Set)) error {
	if len(a.Zones) == 0 || len(a.MailDomains) == 0 {
		return nil
	}
	around, err := dnsops.ReadAround(ctx, server, a.Zones[0].Name)
	if err != nil {
		return err
	}
	index := dns.IndexOf(a.Zones)
	for _, d := range a.MailDomains {
		if zone := index.Of(d.Name); zone != nil && d.Key != "" {
			for _, set := range zone.MailRecords(around.Defaults, zonestate.MailDomain(mail.HostedDomain(d))) {
				use(zone, set)
			}
		}
	}
	return nil
}

// adaptToMail adds a new mail domain to a zone, and reports whether that changes the administrator's records: an SPF
// record has to allow this cluster, and a DKIM record for another key has to go. A set that the administrator's file
// defines stays as it is, or the next run would change it back.
func adaptToMail(a *plan.Account, cluster *dns.Defaults, zone *dns.Zone, d dns.MailDomain) (changed bool) {
	zone.Mail = append(zone.Mail, d)
	texts := func(name string) []string {
		key := dns.Key{Name: zone.Relative(name), Type: "TXT"}
		if set := zone.Stored(key); set != nil && (a.Defines == nil || !a.Defines(zone.Name, key)) {
			return set.Data
		}
		return nil
	}
	if name := d.Selector + "._domainkey." + d.Name; len(texts(name)) > 0 && dns.Unquote(texts(name)[0]) != d.DKIM {
		zone.Reset(zone.Relative(name), "TXT")
		changed = true
	}
	return a.Op != reconcile.Restore && texts(d.Name) != nil && zone.AllowCluster(cluster, d.Name, nil) || changed
}
