package sitehost

import (
	"context"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/sites/drift"
	"iwx/lib/site"
	"iwx/lib/site/crontab"
	"iwx/lib/site/job"
	"iwx/lib/site/unit"
	"iwx/lib/state"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// JobServer returns the ID of the server that runs a site's cron jobs and workers, or "" if none does.
func JobServer(server *local.Server, s *site.Site) string {
	if !s.ManagerOnly {
		return job.ReadLease(server.JobServer).Server
	}
	if job.ReadLease(server.ManagerLease).Until > 0 {
		return lb.ManagerID
	}
	return ""
}

// CronConditions warns if sites have cron jobs that no server runs. While the manager's cron(8) is running, a lease that
// has expired is only moving, since the manager takes it when no node can. cron reads nothing below --root.
func CronConditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	if server.Sandboxed() || (crontab.Cron{Paths: server.Paths}).Runs() || job.ReadLease(server.JobServer).Until > 0 {
		return nil, nil
	}
	sites, err := server.Store.SitesWithJobs(ctx)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(sites, func(s state.SiteHere) bool { return !s.Spec.Suspended && !s.Spec.Deleted }) {
		return nil, nil
	}
	return []condition.Condition{{
		Kind: condition.KindCron, State: "not running", Severity: condition.Warning,
		Detail: "no server runs the sites' cron jobs",
		Hint:   "install and start cron on all servers: iwx-cluster-setup enable web",
	}}, nil
}

// HeldJobConditions names the imported accounts whose cron jobs or workers have not been started yet.
func HeldJobConditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	if !server.IsManager() {
		return nil, nil
	}
	rows, err := server.Store.SitesWithHolds(ctx)
	var users []string
	for _, s := range state.PresentSites(rows) {
		if s.HasHeldJobs() {
			users = lists.AppendNew(users, s.User)
		}
	}
	if users == nil {
		return nil, err
	}
	return []condition.Condition{{
		Kind: condition.KindCron, State: "waiting", Advice: true,
		Detail: "the cron jobs, workers and database events of " + human.JoinAtMost(users, 5) +
			" have not run since the import; once the old server no longer runs them: iwx-account start-jobs " + users[0],
	}}, err
}

// UnitConditions returns what has recently gone wrong with the programs that the manager runs for sites. The nodes send
// the same with the check of their sites.
func UnitConditions(_ context.Context, server *local.Server) ([]condition.Condition, error) {
	return condition.NeedingAttention(drift.Notices(server.Root)), nil
}

// MemoryConditions advises the scheduler "site" if the manager or some of the nodes lack the memory to run all sites.
func MemoryConditions(ctx context.Context, server *local.Server, nodes []nodestatus.Row) ([]condition.Condition, error) {
	var crowded []string
	if unit.On(server.Root, nil).IsEvicting() {
		crowded = append(crowded, server.Identity.Name)
	}
	isShortOfMemory := condition.Pattern{Kind: condition.KindSites, States: []string{drift.ShortOfMemory}}.Matches
	for i := range nodes {
		if slices.ContainsFunc(nodes[i].Conditions, isShortOfMemory) {
			crowded = append(crowded, nodes[i].Name)
		}
	}
	if crowded == nil || len(nodes) == 0 {
		return nil, nil
	}
	setup, err := server.Store.Balancing(ctx)
	if err != nil {
		return nil, err
	}
	spreadsSites := func(p lb.Policy) bool { return p.Check.Kind.Web() && p.Scheduler != lb.BySite }
	if !slices.ContainsFunc(setup.Policies, spreadsSites) {
		return nil, nil
	}
	command := "iwx-lb edit web --scheduler site"
	if setup.Engine != "haproxy" {
		command = "iwx-lb engine haproxy; " + command
	}
	return []condition.Condition{{
		Kind: condition.KindSites, State: drift.ShortOfMemory, Advice: true,
		Detail: "sites keep being stopped for lack of memory on " + strings.Join(crowded, ", ") +
			"; to run each site on one server instead of all: " + command,
	}}, nil
}
