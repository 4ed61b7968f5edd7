package sites

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/state"
)

// checkHostWarnings is CheckHostWarnings for a change. before has the sites before it, by domain.
func (e *Editor) checkHostWarnings(ctx context.Context, specs []site.Spec, before map[string]*state.SiteRow) ([]string, error) {
	var former, present []string
	for i := range specs {
		if row := before[specs[i].Domain]; row != nil {
			former = append(former, row.Names()...)
		}
		if !specs[i].Deleted {
			present = append(present, specs[i].Names()...)
		}
	}
	return e.CheckHostWarnings(ctx, former, present)
}

// CheckHostWarnings names the balancer's policies whose --check-host is among the former names of some sites, but not
// among their present ones. Their checks would go on passing against the default virtual host.
func (e *Editor) CheckHostWarnings(ctx context.Context, former, present []string) ([]string, error) {
	setup, err := e.Store.Balancing(ctx)
	if err != nil {
		return nil, err
	}
	var warnings []string
	for i := range setup.Policies {
		policy := &setup.Policies[i]
		host := strings.ToLower(policy.Check.Host)
		matches := func(name string) bool { return name == host || site.Covers(name, host) }
		if !policy.Check.Kind.Web() || !slices.ContainsFunc(former, matches) || slices.ContainsFunc(present, matches) {
			continue
		}
		warnings = append(warnings, fmt.Sprintf("the health check of %s requests %s, which this change takes from its site; "+
			"choose another site: iwx-lb edit %s --vip %s --check-host NAME", policy, host, policy.Name(), policy.VIP))
	}
	return warnings, nil
}
