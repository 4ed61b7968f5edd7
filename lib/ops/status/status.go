// Package status finds out what needs attention, for iwx-cluster-setup status, the alerts and the metrics. It changes
// nothing.
//
// Inspect collects the conditions, which on the manager are those of the whole cluster, and OverviewOf sums them up in a
// line for each part of it. Package condition declares their kinds, and checks.go lists where they come from.
package status

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/prereq"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/database/replication"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/alertmail"
	"iwx/lib/ops/setup"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// The limits of an inspection.
const (
	askLimit   = 1500 * time.Millisecond // for a daemon, or the shares
	hangLimit  = 8 * time.Second         // for the database server and the balancer, which are slow on a busy manager
	backupLate = 48 * time.Hour          // for a daily backup
)

// Status is the result of inspecting a server.
type Status struct {
	Own      []condition.Condition // of this server, without its name
	Nodes    []nodestatus.Row      // on the manager
	Pools    []condition.Condition // on the manager: those of the load balancer
	Heard    time.Time             // on a node: the manager's last answer
	Expires  time.Time             // this server's certificate
	Position uint64
	Head     uint64
	Backup   time.Time // the newest one on this server
	Snapshot time.Time // the newest one of files
	Verified time.Time // when snapshots were last verified
	Profile  converge.Status
	Exports  any // what a manager exports
	Uses     prereq.Usage

	outage       *replication.Outage              // nil while the database server accepts writes
	found        map[string][]condition.Condition // by the name of the check
	failedChecks []string                         // their names
}

// All returns the one list from which the verdict, the exit status, the alerts and the metrics come. The conditions of this
// server have no node.
func (s *Status) All() []condition.Condition {
	return slices.Concat(s.Own, nodestatus.All(s.Nodes), s.Pools)
}

// Concerns reports whether advice is about something that the cluster uses. Scripts get all advice regardless.
func (s *Status) Concerns(advice condition.Condition) bool {
	switch advice.Kind {
	case condition.KindReserve, condition.KindRepository:
		return s.Uses.HasCustomerData()
	}
	return true
}

// inspection collects a Status.
type inspection struct {
	*setup.Host
	Status
	document converge.Document // this server's profile
	self     nodestatus.Row    // on a node

	databaseWatch *replication.Watch // the alerter's, which remembers earlier inspections; otherwise nil
}

// Inspect checks a server that is set up. It reloads server.Config, and only fails if ctx ends.
func Inspect(ctx context.Context, server *local.Server) (*Status, error) {
	return inspect(ctx, server, nil)
}

func inspect(ctx context.Context, server *local.Server, databaseWatch *replication.Watch) (*Status, error) {
	r := &inspection{Host: setup.Wrap(ctx, server), databaseWatch: databaseWatch}
	r.run(r.checks())
	return &r.Status, ctx.Err()
}

// add adds a condition of this server.
func (r *inspection) add(kind, state string, severity condition.Severity, detail, hint string) {
	r.Own = append(r.Own, condition.Condition{Kind: kind, State: state, Severity: severity, Detail: detail, Hint: hint})
}

// note adds advice, which appears only on the status page.
func (r *inspection) note(kind, state, detail string) {
	r.Own = append(r.Own, condition.Condition{Kind: kind, State: state, Detail: detail, Advice: true})
}

// addHere adds conditions that have the name of this server, without it.
func (r *inspection) addHere(list []condition.Condition) {
	r.Own = append(r.Own, lists.Map(list, condition.Condition.Here)...)
}

// reportDaemon reports whether iwx-queued runs and responds.
func (r *inspection) reportDaemon() {
	queued := r.QueueDaemon()
	switch {
	case !queued.Runs():
		r.add(condition.KindDaemon, "not running", condition.Failed, "", queued.Hint())
	case queued.Hangs():
		r.add(condition.KindDaemon, "hangs", condition.Failed, "", queued.HungHint())
	default:
		r.add(condition.KindDaemon, "running", condition.OK, "", "")
	}
}

// reportSettings reloads the settings, or reports why the daemon would not start with them.
func (r *inspection) reportSettings() {
	config, err := conf.Load(r.Ctx, r.Paths.Config)
	if err == nil {
		r.Config = config
		return
	}
	for line := range strings.Lines(fault.Message(err)) {
		r.add(condition.KindSettings, "invalid", condition.Failed, strings.TrimRight(line, "\n"), fault.HintOf(err))
	}
}

