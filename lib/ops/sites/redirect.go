package sites

import (
	"context"
	"net/url"
	"slices"

	"iwx/lib/dns"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// checkRedirects fails if a change redirects a site to its own name with www, which the web server sends back to the
// site unless something else answers there. before has the sites before the change, by domain.
func (e *Editor) checkRedirects(ctx context.Context, ch *Change, before map[string]*state.SiteRow) error {
	if ch.Content != nil || ch.Restores {
		return nil
	}
	var wrong fault.List
	for i := range ch.Specs {
		s := &ch.Specs[i]
		www := "www." + s.Domain
		target, err := url.Parse(s.Redirect)
		if err != nil || s.Deleted || target.Hostname() != www || !slices.Contains([]string{"", "80", "443"}, target.Port()) {
			continue
		}
		if row := before[s.Domain]; row != nil && row.Redirect == s.Redirect {
			continue
		}
		answered, err := e.isAnsweredElsewhere(ctx, ch, s.Domain)
		if err != nil {
			return err
		}
		if !answered {
			wrong.Add(fault.Hint(fault.New(fault.Usage, "site %s: %s leads back to this site, so its requests would loop", s.Domain, s.Redirect),
				"first create the site that is to answer there: iwx-site add %s --owner %s\n"+
					"or if it is hosted elsewhere, point its name there: iwx-dns add %s www CNAME HOST", www, s.User, s.Domain))
		}
	}
	return wrong.Join()
}

// isAnsweredElsewhere reports whether www.DOMAIN belongs to a site or another virtual host, or has records of the
// administrator.
func (e *Editor) isAnsweredElsewhere(ctx context.Context, ch *Change, domain string) (bool, error) {
	www := "www." + domain
	names := []string{www}
	site.Covering(www, func(wildcard string) bool {
		names = append(names, wildcard)
		return false
	})
	for i := range ch.Specs {
		if slices.ContainsFunc(ch.Specs[i].Names(), func(name string) bool { return slices.Contains(names, name) }) {
			return true, nil
		}
	}
	stored, err := e.Store.DomainsOf(ctx, names)
	if err != nil || len(stored) > 0 {
		return true, err
	}
	zone, err := e.Store.Zone(ctx, domain)
	if err != nil {
		return false, err
	}
	zones := ch.Zones
	if zone != nil {
		zones = append(slices.Clip(zones), *zone)
	}
	for i := range zones {
		if zones[i].Name == domain && slices.ContainsFunc(zones[i].Sets, func(set dns.Set) bool { return set.Name == "www" }) {
			return true, nil
		}
	}
	if e.Web == nil {
		return true, nil
	}
	existing, err := e.Web.Existing()
	return err == nil && existing.Serving(www) != nil, nil
}
