package setuptool

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/preflight"
	"iwx/lib/converge"
	"iwx/lib/converge/nfs"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// Times of status.
const (
	askLimit          = 1500 * time.Millisecond // the whole command answers within 2 s
	minFree           = 16 << 20                // bytes: two entries of the largest size
	backupLate        = 48 * time.Hour          // for a daily backup
	snapshotLate      = 4 * time.Hour           // for an hourly snapshot of files
	firstSnapshotLate = 7 * 24 * time.Hour      // for the first one, which stores all files
	notInState        = "this server is not part of a cluster"
)

type statusVerb struct {
	cli.Output
}

// statusPage is the content of the page.
type statusPage struct {
	id         cluster.Identity // empty if this server is not set up
	role       string           // "manager", "node", "none" or "unfinished"
	heard      time.Time
	expires    time.Time
	position   uint64
	head       uint64
	nodes      string
	backup     time.Time // the newest one on this server
	snapshot   time.Time // the newest one of files
	profile    converge.Status
	exports    any // what a manager exports
	conditions []cli.Condition
	members    []cli.Condition // those of a manager's nodes that need attention
}

// Run prints the status of this server, with a summary first. The exit code is 3 if something needs
// attention, or if this server is not set up.
func (v *statusVerb) Run(c *cli.Context) error {
	here, err := openServer(c)
	if err != nil {
		return err
	}
	r := &statusPage{role: "none"}
	switch {
	case here.Identity != nil:
		err = here.fillStatus(r)
	case here.Begun:
		r.role = "unfinished"
		r.add("setup", "unfinished", cli.Failed, "the setup of this server has not finished", "run the iwx-cluster-setup command again; it goes on where it stopped\nor undo it: iwx-cluster-setup reset")
	default:
		r.add("setup", "none", cli.Failed, notInState, "make it the manager: iwx-cluster-setup manager --quorum-ip IP\nor a node, with a token from the manager: iwx-cluster-setup node")
	}
	if err != nil {
		return err
	}

	// Print a summary with a line for each problem, and the table.
	all := slices.Concat(r.conditions, r.members)
	verdict := "node " + r.id.Name + " of cluster " + r.id.ClusterName
	if r.role == string(cluster.RoleManager) {
		verdict = "manager of cluster " + r.id.ClusterName
	}
	problems := cli.Problems(all, c.Now())
	switch {
	case r.id.ClusterName == "":
		verdict, problems = r.conditions[0].Detail, nil
	case problems == nil:
		verdict += ": all is well"
	default:
		verdict += ": not as it should be"
	}
	if err := reportTable(v.Output, c.Now()).Show(c, v.Output, r, append([]cli.Mark{{Text: verdict}}, problems...)...); err != nil {
		return err
	}
	return c.FinishStatus(v.Output, all)
}

// Conditions returns the conditions that the page shows on this server, which is set up. Those without
// a node are its own.
func Conditions(c *cli.Context, server *local.Server) ([]cli.Condition, error) {
	own := *server // fillStatus reads the settings again
	here, r := &thisServer{Server: &own, ctx: c, Keys: pki.Store{Dir: server.PKI}}, &statusPage{}
	err := here.fillStatus(r)
	return slices.Concat(r.conditions, r.members), err
}

// add adds a condition of this server.
func (r *statusPage) add(kind, state string, severity cli.Severity, detail, hint string) {
	r.conditions = append(r.conditions, cli.Condition{Kind: kind, State: state, Severity: severity, Detail: detail, Hint: hint})
}

// addHere adds conditions that have the name of this server, without it.
func (r *statusPage) addHere(list []cli.Condition) {
	for _, c := range list {
		r.conditions = append(r.conditions, c.Here())
	}
}

