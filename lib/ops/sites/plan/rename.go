package plan

import (
	"cmp"
	"slices"
	"strings"

	"iwx/lib/dns"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// Rename plans a new domain for a site. The change adds a site with that domain and everything that the old one has,
// and begins to delete the old one; its user, files and databases stay where they are. Aliases below the old domain
// move below the new one, and so do the administrator's DNS records.
func (p *Plan) Rename(row *state.SiteRow, name string) error {
	domain, err := site.ParseDomain(name)
	if err != nil {
		return err
	}
	if domain == row.Domain {
		return fault.New(fault.Usage, "site %s already has this name", domain)
	}
	s := row.Site
	s.Domain, s.Aliases = domain, nil
	for _, alias := range row.Aliases {
		if below, found := strings.CutSuffix(alias, "."+row.Domain); found && alias != domain {
			alias = below + "." + domain
		}
		if alias != domain {
			s.Aliases = append(s.Aliases, alias)
		}
	}
	slices.Sort(s.Aliases)
	s.Aliases = slices.Compact(s.Aliases)
	if err := p.readNames(s.Names()); err != nil {
		return err
	}
	for _, name := range row.Names() {
		delete(p.names, name)
	}
	if p.names[domain] == domain {
		return fault.Hint(fault.New(fault.Failed, "site %s already exists", domain), "iwx-site show %s", domain)
	}
	added := slices.DeleteFunc(s.Names(), func(name string) bool { return slices.Contains(row.Names(), name) })
	if err := cmp.Or(p.checkFree(&s, &row.Site, s.User), p.checkUnserved(added), p.renameCertificate(&s), p.renameZone(s.User, row.Domain, domain)); err != nil {
		return err
	}

	// The old site comes first, so that it gives up its aliases before the new one takes them.
	old := row.Spec
	old.Deleted, old.Aliases, old.Database = true, nil, ""
	p.Change.Specs = append(p.Change.Specs, old)
	return p.Put(s)
}

// renameCertificate takes its certificate from a renamed site, unless that covers the new names too.
func (p *Plan) renameCertificate(s *site.Site) error {
	if s.Certificate == "" {
		return nil
	}
	pem, err := p.editor.Store.SiteCertificate(p.ctx, s.Certificate)
	if err != nil || site.CheckCovers(pem, s.Names()) == nil {
		return err
	}
	if s.Certificate = ""; s.Challenges == "" {
		p.Change.Warnings = append(p.Change.Warnings, "the certificate does not cover "+s.Domain+", so the site has none now; get one: iwx-site edit "+s.Domain+" --tls auto")
	}
	return nil
}

// renameZone copies the administrator's records to the zone of the new domain. Mail stays with the old domain, and
// so do its zone and its records.
func (p *Plan) renameZone(user, from, to string) error {
	owners, err := p.editor.Store.Owners(p.ctx)
	if err == nil && owners.Of(to).User == user {
		err = p.rejoinZone(to)
	}
	if err != nil || owners.Of(from).User != user {
		return err
	}
	old, err := p.editor.Store.Zone(p.ctx, from)
	if old == nil {
		return err
	}
	directory, err := p.editor.Store.MailAsEntered(p.ctx)
	if err != nil {
		return err
	}
	if slices.Contains(slices.Concat(directory.Domains, directory.SendOnly), from) {
		p.Change.Warnings = append(p.Change.Warnings, "the mail and the DNS records of "+from+" stay with that domain; for mail at the new one: iwx-mail domain add "+to)
		return p.keepZone(old)
	}
	present, err := p.editor.Store.Zone(p.ctx, to)
	if err != nil {
		return err
	}
	if present != nil {
		p.Change.Warnings = append(p.Change.Warnings, to+" already has DNS records, so those of "+from+" stay in their zone: iwx-dns list "+from)
		return p.keepZone(old)
	}
	zone := dns.Zone{Name: to, Imported: old.Imported && !old.Kept}
	for _, set := range old.Sets {
		set.Data = slices.Clone(set.Data)
		for i, data := range set.Data {
			if start, found := strings.CutSuffix(data, from+"."); found && (start == "" || strings.HasSuffix(start, ".") || strings.HasSuffix(start, " ")) {
				set.Data[i] = start + to + "."
			}
		}
		zone.Sets = append(zone.Sets, set)
	}
	p.Change.Zones = append(p.Change.Zones, zone)
	return p.KeepSharedZones([]string{from}, []string{from})
}

// KeepSharedZones keeps those of the named zones that have records for a site other than the leaving ones, such as the
// MX record of a subdomain.
func (p *Plan) KeepSharedZones(names, leaving []string) error {
	for _, name := range names {
		zone, err := p.editor.Store.Zone(p.ctx, name)
		if err != nil {
			return err
		}
		if zone == nil || zone.Imported {
			continue
		}
		other, err := p.otherSiteIn(zone, leaving)
		if other != "" {
			p.Change.Warnings = append(p.Change.Warnings, "zone "+name+" is kept, because it has records of site "+other)
			err = p.keepZone(zone)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// otherSiteIn returns a site that is not leaving and has records in the zone, at or below one of its names; or "".
func (p *Plan) otherSiteIn(zone *dns.Zone, leaving []string) (string, error) {
	owners, err := p.editor.Store.SiteDomains(p.ctx)
	live, liveErr := p.editor.Store.SiteNames(p.ctx) // without those of sites that are being deleted
	for _, set := range zone.Sets {
		for name := set.Name + "." + zone.Name; name != zone.Name; _, name, _ = strings.Cut(name, ".") {
			if owner := owners[name]; owner != "" && !slices.Contains(leaving, owner) && slices.Contains(live, name) {
				return owner, nil
			}
		}
	}
	return "", cmp.Or(err, liveErr)
}

// keepZone lets a zone outlive its site. Such a zone gets no records from the template, so those for mail are stored.
func (p *Plan) keepZone(zone *dns.Zone) error {
	around, err := dnsops.ReadAround(p.ctx, p.editor.Server, zone.Name)
	if err != nil {
		return err
	}
	served, err := zone.Compose(around.Defaults)
	for _, set := range served {
		if !set.Custom && set.Type != "NS" && (set.Name != dns.Apex && set.Name != "www" || set.Type != "A" && set.Type != "AAAA") {
			zone.Sets = append(zone.Sets, set)
		}
	}
	zone.Imported, zone.Kept = true, zone.Kept || !zone.Imported
	p.Change.Zones = append(p.Change.Zones, *zone)
	return err
}

// rejoinZone undoes keepZone for a zone that gets a site again, so that its stored records follow the template again.
func (p *Plan) rejoinZone(name string) error {
	zone, err := p.editor.Store.Zone(p.ctx, name)
	if zone == nil || !zone.Kept {
		return err
	}
	around, err := dnsops.ReadAround(p.ctx, p.editor.Server, name)
	if err != nil {
		return err
	}
	generated, err := (&dns.Zone{Name: name}).Compose(around.Defaults)
	zone.Sets = slices.DeleteFunc(zone.Sets, func(set dns.Set) bool {
		return slices.ContainsFunc(generated, func(g dns.Set) bool {
			return g.Key() == set.Key() && g.TTL == set.TTL && slices.Equal(g.Data, set.Data)
		})
	})
	zone.Imported, zone.Kept = false, false
	p.Change.Zones = append(p.Change.Zones, *zone)
	return err
}
