package takeover

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/condition"
	"iwx/lib/database"
	"iwx/lib/database/replication"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/status"
	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// awaitReplica waits until this server's MariaDB has everything that the manager's has now, and saves that
// time in the state of the mirror. With managerStopped, it also fails if the manager's MariaDB still takes
// writes. hasReplica is false, without an error, if the databases do not move with the manager.
func (p *promotion) awaitReplica(managerStopped bool) (hasReplica bool, err error) {
	defer p.AnnounceIfSlow("wait for the database replica to catch up")()
	asked := p.Now()
	primary, err := replication.AskPrimary(p.open)
	if primary == nil {
		return false, err
	}
	if primary.SurvivesTakeover() {
		return false, nil
	}
	p.primary = primary
	took := wait.Stopwatch()
	current, err := replication.ReplicaOf(p.Server).Check(p.Ctx, primary, replication.CatchUp)
	p.lag = took()
	if !current {
		return false, err
	}
	if err != nil && !managerStopped { // Missing settings only count before the manager stops.
		return true, err
	}
	if managerStopped && !primary.ReadOnly() {
		return false, fault.Hint(fault.New(fault.Failed, "the manager's MariaDB still accepts writes"), "on the manager: journalctl -u iwx-queued")
	}
	if (managerStopped || p.known.DryRun) && primary.Broken != nil {
		p.noteInterrupted(*primary.Broken)
	}
	p.known.Mirror.Replica = asked
	if p.known.DryRun {
		return true, nil
	}
	return true, p.known.Mirror.Write(p.known.Spec.Directory)
}

func (p *promotion) open(share string) (io.ReadWriteCloser, error) {
	return p.client.Mirror(p.Ctx, p.recipient, share, false)
}

// RebuildReplica replaces the standby's replica with a new copy, and keeps the previous one.
func RebuildReplica(here *setup.Host) error {
	if here.IsManager() || atomicfile.IsMissing(here.StandbyKey) {
		return fault.Hint(fault.New(fault.Failed, "this server is not the standby"), "run the command on the standby; to find it: iwx-node list")
	}
	p := &promotion{Host: here}
	if err := p.readStandby(); err != nil {
		return err
	}
	defer func() { // it takes no other locks, so that a failover can begin meanwhile
		for _, release := range p.held {
			release()
		}
	}()
	if err := p.holdMirror(); err != nil {
		return err
	}
	primary, err := replication.AskPrimary(p.open)
	if primary == nil {
		return cmp.Or(err, fault.Hint(fault.New(fault.Failed, "there is no replica, because the sites' databases are not on the manager"), "see iwx-database(7)"))
	}
	defer p.AnnounceIfSlow("copy the databases")()
	status, err := KeepReplica(p.Ctx, p.Server, p.known.Spec.Directory, primary, replication.KeepOptions{Rebuild: true, Limit: replication.CatchUp, Now: p.Now(), Notef: p.Notef})
	if err != nil {
		return err
	} else if status.Error != "" {
		return fault.Hint(errors.New(status.Error), "%s", status.Hint)
	}
	p.Notef("%s", strings.TrimSuffix("the replica has been rebuilt; "+status.Remark, "; "))
	return nil
}