// reportTable returns the columns of the status page. Output for people leaves out the column conditions,
// unless it is asked for: the summary has them.
func reportTable(o cli.Output, now time.Time) cli.Table[*statusPage] {
	number := func(r *statusPage, n uint64) any {
		if r.id.Role == "" {
			return nil
		}
		return cli.ID(n)
	}
	of := func(kind string) func(r *statusPage) any {
		return func(r *statusPage) any { return cli.StateOf(r.conditions, kind) }
	}
	table := cli.Table[*statusPage]{Singular: "server", Plural: "servers", Columns: []cli.Column[*statusPage]{
		{Name: "role", Value: func(r *statusPage) any { return r.role }},
		{Name: "name", Value: func(r *statusPage) any { return r.id.Name }},
		{Name: "cluster", Value: func(r *statusPage) any { return r.id.ClusterName }},
		{Name: "cluster_id", Value: func(r *statusPage) any { return r.id.ClusterID }},
		{Name: "quorum_ip", Head: "quorum ip", Value: func(r *statusPage) any { return nodestatus.Address(r.id.Manager.Addr()) }},
		{Name: "port", Value: func(r *statusPage) any {
			if r.id.Manager.Port() == 0 {
				return nil
			}
			return int(r.id.Manager.Port())
		}},
		{Name: "address", Value: func(r *statusPage) any { return nodestatus.Address(r.id.Address) }},
		{Name: "daemon", Value: of("daemon")},
		{Name: "manager", Value: of(nodestatus.KindManager)},
		{Name: "last_heard", Value: func(r *statusPage) any { return r.heard }},
		{Name: "queue", Value: of(nodestatus.KindQueue)},
		{Name: "position", Value: func(r *statusPage) any { return number(r, r.position) }},
		{Name: "head", Value: func(r *statusPage) any { return number(r, r.head) }},
		{Name: "nodes", Value: func(r *statusPage) any { return r.nodes }},
		{Name: "last_backup", Head: "last backup", Value: func(r *statusPage) any { return r.backup }},
		{Name: "storage", Value: func(r *statusPage) any {
			// The exports of a manager if they work, else the state of the storage.
			state := cli.StateOf(r.conditions, nodestatus.KindStorage)
			if mark, is := state.(cli.Mark); r.exports != nil && (!is || mark.Level == cli.Good) {
				return r.exports
			}
			return state
		}},
		{Name: "profile", Value: of(nodestatus.KindProfile)},
		{Name: "profile_desired", Value: func(r *statusPage) any { return r.profile.Desired }},
		{Name: "profile_reached", Value: func(r *statusPage) any { return r.profile.LastApplied }},
		{Name: "certificate_expires", Value: func(r *statusPage) any { return cli.Date(r.expires) }},
		{Name: "set_up", Value: func(r *statusPage) any { return cli.Date(r.id.SetupAt) }},
		{Name: "problems", Legacy: true, Value: func(r *statusPage) any {
			var list []string
			for _, line := range cli.Problems(slices.Concat(r.conditions, r.members), now) {
				list = append(list, strings.TrimSpace(line.Text))
			}
			return list
		}},
		{Name: "conditions", Value: func(r *statusPage) any { return cli.Conditions(slices.Concat(r.conditions, r.members), now) }},
		{Name: "last_snapshot", Head: "last snapshot", Value: func(r *statusPage) any { return r.snapshot }},
	}}
	if o.Human() && o.Columns == nil {
		table.Columns = slices.DeleteFunc(table.Columns, func(c cli.Column[*statusPage]) bool { return c.Name == "conditions" })
	}
	return table
}

