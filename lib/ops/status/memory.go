package status

import (
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/nodestatus"
	"iwx/lib/site"
)

// suggestBySite advises the scheduler site if servers lack the memory to run all sites. own is the manager's report.
func (r *inspection) suggestBySite(own *site.Report, nodes []nodestatus.Row) error {
	var crowded []string
	if own.Evicting {
		crowded = append(crowded, r.Identity.Name)
	}
	for i := range nodes {
		if report := nodes[i].Status.Sites; report != nil && report.Evicting {
			crowded = append(crowded, nodes[i].Name)
		}
	}
	if crowded == nil || len(nodes) == 0 {
		return nil
	}
	setup, err := r.Store.Balancing(r.Ctx)
	if slices.ContainsFunc(setup.Policies, func(p lb.Policy) bool { return p.Check.Kind.Web() && p.Scheduler != lb.BySite }) {
		hint := "iwx-lb edit web --scheduler site"
		if setup.Engine != "haproxy" {
			hint = "iwx-lb engine haproxy; " + hint
		}
		r.note(condition.KindSites, "short of memory", "sites keep being stopped for lack of memory on "+strings.Join(crowded, ", ")+
			"; to run each site on one server instead of all: "+hint)
	}
	return err
}