// KeepReplica calls replication.Replica.Keep, and saves in the state of the mirror in dir how current the replica is. The
// replica's own errors are in the status, which is nil if primary is. The caller holds the lock of the mirror.
func KeepReplica(ctx context.Context, s *local.Server, dir string, primary *replication.Primary, o replication.KeepOptions) (*cluster.ReplicaStatus, error) {
	state, err := standby.ReadState(dir)
	if err != nil {
		return nil, err
	}
	if state.Databases = primary != nil; primary == nil {
		return nil, state.Write(dir)
	}
	copied := false
	o.Replacing = func() error {
		if atomicfile.IsMissing(s.StandbyKey) {
			return errors.New("this server is no longer the standby")
		}
		copied = true
		state.Replica = time.Time{}
		return state.Write(dir)
	}
	replica, status := replication.ReplicaOf(s), &cluster.ReplicaStatus{}
	current, err := replica.Keep(ctx, primary, &o)
	if current {
		state.Replica = o.Now
	} else if replica.HasReceived(ctx, primary) {
		state.Received = o.Now
	}
	if current && copied {
		// The replica is only known to have what the manager had before the copy, which may have taken hours.
		asked := s.Now()
		if replica.CatchesUp(ctx, primary, o.Limit) {
			state.Replica = asked
		}
	}
	if status.Current = max(0, state.Replica.UnixMilli()); err != nil {
		status.Error, status.Hint = fault.Message(err), fault.HintOf(err)
	} else {
		status.Remark, status.Hint, status.Urgent = replica.Remark(ctx, primary, o.Now)
	}
	return status, state.Write(dir)
}

// briefLag is how long visitors may have to wait for the replica.
const briefLag = 10 * time.Second

// checkReplica fails if the switch would lose writes to the databases, or wait long for them; with Force it only warns.
// It sets p.replica.
func (p *promotion) checkReplica() error {
	// A replica that took long to catch up has fallen behind again meanwhile, and visitors would wait for that.
	const passes = 3
	for pass := range passes {
		var err error
		p.replica, err = p.awaitReplica(false)
		if err != nil {
			return p.refuseWithoutReplica(err)
		}
		caughtUp := p.lag < briefLag
		cannotFallBehind := p.replica && p.primary.Broken != nil
		lagIsAccepted := p.known.Force && pass > 0
		if caughtUp || cannotFallBehind || lagIsAccepted {
			return nil
		}
	}
	err := fault.New(fault.Failed, "the downtime would be too long: the database replica stays %s behind; the manager keeps serving",
		human.Duration(p.lag.Round(time.Second)))
	return fault.Hint(err, "try again at a quieter time: iwx-standby promote\nor accept that downtime: iwx-standby promote --force")
}

// refuseWithoutReplica returns the error for a switchover whose replica is not usable. With Force, it only warns.
func (p *promotion) refuseWithoutReplica(cause error) error {
	if p.known.Force && p.Ctx.Err() == nil {
		p.Warnf("the databases may not be carried over: %s", fault.Message(cause))
		return nil
	}
	hint := "or use dumps instead: run iwx-backup create --if-configured on the manager, then run here: iwx-standby promote --force"
	switch {
	case p.primary == nil:
	case p.primary.Broken != nil:
		hint = acceptLoss
	}
	err := fault.New(fault.Failed, "switchover cancelled, because the databases would not be carried over: %s", fault.Message(cause))
	return fault.Hint(err, "%s", strings.TrimSpace(fault.HintOf(cause)+"\n"+hint))
}

// databases is the part of a promotion that gives the sites their databases. Its faults are warnings: the other sites and the
// mail do not wait for them.
type databases struct {
	*setup.Host
	current time.Time       // when the replica last had everything; zero: never
	failed  error           // why the replica is not the primary
	later   map[string]bool // by database: whether it has a dump that is later than current
	listErr error           // why sites has failed, for report
}

// sites returns the sites that have a database. It keeps an error in d.listErr.
func (d *databases) sites() []*site.Database {
	sites, err := database.Sites(d.Ctx, d.Store)
	if err != nil {
		d.listErr = err
	}
	return sites
}

// beginReplica starts to promote the replica in the background, where MariaDB's wait for its lost primary delays nothing.
func (p *promotion) beginReplica() {
	if p.promoted != nil {
		return
	}
	wasReplica, force := false, p.known.Force
	done := p.inBackground(func(ctx context.Context) (err error) {
		wasReplica, err = lockReplica(ctx, p.Server, func(r *replication.Replica) (bool, error) {
			p.replicaWasWritten, _ = r.HasOwnWrites(ctx) // Promote reports a MariaDB that does not answer.
			return r.Promote(ctx, force)
		})
		return err
	})
	p.promoted = sync.OnceValues(func() (bool, error) {
		err := <-done
		return wasReplica, err
	})
	p.held = append(p.held, func() { _, _ = p.promoted() }) // A failure elsewhere must not cut it short.
}