// fillStatus checks a server that is set up, and fills in the status page r. It reloads here.Config.
func (here *thisServer) fillStatus(r *statusPage) error {
	r.id, r.role = *here.Identity, string(here.Identity.Role)

	// The daemon, and the settings that it would start with.
	queued := local.QueueDaemon(here.Paths)
	switch {
	case !queued.Runs():
		r.add("daemon", "not running", cli.Failed, "", queued.Hint())
	case queued.Hangs():
		r.add("daemon", "hangs", cli.Failed, "", queued.HungHint())
	default:
		r.add("daemon", "running", cli.OK, "", "")
	}
	config, err := conf.Load(here.ctx, here.Paths.Config)
	if err == nil {
		here.Config = config
	} else {
		for line := range strings.Lines(fault.Message(err)) {
			r.add("settings", "invalid", cli.Failed, strings.TrimRight(line, "\n"), fault.HintOf(err))
		}
	}

	// Check the disk now: a daemon that cannot write to it cannot save that either.
	f, err := host.FilesystemOf(here.Lib)
	switch {
	case err != nil:
		r.add("disk", "unknown", cli.Unknown, fault.Message(err), "")
	case f.Free < minFree:
		r.add("disk", "full", cli.Warning, fmt.Sprintf("the disk that holds %s has %s left", here.Lib, cli.Size(int64(f.Free))), "make room: df "+here.Lib)
	}

	// The newest backup, and on the manager whether the daily one is overdue.
	list, err := here.shelf().List(here.ctx.Now())
	if err != nil {
		r.add("backup", "unknown", cli.Unknown, fault.Message(err), "")
	} else if len(list) > 0 {
		r.backup = list[0].At
	}
	if err == nil && here.IsManager() && here.Config.Backup.Keep != 0 {
		since, what := wait.Since(r.backup, here.ctx.Now()), "the last backup was made %s ago"
		if r.backup.IsZero() {
			since, what = wait.Since(r.id.SetupAt, here.ctx.Now()), "no backup was made since the setup, %s ago"
		}
		hint := "make one now, and every day from cron: iwx-cluster-setup backup"
		if here.enablesUnits() {
			hint = "make one: iwx-cluster-setup backup\nsee why there was none: systemctl status " + backupTimer + "; journalctl -u iwx-backup"
		}
		if since > backupLate {
			r.add("backup", "overdue", cli.Warning, fmt.Sprintf(what, cli.Age(since)), hint)
		}
	}

	if here.IsManager() {
		if err := here.reportFiles(r); err != nil {
			return err
		}
	}

	// Messages to the administrators.
	memories, err := here.Store.Alerts(here.ctx)
	if err != nil {
		return err
	}
	r.conditions = append(r.conditions, alert.Conditions(memories)...)

	// The certificate, the profile and the queue.
	if cert, err := here.Keys.Certificate(); err == nil {
		r.expires = cert.Leaf.NotAfter
	}
	saved, err := here.Store.Profile().Load(here.ctx)
	if err != nil {
		return err
	}
	r.profile = saved.Latest()
	here.reportExports(r, saved.Desired.Document)
	rows, err := nodestatus.Collect(here.ctx, here.Server)
	if err != nil {
		return err
	}
	if !here.IsManager() {
		r.position, r.head = min(rows[0].Status.Done, rows[0].Last), rows[0].Last
		here.askManager(r, rows[0].Conditions)
		return nil
	}
	here.reportManager(r)
	own, err := nodestatus.OfManager(here.ctx, here.Server)
	if err != nil {
		return err
	}
	r.addHere(own)
	last, err := here.Store.LastEntry(here.ctx)
	r.position, r.head, r.nodes = last, last, nodestatus.Verdict(rows)
	r.members = cli.NeedingAttention(nodestatus.All(rows))
	return err
}

// reportFiles reports sites that have lost their files, and snapshots that fail or are late.
func (here *thisServer) reportFiles(r *statusPage) error {
	ctx, cancel := context.WithTimeout(here.ctx, askLimit)
	defer cancel()
	if lost, err := snapshot.LostSites(ctx, here.Server); err != nil {
		r.add("files", "unknown", cli.Unknown, fault.Message(err), "")
	} else if len(lost) > 0 {
		r.add("files", "missing", cli.Failed, lostFiles(lost), "bring them back: iwx-site recover --all")
	}
	repository := here.Config.Backup.Repository
	if repository == "" {
		dumps, err := here.Store.LastSnapshot(here.ctx, "")
		if !dumps.FailedAt.IsZero() {
			r.add("snapshot", "failed", cli.Failed, "databases are as of an earlier dump: "+dumps.Error, "iwx-site snapshot")
		}
		return err
	}
	if since, err := here.Store.MailLost(here.ctx); err != nil {
		return err
	} else if !since.IsZero() {
		r.add("files", "missing", cli.Failed, lostMail, "bring them back: iwx-site recover --mail")
	}
	last, err := here.Store.LastSnapshot(here.ctx, repository)
	r.snapshot = last.At
	hint := "make one: iwx-site snapshot"
	if here.enablesUnits() {
		hint += "\nsee why there was none: systemctl status iwx-snapshot.timer; journalctl -u iwx-snapshot"
	}
	since := "there is none yet"
	if !last.At.IsZero() {
		since = "the last one was made " + local.Ago(here.ctx, last.At)
	}
	switch {
	case err != nil:
		return err
	case !last.FailedAt.IsZero() && last.FailedAt.Equal(last.At):
		r.add("snapshot", "in part", cli.Warning, last.Error, "iwx-site snapshot")
	case !last.FailedAt.IsZero():
		r.add("snapshot", "failed", cli.Failed, since+": "+last.Error, hint)
	case here.isSnapshotLate(r, last):
		r.add("snapshot", "overdue", cli.Warning, since, hint)
	}
	return nil
}

