package mirror

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/mailcopy"
	"iwx/lib/database/replication"
	"iwx/lib/ops/takeover"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// recheckEvery is the shortest pause between two checks of a standby that has a problem.
const recheckEvery = 5 * time.Second

// lastCheck is when the standby last checked its replica and what it lacks.
type lastCheck struct {
	done     uint64               // the position of the queue at its start
	database string               // the cluster's database server at its start
	since    func() time.Duration // its end
	took     time.Duration
}

// checkStandby checks the replica and what this standby lacks, and puts the results into status. The caller holds the
// lock of the mirror.
func (c *Copier) checkStandby(ctx context.Context, spec *standby.Spec, recipient string, thorough bool, status *cluster.MirrorStatus) {
	done, database, took := c.Replayer.Status().Done, c.databaseServer(), wait.Stopwatch()
	_ = daemon.Round(ctx, c.Log, "cannot check the database replica", func(ctx context.Context) error { return c.keepReplica(ctx, spec, status) })
	_ = daemon.Round(ctx, c.Log, "cannot check what this standby lacks", func(ctx context.Context) error {
		return c.surveyStandby(ctx, spec, recipient, thorough, status)
	})
	c.checked = lastCheck{done, database, wait.Stopwatch(), took()}
}

// databaseServer returns what this node's profile says about the cluster's database server, or "" if there is none.
func (c *Copier) databaseServer() string {
	for _, item := range c.Keeper.Desired() {
		if item.Kind == siteitem.KindLocalhost {
			return string(item.Spec)
		}
	}
	return ""
}

// recheckStandby repeats checkStandby between the runs of the mirror while there is a problem, so that the status clears
// soon after the repair, and when the cluster has got another database server, which may need a replica. It waits for a
// running entry, which may be installing what is missing.
func (c *Copier) recheckStandby(ctx context.Context, spec *standby.Spec, recipient string) {
	last, queue := c.mirrored.Load(), c.Replayer.Status()
	if last == nil || c.checked.since == nil || queue.Running != 0 {
		return
	}
	moved := queue.Done != c.checked.done
	broken, rest := last.Replica != nil && last.Replica.Error != "", 5*c.checked.took
	if broken || slices.ContainsFunc(last.Lacks, func(l cluster.Lack) bool { return l.Vital }) {
		rest = min(rest, 2*recheckEvery) // iwx-node edit --standby --wait gives up on a problem that lasts.
	}
	since := c.checked.since()
	mayBeRepaired := (broken || len(last.Lacks) > 0) && (moved || since >= rest)
	isDue := mayBeRepaired || c.databaseServer() != c.checked.database
	if since < recheckEvery || !isDue {
		return
	}
	lock, err := standby.Lock(spec.Directory)
	if err != nil {
		return // a promotion has it
	}
	defer lock.Close()
	if !atomicfile.IsMissing(standby.RejoinFile(spec.Directory)) {
		return
	}
	status := *last
	c.checkStandby(ctx, spec, recipient, moved, &status)
	if ctx.Err() == nil {
		c.report(&status)
	}
}

// replicaWatcher returns a function that reports whether a working replica has stopped, or has resumed since. It stands
// in for checkStandby, which has to wait for a long transfer of files.
func (c *Copier) replicaWatcher() func(context.Context) {
	known, since := c.mirrored.Load(), wait.Stopwatch()
	if known == nil || known.Replica == nil || known.Replica.Error != "" {
		return nil
	}
	return func(ctx context.Context) {
		if since() < recheckEvery {
			return
		}
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		status, replica := *c.mirrored.Load(), *known.Replica
		if err := replication.ReplicaOf(c.Server).Intact(limited, true); err != nil {
			replica.Error, replica.Hint = fault.Message(err), fault.HintOf(err)
		}
		if since = wait.Stopwatch(); replica != *status.Replica && ctx.Err() == nil {
			status.Replica = &replica
			c.report(&status)
		}
	}
}

// surveyEvery is how often the standby repeats its checks while they pass and the manager's needs stay the same.
const surveyEvery = 10 * time.Minute

// lastSurvey is what the standby's checks found last.
type lastSurvey struct {
	uses  string
	at    time.Time
	lacks []cluster.Lack
}

