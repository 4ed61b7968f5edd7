package accounts

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/mail"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// addZones puts the steps for an account's zones into the change, with the records that its new mail domains need.
func (x *Executor) addZones(a *plan.Account) error {
	ch, created := x.Sites.Change, a.Names(reconcile.Create, reconcile.MailDomain)
	mailDomains := lists.Filter(ch.MailDomains, func(d mail.HostedDomain) bool { return slices.Contains(created, d.Name) })
	zones := lists.Filter(a.After.Zones, func(z dns.Zone) bool { return !reflect.DeepEqual(zoneNamed(a.Have.Zones, z.Name), &z) })
	deleted, names := a.Names(reconcile.Delete, reconcile.Zone), a.After.SiteNames()
	if ending := lists.Filter(deleted, func(name string) bool { return !slices.Contains(names, name) }); ending != nil {
		if err := dnsops.CheckDispensable(x.ctx, x.Server, ending...); err != nil {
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
	slices.Sort(names)
	list, err := desired.ZonesOf(x.ctx, x.Server, slices.Compact(names), stored)
	if err != nil {
		return err
	}
	for _, d := range mailDomains {
		if zone := maildns.ZoneOf(list, d.Name); zone == nil {
			needsRecords(a, d)
		} else if changed[zone.Name], err = true, x.addMailRecords(a, around.Defaults, zone, d); err != nil {
			return fault.Errorf("zone %s: %w", zone.Name, err)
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
	command := "iwx-mail domain add"
	if d.SendOnly {
		command += " --send-only"
	}
	a.After.Skip("the mail of %s needs records at its DNS provider; to print them: %s %[1]s", d.Name, command)
}

// EachMailRecord calls use for each record that this cluster generates for an account's mail domains in its zones.
func EachMailRecord(ctx context.Context, server *local.Server, a *archive.Account, use func(zone *dns.Zone, key dns.Key, data string)) error {
	if len(a.Zones) == 0 || len(a.MailDomains) == 0 {
		return nil
	}
	around, err := dnsops.ReadAround(ctx, server, a.Zones[0].Name)
	if err != nil {
		return err
	}
	own, err := maildns.Read(ctx, server, around.Defaults)
	if err != nil {
		return err
	}
	for _, d := range a.MailDomains {
		zone := maildns.ZoneOf(a.Zones, d.Name)
		if zone == nil || d.Key == "" {
			continue
		}
		list, err := own.Records(mail.HostedDomain(d))
		if err != nil {
			return err
		}
		for _, r := range list {
			r = r.In(zone.Name, d.Name)
			data, err := dns.ParseData(zone.Name, r.Kind, r.Words())
			if err != nil {
				return err
			}
			use(zone, dns.Key{Name: r.Name, Type: r.Kind}, data)
		}
	}
	return nil
}

func setOf(zone *dns.Zone, key dns.Key) *dns.Set {
	return lists.Find(zone.Sets, func(s dns.Set) bool { return s.Key() == key })
}

// RemoveRecord removes one of the administrator's records, and its set if that is empty then.
func RemoveRecord(zone *dns.Zone, key dns.Key, data string) {
	i := slices.IndexFunc(zone.Sets, func(s dns.Set) bool { return s.Key() == key && slices.Contains(s.Data, data) })
	if i < 0 {
		return
	}
	if zone.Sets[i].Data = slices.DeleteFunc(zone.Sets[i].Data, func(is string) bool { return is == data }); len(zone.Sets[i].Data) == 0 {
		zone.Sets = slices.Delete(zone.Sets, i, i+1)
	}
}

// addMailRecords adds what a zone lacks for the mail of a domain, and lets its SPF record allow this cluster.
func (x *Executor) addMailRecords(a *plan.Account, defaults *dns.Defaults, zone *dns.Zone, d mail.HostedDomain) (err error) {
	if x.mailDNS == nil {
		if x.mailDNS, err = maildns.Read(x.ctx, x.Server, defaults); err != nil {
			return err
		}
	}
	lacks, err := x.mailDNS.Compare(zone, d)
	if err != nil {
		return err
	}
	lacksKey := slices.ContainsFunc(slices.Concat(lacks.Add, lacks.Replace), func(r maildns.Record) bool { return strings.Contains(r.Name, "._domainkey") })
	if a.Op == reconcile.Restore && !lacksKey { // The zone is still set up for this mail, the way its owner wants it.
		return nil
	}
	// A set that the administrator's file defines stays as it is, or the next run would change it back.
	defined := func(r maildns.Record) bool {
		return a.Defines != nil && a.Defines(zone.Name, dns.Key{Name: r.Name, Type: r.Kind})
	}
	zone.Sets = lists.Map(zone.Sets, func(s dns.Set) dns.Set { s.Data = slices.Clone(s.Data); return s })
	if mx := lacks.MX; mx != nil {
		x.Sites.Change.Warnings = append(x.Sites.Change.Warnings, "the MX record of "+d.Name+" points to "+strings.Join(lacks.ForeignMX, ", ")+
			"; to receive its mail directly: iwx-dns edit "+zone.Name+" "+mx.Name+" MX "+mx.Data)
	}
	if spf := lacks.SPF; spf != nil {
		old, err := dns.ParseData(zone.Name, spf.Kind, spf.Words())
		if err != nil {
			return err
		}
		if !defined(*spf) {
			RemoveRecord(zone, dns.Key{Name: spf.Name, Type: spf.Kind}, old)
		}
		version, rest, _ := strings.Cut(spf.Data, " ")
		spf.Data = version + x.mailDNS.SPFTerms() + " " + rest
		lacks.Add = append(lacks.Add, *spf)
	}
	for i, record := range slices.Concat(lacks.Add, lacks.Replace) {
		key := dns.Key{Name: record.Name, Type: record.Kind}
		data, err := dns.ParseData(zone.Name, record.Kind, record.Words())
		if err != nil {
			return err
		}
		if defined(record) {
			err = fault.Errorf("%s defines that set; put this into it: %s", a.Source, data)
		} else if i >= len(lacks.Add) {
			_, err = zone.Edit(defaults, key, data, nil)
		} else {
			_, err = zone.Add(defaults, key, data, nil)
		}
		if err != nil { // the account has a CNAME record there, say
			a.After.Skip("the %s record %s in zone %s, which mail needs, cannot be added: %s", record.Kind, record.Name, zone.Name, fault.Message(err))
		}
	}
	return nil
}