// isSnapshotLate reports whether the next snapshot of files is overdue. It counts from the last snapshot,
// else from the start of the first one, else from the setup or the last change of the settings.
func (here *thisServer) isSnapshotLate(r *statusPage, last state.Snapshot) bool {
	now := here.ctx.Now()
	switch {
	case !last.At.IsZero():
		return wait.Since(last.At, now) > snapshotLate
	case !last.Began.IsZero():
		return wait.Since(last.Began, now) > firstSnapshotLate
	}
	// None has begun since the repository was named.
	named := wait.Since(r.id.SetupAt, now)
	if info, err := os.Stat(here.Paths.Config); err == nil {
		named = min(named, wait.Since(info.ModTime(), now))
	}
	return named > snapshotLate
}

// lostFiles says whose files are missing.
func lostFiles(lost []*site.Site) string {
	names := make([]string, len(lost))
	for i, s := range lost {
		names[i] = s.Domain
	}
	return "the files of " + cli.Count(len(lost), "site", "sites") + " are missing: " + cli.JoinAtMost(names, 10)
}

// reportManager reports whether this manager answers, whether nodes store too many of its changes, whether another
// manager has replaced it, and whether the quorum IP is moving.
func (here *thisServer) reportManager(r *statusPage) {
	ctx, cancel := context.WithTimeout(here.ctx, askLimit)
	defer cancel()
	if _, _, err := api.FetchCA(ctx, here.Identity.Manager, here.Identity.Address, here.ctx.Now); err == nil {
		r.add(nodestatus.KindManager, "answers", cli.OK, "", "")
	} else {
		r.add(nodestatus.KindManager, "does not answer", cli.Failed, fault.Message(err), "journalctl -u iwx-queued -u iwx-api")
	}
	if size, err := here.Store.KeptByNodes(here.ctx); err == nil && size > state.MaxKept {
		r.add("changes", "large", cli.Warning, fmt.Sprintf("this manager's state is so large that each node stores up to %s of its changes, more than %s", cli.Size(size), cli.Size(state.MaxKept)),
			"see that /var/lib/iwx has room on all nodes; put some of the sites or zones on another cluster")
	}
	if successor, err := here.Store.Successor(here.ctx); err == nil && successor != nil {
		state, severity := "replaced", cli.Failed
		if successor.Switching() {
			state, severity = "handing over", cli.Warning
		}
		r.add(nodestatus.KindManager, state, severity, successor.String(), fault.HintOf(successor.Err(fault.Failed)))
	}
	if here.Identity.Moving() {
		missing, err := here.unmovedNodes(here.ctx)
		if err != nil {
			missing = fault.Message(err)
		}
		r.add("quorum ip", "moving", cli.Warning, fmt.Sprintf("from %s; not known yet to: %s", addressNames(here.Identity.Others), missing),
			"wait for the end: iwx-cluster-setup quorum-ip "+r.id.Manager.Addr().String())
	}
}