// reportBackup finds the newest backup, and reports on the manager if the daily one is overdue.
func (r *inspection) reportBackup() {
	list, err := r.Shelf().List(r.Now())
	if err != nil {
		r.add(condition.KindBackup, "unknown", condition.Unknown, fault.Message(err), "")
	} else if len(list) > 0 {
		r.Backup = list[0].At
	}
	if err == nil && r.IsManager() && r.Config.Backup.Keep != 0 {
		since, what := wait.Since(r.Backup, r.Now()), "the last backup was made %s ago"
		if r.Backup.IsZero() {
			since, what = wait.Since(r.Identity.SetupAt, r.Now()), "no backup has been made since setup, %s ago"
		}
		hint := "back up now, and add this to a daily cron job: iwx-cluster-setup backup"
		if r.HasSystemd() {
			hint = "back up now: iwx-cluster-setup backup\nfind out why it did not run: systemctl status " + setup.BackupTimer + "; journalctl -u iwx-backup"
		}
		if since > backupLate {
			r.add(condition.KindBackup, "overdue", condition.Warning, fmt.Sprintf(what, human.Age(since)), hint)
		}
	}
}

// reportAlerts reports the channels that cannot reach the administrators, and the servers that are silenced.
func (r *inspection) reportAlerts() error {
	memories, err := r.Store.Alerts(r.Ctx)
	if err != nil {
		return err
	}
	for way, memory := range memories {
		alertmail.ForgetRefusal(r.Server, &memory) // The daemon only does so in its next round.
		memories[way] = memory
	}
	silences, err := r.Store.Silences(r.Ctx, r.Now())
	if err != nil {
		return err
	}
	r.Own = slices.Concat(r.Own, alert.Conditions(memories), lists.Map(silences, alert.Silence.Condition))
	return nil
}

// readProfile reads this server's certificate and its profile.
func (r *inspection) readProfile() error {
	if cert, err := r.Keys.Certificate(); err == nil {
		r.Expires = cert.Leaf.NotAfter
	}
	saved, err := r.Store.Profile().Load(r.Ctx)
	if err != nil {
		return err
	}
	r.Profile, r.document = saved.Latest(), saved.Desired.Document
	return nil
}

// readNodes reads the status of the nodes, and this server's position in the log.
func (r *inspection) readNodes() error {
	rows, err := nodestatus.Collect(r.Ctx, r.Server)
	if r.IsManager() {
		last, lastErr := r.Store.LastEntry(r.Ctx)
		r.Position, r.Head, r.Nodes = last, last, rows
		return cmp.Or(err, lastErr)
	}
	if len(rows) > 0 {
		r.self = rows[0]
		r.Position, r.Head = min(r.self.Status.Done, r.self.Last), r.self.Last
	}
	return err
}

// reportManager reports whether this manager answers, whether nodes store too many of its changes, whether another
// manager has replaced it, and whether the quorum IP is moving.
func (r *inspection) reportManager() {
	ctx, cancel := context.WithTimeout(r.Ctx, askLimit)
	defer cancel()
	if detail, hint := r.missingAddress(); detail != "" { // Whatever answers there is not this server.
		r.add(condition.KindManager, "address missing", condition.Failed, detail, hint)
	} else if _, _, err := api.FetchCA(ctx, r.Identity.Manager, r.Identity.Address, r.Now); err == nil {
		r.add(condition.KindManager, "answers", condition.OK, "", "")
	} else {
		r.add(condition.KindManager, "does not answer", condition.Failed, fault.Message(err), "journalctl -u iwx-queued -u iwx-api")
	}
	if size, err := r.Store.KeptByNodes(r.Ctx); err == nil && size > state.MaxKept {
		r.add(condition.KindChanges, "large", condition.Warning, fmt.Sprintf("the manager's state is so large that each node stores up to %s of changes, which exceeds %s", human.Size(size), human.Size(state.MaxKept)),
			"make sure /var/lib/iwx has enough space on all nodes; move some sites or zones to another cluster")
	}
	if successor, err := r.Store.Successor(r.Ctx); err == nil && successor != nil {
		state, severity := "replaced", condition.Failed
		if successor.Switching() {
			state, severity = "handing over", condition.Warning
		}
		r.add(condition.KindManager, state, severity, successor.String(), fault.HintOf(successor.Err(fault.Failed)))
	}
	if r.Identity.Moving() {
		missing, err := r.UnmovedNodes()
		if err != nil {
			missing = fault.Message(err)
		}
		r.add(condition.KindQuorumIP, "moving", condition.Warning, fmt.Sprintf("from %s; waiting for: %s", lists.Join(r.Identity.Others, " and ", netip.AddrPort.String), missing),
			"wait for it to finish: iwx-cluster-setup quorum-ip "+r.Identity.Manager.Addr().String())
	}
}

