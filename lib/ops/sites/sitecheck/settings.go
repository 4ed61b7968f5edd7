package sitecheck

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/dns"
	"iwx/lib/local"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/sites/certstatus"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/phpfpm/sessions"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// AddSettings adds what only the manager knows of its sites: templates that have changed since, certificates, Redis
// logins, and rules that its web server ignores. With a domain, it looks only at that site.
func (a *Answer) AddSettings(ctx context.Context, server *local.Server, domain string) error {
	if err := a.checkSessions(ctx, server, domain); err != nil {
		a.Report.Add(site.Drift{Description: fault.Message(err), NotFixedBySync: true})
	}
	templates, err := outdatedTemplates(ctx, server, domain)
	if err != nil {
		return err
	}
	certificates, err := certstatus.ConditionsOf(ctx, server, domain)
	if err != nil {
		return err
	}
	strays, err := strayNames(ctx, server, domain)
	if err != nil {
		return err
	}
	records, err := dnsops.Review(ctx, server, strings.Fields(domain)...)
	if err != nil {
		return err
	}
	records = lists.Filter(records, dns.Finding.IsAboutAddress)
	rules, err := checkRules(ctx, server, domain)
	a.settings = slices.Concat(templates, certificates, strays, dnsops.FindingConditions(records), rules)
	return err
}

// checkSessions reports the sites that cannot log in to Redis. With a domain, it checks only that site.
func (a *Answer) checkSessions(ctx context.Context, server *local.Server, domain string) error {
	redis, err := render.Redis(ctx, server)
	if redis == nil {
		return err
	}
	here, err := server.Store.SitesHere(ctx)
	if err != nil {
		return err
	}
	specs := lists.Filter(state.Specs(here), func(s site.Spec) bool { return domain == "" || s.Domain == domain })
	return sessions.Check(ctx, redis, specs, a.Report)
}

// strayNames returns a note if zones send www to the cluster for sites with a certificate that do not have that name.
// With a domain, it checks only that site.
func strayNames(ctx context.Context, server *local.Server, domain string) ([]condition.Condition, error) {
	rows, err := server.Store.SecureSites(ctx)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	z, err := dnsops.Read(ctx, server)
	if err != nil || z.Cluster.DNS == nil {
		return nil, err
	}
	owners := map[string]string{}
	for i := range rows {
		for _, name := range rows[i].Names() {
			if !rows[i].Deleted && (domain == "" || domain == rows[i].Domain) {
				owners[name] = rows[i].Domain
			}
		}
	}
	var names []string
	note := condition.Condition{Kind: condition.KindSites, State: "ok", Advice: true}
	for i := range z.List {
		zone := &z.List[i]
		if owners[zone.Name] != "" && !slices.Contains(zone.Hosts, "www") && !slices.Contains(zone.Hosts, "*") && zone.LeadsHere(z.Defaults, "www") {
			names = append(names, "www."+zone.Name)
			note.Hint = cmp.Or(note.Hint, "to add one: iwx-site edit "+owners[zone.Name]+" --alias www."+zone.Name)
		}
	}
	if names == nil {
		return nil, nil
	}
	note.Detail = "the cluster's zones have these names, but no site has them, so HTTPS does not work there: " + human.JoinAtMost(names, 5)
	return []condition.Condition{note}, nil
}

// outdatedTemplates returns a condition for each template that has changed since it was applied to sites,
// by hand or with a new version of iwx. With a domain, it checks only that site.
func outdatedTemplates(ctx context.Context, server *local.Server, domain string) (list []condition.Condition, err error) {
	web := render.WebServer(server)
	if web == nil {
		return nil, nil
	}
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	sites, broken := map[string][]string{}, map[string]error{} // by template
	for i := range rows {
		row := &rows[i]
		if row.Deleted || domain != "" && row.Domain != domain {
			continue
		}
		text, err := render.VHost(server, web, &row.Site)
		pool := ""
		if err == nil {
			pool, err = render.Pool(ctx, server, web, &row.Site)
		}
		if err != nil || text != strings.TrimSuffix(row.VHost, render.WasOpen) || pool != row.Pool || render.Limits(server, &row.Site) != row.InForce {
			sites[row.Template] = append(sites[row.Template], row.Domain)
			broken[row.Template] = cmp.Or(broken[row.Template], err) // a template may fail for only some sites
		}
	}
	for _, name := range slices.Sorted(maps.Keys(sites)) {
		const most = 5
		one := condition.Condition{
			Kind: condition.KindSites, State: "outdated", Severity: condition.Warning, Hint: "iwx-site template apply " + name,
			Detail: fmt.Sprintf("template %s has changed since it was applied to %s", name, human.JoinAtMost(sites[name], most)),
		}
		if broken[name] != nil {
			one.Detail, one.Hint = fault.Message(broken[name]), "iwx-site template check "+name
		}
		list = append(list, one)
	}
	return list, nil
}
