package takeover

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster/standby"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// awaitReplica waits until this server's MariaDB has everything that the manager's has now, and saves that
// time in the state of the mirror. With managerStopped, it also fails if the manager's MariaDB still takes
// writes. hasReplica is false, without an error, if the databases do not move with the manager.
func (h *handover) awaitReplica(managerStopped bool) (hasReplica bool, err error) {
	defer h.AnnounceIfSlow("wait until the replica has all writes of the sites")()
	asked := h.Now()
	primary, err := database.AskPrimary(func(share string) (io.ReadWriteCloser, error) {
		return h.client.Mirror(h.Ctx, h.recipient, share, false)
	})
	if primary == nil {
		return false, err
	}
	defer primary.Close()
	if primary.SurvivesTakeover() {
		return false, nil
	}
	current, err := database.ReplicaOf(h.Server).Check(h.Ctx, primary, database.CatchUp)
	if !current || err != nil && !managerStopped { // missing settings only count before the manager stops
		return current, err
	}
	if managerStopped && !primary.ReadOnly() {
		return false, fault.Hint(fault.New(fault.Failed, "the manager's MariaDB still takes writes"), "see why, there: journalctl -u iwx-queued")
	}
	h.succession.mirror.Replica = asked
	return true, h.succession.mirror.Write(h.succession.spec.Directory)
}

// checkReplica fails if the switch would lose writes to the databases; with force it only warns. It sets
// h.replica.
func (h *handover) checkReplica(force bool) (err error) {
	if h.replica, err = h.awaitReplica(false); err == nil {
		return nil
	}
	if force && h.Ctx.Err() == nil {
		h.Warnf("the databases may not come along: %s", fault.Message(err))
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "the manager goes on, since the databases would not come along: %s", fault.Message(err)),
		"%s\nor go on with the dumps: on the manager: iwx-site snapshot; then here: iwx-cluster-setup promote --force", fault.HintOf(err))
}

// awaitLastWrites waits until the replica has the last writes of a manager that has stopped.
func (h *handover) awaitLastWrites() error {
	if !h.replica {
		return nil
	}
	if _, err := h.awaitReplica(true); err != nil {
		return fault.Hint(err, "%s\nthe manager goes on; then: iwx-cluster-setup promote", fault.HintOf(err))
	}
	return nil
}

// allowWrites has the MariaDB of a restored manager take writes: it is read only if this server was replaced before.
func (here *server) allowWrites(u *unpacked) {
	if _, err := database.SetReadOnly(here.Ctx, &local.Server{Paths: here.Paths, Config: u.config, Identity: u.identity}, false); err != nil {
		here.Warnf("cannot check that the sites can write to their databases: %s", fault.Message(err))
	}
}

// databases is the part of a promotion that gives the sites their databases. Its faults are warnings: the other sites and the
// mail do not wait for them.
type databases struct {
	*server
	current time.Time       // when the replica last had everything; zero: never
	failed  error           // why the replica is not the primary
	later   map[string]bool // by domain: whether the site has a dump that is later than current
	listErr error           // why sites has failed, for report
}

// sites returns the sites that have a database. It keeps an error in d.listErr.
func (d *databases) sites() []*site.Site {
	sites, err := database.Sites(d.Ctx, d.Store)
	if err != nil {
		d.listErr = err
	}
	return sites
}

// promoteReplica makes this server's MariaDB the primary, before the sites reach it. An error goes into the
// result's field failed, since the promotion goes on.
func (here *server) promoteReplica(force bool) *databases {
	defer here.AnnounceIfSlow("wait until the replica has applied what it has received")()
	mirror, _ := standby.ReadState(filepath.Join("/", here.Root, here.Config.Standby.Directory)) // without it, all dumps count as later
	d := &databases{server: here, current: mirror.Replica, later: map[string]bool{}}
	wasReplica, err := database.ReplicaOf(here.Server).Promote(here.Ctx, force)
	switch {
	case wasReplica && err == nil:
		here.Notef("the replica of the databases is the primary now")
	case wasReplica:
		d.failed = fault.Hint(err, "fix the cause, then: iwx-cluster-setup promote\nto go on without what it has not applied: iwx-cluster-setup promote --force")
	case err != nil && !d.current.IsZero():
		d.failed = fault.Hint(err, "%s\nthen: iwx-cluster-setup promote", fault.HintOf(err))
	}
	return d
}

// promoteLateReplica promotes a replica that could not be promoted with this server.
func (here *server) promoteLateReplica(force bool) error {
	if exists, _ := database.ReplicaOf(here.Server).Exists(here.Ctx); !exists { // most managers have none, or no MariaDB
		return nil
	}
	return here.promoteReplica(force).failed
}

// keepLaterDumps keeps dumps that were made after the replica was last current, under a second name: they may
// have writes that the replica lacks, and the next dump would replace them. It notes their sites in d.later,
// and handles each site once. It skips sites whose database is missing, which are not dumped.
func (d *databases) keepLaterDumps() {
	sites := slices.DeleteFunc(d.sites(), func(s *site.Site) bool {
		_, seen := d.later[s.Domain]
		dump, err := os.Stat(filepath.Join("/", d.Root, database.DumpOf(s)))
		return seen || err != nil || !wait.FileOlder(d.current, dump.ModTime())
	})
	if len(sites) == 0 {
		return
	}
	content, err := database.ReplicaOf(d.Server).Content(d.Ctx)
	for _, s := range sites {
		d.later[s.Domain] = (err == nil && content.Has(s.Database)) || d.failed != nil
		if !d.later[s.Domain] {
			continue
		}
		if _, err := database.KeepDump(d.Root, s); err != nil {
			d.Warnf("the next dump of database %s replaces the last one of the old manager: %s", s.Database, fault.Message(err))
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
	var later []string
	for domain, isLater := range d.later {
		if isLater {
			later = append(later, domain)
		}
	}
	if slices.Sort(later); later != nil {
		why := "MariaDB here was no replica"
		if !d.current.IsZero() {
			why = "the replica last had everything at " + stamp(d.current)
		}
		d.Warnf("%s; the last dump may have more than the database of: %s", why, cli.JoinAtMost(later, 10))
		d.Hint("to load it beside the database, before the next hourly dump: iwx-site recover " + later[0] + " --database; it also stays in the site's directory, as database_TIME.sql")
	}
	if d.failed != nil {
		d.Warnf("the replica of the databases is not the primary yet, so the sites cannot write: %s", fault.Message(d.failed))
		d.Hint(fault.HintOf(d.failed))
	}
	d.reportDatabases(d.sites())
	if d.listErr != nil {
		d.Warnf("cannot read which sites have a database, so some may lack theirs, or have a later dump: %s", fault.Message(d.listErr))
		d.Hint("see which lack theirs: iwx-site recover --all --dry-run")
	}
}

// describeDatabases returns a clause that says when the replica was last current; "" if it never was.
func (s *succession) describeDatabases() string {
	if s.mirror.Replica.IsZero() {
		return ""
	}
	return "; the replica of the databases had everything at " + stamp(s.mirror.Replica) + ", and has what it has received since"
}