// askManager asks the manager whether it accepts this node, and adds the result and the node's conditions own
// to r. The result replaces the condition of the manager that the daemon has saved. But a saved refusal stays
// if the manager accepts this request: it accepts a copied server until the original connects.
func (here *thisServer) askManager(r *statusPage, own []cli.Condition) {
	ctx, cancel := context.WithTimeout(here.ctx, askLimit)
	defer cancel()
	contact, err := here.Store.Contact(here.ctx)
	if err != nil {
		contact = &state.Contact{}
	}
	r.heard = local.LastContact(here.DaemonBegan(), contact.AnsweredAt, contact.SilentAt, here.ctx.Now())
	// replace sets the condition of the manager, in place of what the daemon has saved.
	replace := func(state string, severity cli.Severity, detail, hint string) {
		own = slices.DeleteFunc(own, func(c cli.Condition) bool { return c.Kind == nodestatus.KindManager })
		r.add(nodestatus.KindManager, state, severity, detail, hint)
	}
	defer func() { r.addHere(own) }()
	client, err := here.ManagerClient(ctx, nil, here.ctx.Now)
	if err != nil {
		return // the condition of the certificate has the reason
	}
	defer client.Close()
	hello, err := client.Hello(ctx)
	switch {
	case err == nil:
		if contact.Reason == "" {
			replace("answers", cli.OK, "", "")
		}
		here.reportClock(r, cluster.TimeFromMillis(hello.Time))
	case cluster.ReasonOf(err) != "":
		replace("refuses this node", cli.Failed, fault.Message(err), fault.HintOf(err))
	default:
		// A wrong clock can be the reason: then anybody can still fetch the CA certificate.
		hint := fault.HintOf(err)
		_, ahead, fetchErr := api.FetchCA(ctx, here.Identity.Manager, here.Identity.Address, here.ctx.Now)
		if fetchErr != nil {
			hint += "\nif the quorum IP has moved, here: iwx-cluster-setup quorum-ip NEW"
		}
		replace("does not answer", cli.Failed, fault.Message(err), hint)
		if fetchErr == nil {
			here.reportClock(r, here.ctx.Now().Add(ahead))
		}
	}
}

// reportClock adds a condition if this node's clock differs from the manager's time by more than a join
// allows.
func (here *thisServer) reportClock(r *statusPage, manager time.Time) {
	if off := clockResult(manager.Sub(here.ctx.Now())); off.Status == preflight.Fail {
		r.add("clock", "failed", cli.Failed, off.Detail, off.Remedy)
	}
}

// reportExports reports the shares that a manager exports, and whether the NFS server has them. It
// also works if the NFS server is down.
func (here *thisServer) reportExports(r *statusPage, doc converge.Document) {
	exports := nfs.ExportsOf(doc)
	if len(exports) == 0 {
		return
	}
	paths := make([]string, len(exports))
	for i, e := range exports {
		paths[i] = e.Path
	}
	r.exports = cli.Mark{Text: strings.Join(paths, " ") + " to " + cli.Count(exports[0].Clients, "node", "nodes"), Level: cli.Good}
	if exports[0].Clients == 0 {
		return
	}
	// The kernel's NFS server works if it has threads, nfsd(7).
	threads, err := os.ReadFile("/proc/fs/nfsd/threads")
	if n, parseErr := strconv.Atoi(strings.TrimSpace(string(threads))); err != nil || parseErr != nil || n == 0 {
		r.add(nodestatus.KindStorage, "not served", cli.Failed, "the NFS server is not running", "systemctl start nfs-server")
		return
	}
	text, err := os.ReadFile(nfs.TableFile)
	if err != nil {
		r.add(nodestatus.KindStorage, "unknown", cli.Unknown, fault.Message(err), "exportfs -ra")
		return
	}
	table := nfs.ParseTable(string(text))
	for _, e := range exports {
		if len(table[e.Path]) != e.Clients {
			r.add(nodestatus.KindStorage, "not exported", cli.Failed, fmt.Sprintf("%s is exported to %d of %s", e.Path, len(table[e.Path]), cli.Count(e.Clients, "node", "nodes")), "iwx-cluster-setup profile")
		}
	}
}
