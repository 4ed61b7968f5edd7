package upkeep

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/crontab"
	"iwx/lib/site/job"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// jobsEvery is the interval in which the crontabs of sites are compared with the state.
const jobsEvery = 5 * time.Second

// CronJobs has cron(8) run the jobs of sites while this server has the manager's lease. It implements
// replay.Jobs.
type CronJobs struct {
	Server *local.Server
	Log    *slog.Logger
	cron   crontab.Cron
	able   func() bool // whether the server can run them, apart from cron
}

// NewCronJobs returns the jobs of a server, which offers to run them only while able returns true.
func NewCronJobs(s *local.Server, log *slog.Logger, able func() bool) (*CronJobs, error) {
	libexec, err := host.LibexecDir()
	return &CronJobs{Server: s, Log: log, cron: crontab.Cron{Paths: s.Paths, Shell: filepath.Join(libexec, "iwx-job")}, able: able}, err
}

func (j *CronJobs) Ready() bool          { return j.cron.Runs() && j.able() }
func (j *CronJobs) Clock() time.Duration { return job.Clock() }

// Lease saves for iwx-job(8) until when this server may start jobs; end is a time of job.Clock, and 0 removes
// the lease. If the daemon ends, the lease expires by itself.
func (j *CronJobs) Lease(end time.Duration) { j.saveLease(j.Server.JobLease, end) }

func (j *CronJobs) saveLease(path string, end time.Duration) {
	var err error
	if end > 0 {
		err = job.Lease{Until: end}.Write(path)
	} else {
		err = atomicfile.Remove(path)
	}
	if err != nil {
		j.Log.Error("cannot save the lease for cron jobs", "error", err)
	}
}

// leases says whose jobs a server may run.
type leases struct{ ordinary, managerOnly bool }

func (j *CronJobs) readLeases() leases {
	return leases{
		ordinary:    job.ReadLease(j.Server.JobLease).Until > 0,
		managerOnly: job.ReadLease(j.Server.ManagerLease).Until > 0,
	}
}

func (l leases) cover(spec site.Spec) bool {
	if spec.ManagerOnly {
		return l.managerOnly
	}
	return l.ordinary
}

// Run rewrites the crontabs of sites when the state or the lease changes, until ctx ends. Without a lease,
// this server has no crontabs.
func (j *CronJobs) Run(ctx context.Context) error {
	version, err := j.Server.Store.Watch(ctx)
	if err != nil {
		return err
	}
	defer version.Close()
	tries := wait.Backoff{First: jobsEvery, Max: time.Minute}
	var had leases
	seen := int64(-1) // the version of the state in the crontabs; -1: unknown
	for pause := time.Duration(0); wait.Sleep(ctx, pause) == nil; {
		err := daemon.Round(ctx, j.Log, "cannot write the sites' crontabs", func(ctx context.Context) error {
			has := j.readLeases()
			hasLease := has != leases{}
			current, err := version.Read(ctx)
			if err != nil || seen >= 0 && has == had && (current == seen || !hasLease) {
				return err // nil: the crontabs are up to date
			}
			var specs []site.Spec
			if hasLease {
				sites, err := j.Server.Store.SitesWithJobs(ctx)
				if err != nil {
					return err
				}
				specs = lists.Filter(state.Specs(sites), has.cover)
			}
			had, seen = has, current
			return j.cron.Put(specs)
		})
		if err != nil {
			seen, pause = -1, tries.Failed(0)
			continue
		}
		tries.Reset()
		pause = wait.Beat(jobsEvery)
	}
	return nil
}

// managerLeaseLasts is how long the jobs of the sites that run only on the manager continue after its daemon has ended.
const managerLeaseLasts = 45 * time.Second

// RenewLease renews the manager's own leases until ctx is done.
func (j *CronJobs) RenewLease(ctx context.Context, rules *cluster.Manager) error {
	j.renewManagerLease()
	for wait.Sleep(ctx, wait.Beat(jobsEvery)) == nil {
		asked, end := job.Clock(), time.Duration(0)
		if lease := rules.LeaseJobs(); lease > 0 {
			end = asked + lease
		}
		j.Lease(end)
		j.renewManagerLease()
	}
	return nil
}

func (j *CronJobs) renewManagerLease() {
	end := time.Duration(0)
	if j.able() {
		end = job.Clock() + managerLeaseLasts
	}
	j.saveLease(j.Server.ManagerLease, end)
}
