package plan

import (
	"cmp"
	"slices"
	"strings"

	"iwx/lib/dns"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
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
	s.Aliases = lists.Unique(s.Aliases)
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
	if err := cmp.Or(p.checkFree(&s, &row.Site, s.User), p.checkUnserved(added)); err != nil {
		return err
	}
	if verifiesProxyNames(&s) {
		if err := p.trustProxy(&s); err != nil {
			return err
		}
	}
	if err := p.renameCertificate(&s); err != nil {
		return err
	}
	if err := p.renameZone(s.User, row.Domain, domain); err != nil {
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

// renameZone copies the administrator's records to the zone of the new domain. They also stay in the old zone, and
// only there if that domain has mail.
func (p *Plan) renameZone(user, from, to string) error {
	owners, err := p.editor.Store.Owners(p.ctx)
	if err != nil || owners.Of(from).User != user {
		return err
	}
	directory, err := p.editor.Store.MailAsEntered(p.ctx)
	if err != nil {
		return err
	}
	if slices.Contains(slices.Concat(directory.Domains, directory.SendOnly), from) {
		p.Change.Warnings = append(p.Change.Warnings, "the mail and the DNS records of "+from+" stay with that domain; for mail at the new one: iwx-mail domain add "+to)
		return nil
	}
	old, err := p.editor.Store.Zone(p.ctx, from)
	if old == nil {
		return err
	}
	present, err := p.editor.Store.Zone(p.ctx, to)
	if err != nil {
		return err
	}
	if present != nil {
		p.Change.Warnings = append(p.Change.Warnings, to+" already has DNS records, so those of "+from+" stay in their zone: iwx-dns list "+from)
		return nil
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
	return nil
}