// makePrimary makes this server's MariaDB the primary, before the sites reach it. An error goes into the
// result's field failed, since the promotion goes on.
func (p *promotion) makePrimary() *databases {
	defer p.AnnounceIfSlow("wait for the replica to apply the changes it has received")()
	mirror, _ := standby.ReadState(mirrorDir(p.Server)) // without it, all dumps count as later
	d := &databases{Host: p.Host, current: mirror.Replica, later: map[string]bool{}}
	p.beginReplica()
	wasReplica, err := p.promoted()
	if wasReplica && p.replicaWasWritten {
		p.Warnf("the replica had been written to, so the databases have changes that the old manager's did not; see its binary log")
	}
	switch {
	case wasReplica && err == nil:
		p.Notef("the database replica is now the primary")
	case wasReplica && fault.CodeOf(err) == fault.Busy:
		d.failed = fault.Hint(err, "iwx-queued makes it the primary once it has caught up\nto continue without the unapplied changes: iwx-standby promote --force")
	case wasReplica:
		d.failed = fault.Hint(err, "fix the cause, then: iwx-standby promote\nto continue without the unapplied changes: iwx-standby promote --force")
	case err != nil && (!d.current.IsZero() || replication.ReplicaOf(p.Server).Held()):
		d.failed = fault.Hint(err, "%s\nthen: iwx-standby promote", fault.HintOf(err))
	}
	return d
}

// lockReplica keeps a promotion and the daemon from promoting the replica at the same time.
func lockReplica(ctx context.Context, s *local.Server, promote func(*replication.Replica) (bool, error)) (wasReplica bool, err error) {
	lock, err := awaitMirrorLock(ctx, mirrorDir(s))
	if err != nil {
		return false, err
	}
	defer lock.Close()
	return promote(replication.ReplicaOf(s))
}

// FinishReplica promotes the replica that a takeover has left on the manager s. It fails until that has caught up.
func FinishReplica(ctx context.Context, s *local.Server) (wasReplica bool, err error) {
	if taken, err := s.Store.Takeover(ctx); err != nil || taken == nil || taken.Node == "" {
		return false, err
	}
	if used, err := replication.OnManager(ctx, s); !used {
		return false, err
	}
	return lockReplica(ctx, s, func(r *replication.Replica) (bool, error) { return r.FinishPromotion(ctx) })
}

// promoteReplica gives the sites their databases. finish reports any problem.
func (p *promotion) promoteReplica() error {
	err := p.startMail() // it takes longest
	p.databases = p.makePrimary()
	p.databases.keepLaterDumps()
	return err
}

// promoteLateReplica promotes a replica that could not be promoted with this server.
func (p *promotion) promoteLateReplica() error {
	if exists, _ := replication.ReplicaOf(p.Server).Exists(p.Ctx); !exists { // most managers have none, or no MariaDB
		return nil
	}
	return p.makePrimary().failed
}

// keepLaterDumps keeps dumps that were made after the replica was last current, under a second name: they may
// have writes that the replica lacks, and the next dump would replace them. It notes them in d.later,
// and handles each database once. It skips sites whose database is missing, which are not dumped.
func (d *databases) keepLaterDumps() {
	sites := slices.DeleteFunc(d.sites(), func(s *site.Database) bool {
		_, seen := d.later[s.Name]
		dump, err := os.Stat(filepath.Join("/", d.Root, sqldump.DumpOf(s)))
		return seen || err != nil || !wait.FileOlder(d.current, dump.ModTime())
	})
	if len(sites) == 0 {
		return
	}
	content, err := replication.ReplicaOf(d.Server).Content(d.Ctx)
	for _, s := range sites {
		d.later[s.Name] = d.later[s.Name] || (err == nil && content.Has(s.Name)) || d.failed != nil
		if !d.later[s.Name] {
			continue
		}
		if _, err := sqldump.KeepDump(d.Root, s); err != nil {
			d.Warnf("the next dump of database %s will overwrite the old manager's last one: %s", s.Name, fault.Message(err))
		}
	}
}

