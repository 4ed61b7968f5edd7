package status

import (
	"slices"

	"iwx/lib/condition"
	"iwx/lib/site/crontab"
	"iwx/lib/site/job"
	"iwx/lib/state"
)

// reportCron warns if sites have cron jobs that no server runs. While the manager's cron(8) is running, a lease that
// has expired is only moving, since the manager takes it when no node can. cron reads nothing below --root.
func (r *inspection) reportCron() error {
	if r.Sandboxed() || (crontab.Cron{Paths: r.Paths}).Runs() || job.ReadLease(r.JobServer).Until > 0 {
		return nil
	}
	sites, err := r.Store.SitesWithJobs(r.Ctx)
	if slices.ContainsFunc(sites, func(s state.SiteHere) bool { return !s.Spec.Suspended && !s.Spec.Deleted }) {
		r.add(condition.KindCron, "not running", condition.Warning, "no server runs the sites' cron jobs",
			"install and start cron on all servers: iwx-cluster-setup enable web")
	}
	return err
}
