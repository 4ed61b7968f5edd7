package plan

import (
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// checkFree fails if a name of the site belongs to another site, or overlaps with one through a wildcard. It may overlap
// with the sites of user, and with those that it overlapped before, which is nil for a new site. The caller has called
// readNames.
func (p *Plan) checkFree(s, before *site.Site, user string) error {
	taken := func(name string) bool { return p.names[name] != "" && p.names[name] != s.Domain }
	for _, name := range s.Names() {
		if taken(name) {
			return p.clash(p.names[name], "%s already belongs to site %s", name, p.names[name])
		}
		var overlaps []string
		if wildcard := site.Covering(name, taken); wildcard != "" {
			overlaps = append(overlaps, wildcard)
		}
		if strings.HasPrefix(name, site.Wildcard) {
			for other := range p.names {
				if taken(other) && site.Covers(name, other) {
					overlaps = append(overlaps, other)
				}
			}
		}
		for _, other := range overlaps {
			if err := p.checkOverlap(s, before, user, name, other); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkOverlap is checkFree for a name of the site and one of another site, of which one covers the other. Only a site
// whose domain is below a wildcard can take precedence over it; see vhost.Server.Yields.
func (p *Plan) checkOverlap(s, before *site.Site, user, ours, theirs string) error {
	var other site.Spec
	domain := p.names[theirs]
	if planned := p.Change.Spec(domain); planned != nil {
		other = *planned
	} else if row, err := p.editor.Store.SiteNamed(p.ctx, domain); row != nil {
		other = row.Spec
	} else {
		return err
	}
	agreed := other.User == user || before != nil && (slices.Contains(before.Aliases, ours) || site.Covers(theirs, before.Domain))
	if p.Change.Revived[s.Domain] && other.User != user { // The other site may have come while this one was deleted.
		wildcard, owner, guest := theirs, &other.Site, s
		if site.Covers(ours, theirs) {
			wildcard, owner, guest = ours, s, &other.Site
		}
		var err error
		if agreed, err = p.editor.Store.SharedWildcard(p.ctx, wildcard, owner, guest); err != nil {
			return err
		}
	}
	switch {
	case site.Covers(ours, theirs):
		if !agreed || !site.Covers(ours, domain) {
			return p.clash(domain, "%s covers %s, which belongs to site %s", ours, theirs, domain)
		}
	case !agreed || !site.Covers(theirs, s.Domain):
		return p.clash(domain, "%s covers %s and belongs to site %s", theirs, ours, domain)
	case !p.editor.Web.Yields(other.VHost):
		return fault.Hint(fault.New(fault.Failed, "the virtual host of %s is outdated, and would answer for %s", domain, ours),
			"update it first: iwx-site edit %s --template %s", domain, other.Template)
	}
	return nil
}

func (p *Plan) clash(otherSite, format string, args ...any) error {
	err := fault.New(fault.Failed, format, args...)
	if p.added[otherSite] { // There is nothing to show yet.
		return err
	}
	return fault.Hint(err, "iwx-site show %s", otherSite)
}