// askManager asks the manager whether it accepts this node, and adds the result and the node's conditions
// to r. The result replaces the condition of the manager that the daemon has saved. But a saved refusal stays
// if the manager accepts this request: it accepts a copied server until the original connects.
func (r *inspection) askManager() {
	own := r.self.Conditions
	ctx, cancel := context.WithTimeout(r.Ctx, askLimit)
	defer cancel()
	contact, err := r.Store.Contact(r.Ctx)
	if err != nil {
		contact = &state.Contact{}
	}
	r.Heard = local.LastContact(r.DaemonBegan(), contact.AnsweredAt, contact.SilentAt, r.Now())
	// replace sets the condition of the manager, in place of what the daemon has saved.
	replace := func(state string, severity condition.Severity, detail, hint string) {
		own = slices.DeleteFunc(own, func(c condition.Condition) bool { return c.Kind == condition.KindManager })
		r.add(condition.KindManager, state, severity, detail, hint)
	}
	defer func() { r.addHere(own) }()
	client, err := r.ManagerClient(ctx, nil, r.Now)
	if err != nil {
		return // the condition of the certificate has the reason
	}
	defer client.Close()
	hello, err := client.Hello(ctx)
	switch {
	case err == nil:
		if contact.Reason == "" {
			replace("answers", condition.OK, "", "")
		}
		r.reportClock(cluster.TimeFromMillis(hello.Time))
	case cluster.ReasonOf(err) != "":
		replace("refuses this node", condition.Failed, fault.Message(err), fault.HintOf(err))
	default:
		// A wrong clock can be the reason: then anybody can still fetch the CA certificate.
		hint := fault.HintOf(err)
		_, ahead, fetchErr := api.FetchCA(ctx, r.Identity.Manager, r.Identity.Address, r.Now)
		if fetchErr != nil {
			hint += "\nif the quorum IP has changed, run on this server: iwx-cluster-setup quorum-ip NEW"
		}
		replace("does not answer", condition.Failed, fault.Message(err), hint)
		if fetchErr == nil {
			r.reportClock(r.Now().Add(ahead))
		}
	}
}

// reportClock adds a condition if this node's clock differs from the manager's time by more than a join
// allows.
func (r *inspection) reportClock(manager time.Time) {
	if off := setup.ClockResult(manager.Sub(r.Now())); off.Status == prereq.Fail {
		r.add(condition.KindClock, "failed", condition.Failed, off.Detail, off.Remedy)
	}
}

// reportExports reports the shares that a manager exports, and whether the NFS server has them. It
// also works if the NFS server is down.
func (r *inspection) reportExports() {
	exports := storage.ExportsOf(r.document)
	if len(exports) == 0 {
		return
	}
	paths := lists.Map(exports, func(e storage.Export) string { return e.Path })
	r.Exports = human.Mark{Text: strings.Join(paths, " ") + " to " + human.Count(len(exports[0].Clients), "node", "nodes"), Level: human.Good}
	if len(exports[0].Clients) == 0 {
		return
	}
	// The kernel's NFS server works if it has threads, nfsd(7).
	threads, err := os.ReadFile("/proc/fs/nfsd/threads")
	if n, parseErr := strconv.Atoi(strings.TrimSpace(string(threads))); err != nil || parseErr != nil || n == 0 {
		r.add(condition.KindStorage, "not served", condition.Failed, "the NFS server is not running", "systemctl start nfs-server")
		return
	}
	text, err := os.ReadFile(storage.TableFile)
	if err != nil {
		r.add(condition.KindStorage, "unknown", condition.Unknown, fault.Message(err), "exportfs -ra")
		return
	}
	table := storage.ParseTable(string(text))
	for _, e := range exports {
		served := len(e.Clients) - len(table.Unserved(r.Ctx, e.Path, e.Clients))
		if served < len(e.Clients) {
			detail := fmt.Sprintf("%s is exported to %d of %s", e.Path, served, human.Count(len(e.Clients), "node", "nodes"))
			r.add(condition.KindStorage, "not exported", condition.Failed, detail, "iwx-cluster-setup profile")
		}
	}
}