// surveyStandby finds what this standby lacks, and stores that in status and in the mirror's state. It also drops the
// copies of mail that the mirror has. Unless thorough, it does not repeat failed checks, some of which log in to other
// servers. The caller holds the lock of the mirror.
func (c *Copier) surveyStandby(ctx context.Context, spec *standby.Spec, recipient string, thorough bool, status *cluster.MirrorStatus) error {
	state, err := standby.ReadState(spec.Directory)
	if err != nil {
		return err
	}
	// rsync misses a message that is renamed while it runs, so wait for a second run.
	spool := mailcopy.SpoolOf(spec.Directory)
	if err := spool.Prune(state.AsOf().Add(-state.Before - spec.Interval - time.Minute)); err != nil {
		return err
	}
	uses, err := takeover.AskUses(func(share string) (io.ReadWriteCloser, error) { return c.Client.Mirror(ctx, recipient, share, false) })
	if uses == nil {
		return err
	}
	differences := takeover.FindDifferences(ctx, c.Server, uses)
	uses.MariaDB = nil // It changes with the load, which is no reason for the other checks.
	if last := &c.survey; last.lacks != nil && thorough || last.uses != fmt.Sprint(uses) || c.Server.Now().Sub(last.at) > surveyEvery {
		lacks, err := takeover.FindLacks(ctx, c.Server, uses)
		if err != nil {
			return err
		}
		*last = lastSurvey{fmt.Sprint(uses), c.Server.Now(), lacks}
	}
	status.Lacks = slices.Concat(c.survey.lacks, differences)
	if text := c.feedError.Load(); text != nil && wait.FileAge(spool.Complete()) > time.Minute {
		status.Lacks = append(status.Lacks, cluster.Lack{Name: "new mail", Detail: "new mail has no second copy until the next run of the mirror: " + *text, Hint: "df " + spec.Directory})
	}
	if !slices.Equal(state.Peers, uses.Peers) {
		state.Peers, c.survey = uses.Peers, lastSurvey{} // The firewall was checked for the previous ones.
	}
	state.Lacks, state.Units, state.Settings, state.Public = status.Lacks, uses.Units, uses.Settings, uses.Public
	state.Move = uses.Move
	return state.Write(spec.Directory)
}

// askPrimary asks the manager about its MariaDB; see replication.AskPrimary.
func (c *Copier) askPrimary(ctx context.Context) (*replication.Primary, error) {
	recipient, err := standby.Key(c.Server.StandbyKey).Recipient()
	if err != nil {
		return nil, err
	}
	// A request that waited behind a transfer of files would time out, and hold up the small files until then. Waiting
	// behind a copy of the databases is intended.
	open := c.Client.Mirror
	if c.copying.Load() {
		open = c.Client.Express
	}
	return replication.AskPrimary(func(share string) (io.ReadWriteCloser, error) { return open(ctx, recipient, share, false) })
}

// ResumeReplica restarts replication between the runs of the mirror, which report any problem.
func (c *Copier) ResumeReplica(ctx context.Context) error {
	if db := replication.ReplicaOf(c.Server); db.Held() && atomicfile.IsMissing(c.Server.StandbyKey) && c.mirrored.Load() == nil {
		if exists, _ := db.Exists(ctx); exists { // the role was removed during a copy
			return db.End(ctx)
		}
	} else if db.Held() {
		db.Revive(ctx, false)
		_, _ = db.Resume(ctx, false, func() (*replication.Primary, error) { return c.askPrimary(ctx) })
	}
	return nil
}

// keepReplica calls takeover.KeepReplica, and puts the result into status. The caller holds the lock of the mirror.
func (c *Copier) keepReplica(ctx context.Context, spec *standby.Spec, status *cluster.MirrorStatus) error {
	o := replication.KeepOptions{Now: c.Server.Now(), Limit: min(spec.Interval, replication.CatchUp), Notef: func(format string, args ...any) {
		c.Log.Info(fmt.Sprintf(format, args...))
		copying := *status
		copying.Replica = &cluster.ReplicaStatus{}
		describeMirror(&copying, spec)
		c.report(&copying)
	}}
	primary, err := c.askPrimary(ctx)
	if err != nil {
		return err
	}
	replica, err := takeover.KeepReplica(ctx, c.Server, spec.Directory, primary, o)
	if replica != nil && replica.Error != "" && ctx.Err() == nil && (status.Replica == nil || status.Replica.Error != replica.Error) {
		c.Log.Warn("the database replica is not ready to take over", "error", replica.Error)
	}
	status.Replica = replica
	return err
}
