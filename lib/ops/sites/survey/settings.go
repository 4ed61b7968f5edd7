package survey

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// AddSettings adds what only the manager knows of its sites: templates that have changed since, certificates, and rules
// that its web server ignores. With a domain, it looks only at that site.
func (a *Answer) AddSettings(ctx context.Context, server *local.Server, domain string) error {
	templates, err := outdatedTemplates(ctx, server, domain)
	if err != nil {
		return err
	}
	certificates, err := nodestatus.SiteCertificates(ctx, server, domain)
	if err != nil {
		return err
	}
	rules, err := checkRules(ctx, server, domain)
	a.settings = slices.Concat(templates, certificates, rules)
	return err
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
		text, err := web.Render(row.Template, vhost.FieldsOf(server.Root, &row.Site))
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
			Kind: nodestatus.KindSites, State: "outdated", Severity: condition.Warning, Hint: "iwx-site template apply " + name,
			Detail: fmt.Sprintf("template %s has changed since it was applied to %s", name, human.JoinAtMost(sites[name], most)),
		}
		if broken[name] != nil {
			one.Detail, one.Hint = fault.Message(broken[name]), "iwx-site template check "+name
		}
		list = append(list, one)
	}
	return list, nil
}