// report warns of sites whose database is missing or may be older than its dump, and of a replica that could
// not be promoted.
func (d *databases) report() {
	if config, err := conf.Load(d.Ctx, d.Paths.Config); err == nil { // the settings may be later than the backup
		d.Config = config
	}
	d.keepLaterDumps() // for sites that were added after the backup
	if later := lists.Filter(d.sites(), func(s *site.Database) bool { return d.later[s.Name] }); len(later) > 0 {
		why := "this server's MariaDB was not a replica"
		if !d.current.IsZero() {
			why = "the replica was last up to date at " + stamp(d.current)
		}
		d.Warnf("%s; the last dump may be newer than the database for: %s", why, human.JoinAtMost(lists.Map(later, database.Describe), 10))
		d.Hint("to load the dump alongside the database, run this before the next hourly dump: iwx-backup restore " + database.Selector(later[0]) +
			"; a copy of the dump, with its time in the name, is kept in the site's directory")
	}
	if d.failed != nil {
		if exists, err := replication.ReplicaOf(d.Server).Exists(d.Ctx); !exists && err == nil {
			d.failed = nil // the daemon has promoted it meanwhile
		}
	}
	if d.failed != nil {
		d.Warnf("the database replica is not the primary yet, so the sites cannot write: %s", fault.Message(d.failed))
		d.Hint(fault.HintOf(d.failed))
	}
	d.reportDatabases(d.sites())
	d.reportLogins()
	if d.listErr != nil {
		d.Warnf("cannot determine which sites have a database, so some databases may be missing or older than their dumps: %s", fault.Message(d.listErr))
		d.Hint("list the missing ones: iwx-backup restore --all --dry-run")
	}
}

// reportDatabases warns of those sites whose database this server lacks, because it was on the lost manager.
func (d *databases) reportDatabases(sites []*site.Database) {
	if len(sites) == 0 {
		return
	}
	_, content, err := database.Inspect(d.Ctx, d.Server)
	lost := sqldump.Lost(d.Root, sites, content)
	if len(lost) == 0 {
		return
	}
	names := lists.Map(lost, func(s *site.Database) string { return s.Site.Domain })
	d.Warnf("these sites are missing their database: %s", human.JoinAtMost(names, 10))
	if err != nil {
		d.Notef("%s", fault.Message(err))
		d.Hint(fault.HintOf(err))
	}
	d.Notef("hint: to restore the last dumps: iwx-backup restore --all")
}

// refreshLogins repairs the login files that a failover has taken from before a change of the password.
func (d *databases) refreshLogins() {
	if !status.AfterFailover(d.Server) {
		return
	}
	if sites, err := database.RefreshLogins(d.Ctx, d.Server); sites != nil && err == nil { // reportLogins names the others
		d.Notef("updated the database login files of: %s", human.JoinAtMost(lists.Map(sites, database.Describe), 10))
	}
}

// reportLogins warns of the sites that still cannot use their database, as the status will.
func (d *databases) reportLogins() {
	d.refreshLogins()
	list, _ := database.Conditions(d.Ctx, d.Server, status.AfterFailover(d.Server)) // reportDatabases warns of a server that does not answer
	for _, c := range condition.NeedingAttention(list) {
		d.Warnf("%s", c.Describe(d.Now()))
		d.Hint(c.Hint)
	}
}
