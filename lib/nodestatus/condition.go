package nodestatus

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/standby"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/suite"
	"iwx/lib/sys/wait"
)

// Conditions returns the conditions of a node, that of its queue first. For an unreachable node
// that is the only one. On the node itself, one is about the contact with the manager. With an error, it returns those that
// it has found until then.
func Conditions(ctx context.Context, server *local.Server, n *cluster.Node) ([]condition.Condition, error) {
	list := []condition.Condition{QueueAtEntry(ctx, server.Store, n)}
	if !n.Membership.InCluster() || list[0].State == cluster.StateUnreachable {
		return list, nil
	}
	list = append(list, otherConditions(n, server.Now())...)
	if n.Paused && list[0].State == cluster.StatePaused {
		if err := describePause(ctx, server, n, &list[0]); err != nil {
			return list, err
		}
	}
	if server.IsManager() {
		labelStandbyHints(n, list)
		list = append(list, Reported(n)...)
		if !n.Certificate.Expires.IsZero() {
			list = append(list, certificateCondition(n.Name, false, n.Certificate.Expires, server.Now()))
		}
		return list, nil
	}
	if n.Halted() {
		list[0].Hint += "\nrun these commands on the manager"
	}
	list = append(list, localConditions(ctx, server)...)
	contact, err := server.Store.Contact(ctx)
	if err != nil {
		return list, err
	}
	manager := condition.Condition{Kind: condition.KindManager, Node: n.Name, State: "answers", Since: contact.SilentAt, Detail: contact.Error, Hint: contact.Hint}
	switch {
	case contact.Reason == cluster.Distrusted:
		manager.State, manager.Severity = "not trusted", condition.Failed
	case contact.Reason != "":
		manager.State, manager.Severity = "refuses this node", condition.Failed
	case !contact.SilentAt.IsZero():
		manager.State, manager.Severity = "does not answer", condition.Failed
	case contact.AnsweredAt.IsZero():
		manager.State, manager.Temporary = "has not answered yet", true
	}
	return append(list, manager), nil
}

// pauseLimit is how long an entry may wait for a paused node before that needs attention.
const pauseLimit = time.Hour

// describePause turns the condition of a paused queue into a note if the node lacks an entry, and later into a warning.
func describePause(ctx context.Context, server *local.Server, n *cluster.Node, c *condition.Condition) error {
	voids, err := server.Store.Voids(ctx, n.Status.Done+1, math.MaxInt64)
	if err != nil {
		return err
	}
	lacks := func(r *queue.Record) bool {
		targets, err := queue.DecodeTargets(r.Targets)
		return err == nil && r.Body != nil && targets.Include(n.ID, n.Start, r.Seq) &&
			!slices.ContainsFunc(voids, func(v state.Void) bool { return v.Seq == r.Seq && (v.Node == "" || v.Node == n.ID) })
	}
	first := state.EntryFilter{Kind: queue.KindCommand, After: n.Status.Done, Limit: 1, Matches: lacks}
	return server.Store.Entries(ctx, first, func(r *queue.Record) error {
		c.Advice, c.Detail, c.Hint = true, fmt.Sprintf("entry %d is waiting", r.Seq), "on the manager: iwx-queue resume {nodes}"
		if command, err := queue.DecodeCommand(r.Body); err == nil && wait.Since(command.QueuedAt, server.Now()) > pauseLimit {
			c.Advice, c.Severity, c.Since = false, condition.Warning, command.QueuedAt
		}
		return nil
	})
}

// otherConditions returns the conditions that follow from the fields of a node's status, except that of its queue.
func otherConditions(n *cluster.Node, now time.Time) (list []condition.Condition) {
	if n.AddressMismatch {
		list = append(list, condition.Condition{
			Kind: condition.KindAddress, State: "changed", Severity: condition.Warning,
			Detail: fmt.Sprintf("is connecting from %s instead of its address %s", n.SourceAddr, n.Address),
			Hint:   fmt.Sprintf("if %[1]s has moved to that address: iwx-node edit %[1]s --address %[2]s; otherwise find out who is using its certificate: iwx-node show %[1]s", n.Name, n.SourceAddr),
		})
	}
	if back := n.ReportBack(now); back != nil {
		list = append(list, condition.Condition{
			Kind: condition.KindJournal, State: "went back", Severity: condition.Warning,
			Detail: fmt.Sprintf("from entry %d to %d %s ago, and is repeating the later entries", back.From, back.To, human.Age(wait.Since(cluster.TimeFromMillis(back.At), now))),
			Hint:   "list the entries that ran twice: iwx-queue history --node {node}; the usual causes are a restored server snapshot or a copied state",
		})
	}
	list = slices.Concat(list, profileConditions(n.Profile()), Storage(n.Status.Mounts), Sites(n.Status.Sites, true))
	noteProgress(n, list)
	if n.Status.Mirror != nil {
		list = append(list, Standby(n.Status.Mirror, now)...)
	}
	// The manager's package prevents this, but the backup of an older cluster can be restored.
	if n.IsTooOld() {
		list = append(list, condition.Condition{
			Kind: condition.KindProfile, Item: "iwx", State: converge.StateNeedsUpgrade, Severity: condition.Failed,
			Detail: describeTooOld(n), Hint: tooOldHint,
		})
	}
	for i := range list {
		list[i].Node = n.Name
	}
	return list
}

const tooOldHint = "upgrade iwx on {nodes}; see iwx-upgrade(7)"

func describeTooOld(n *cluster.Node) string {
	return fmt.Sprintf("it last reported version %s, but this manager works only with %s and later", n.Status.Version, suite.Oldest)
}

// StandbyDiffers is the state of a standby that can take over, but would then behave differently from the manager.
const StandbyDiffers = "differs"

// Standby returns the conditions of the standby's copies, and of what it lacks for a takeover.
func Standby(m *cluster.MirrorStatus, now time.Time) (list []condition.Condition) {
	list = append(list, mirrorCondition(m, now))
	if r := m.Replica; r != nil {
		list = append(list, replicaCondition(r))
	}
	for _, lack := range m.Lacks {
		hint := "on {node}: " + lack.Hint
		if lack.OnManager {
			hint = lack.Hint
		}
		state := "incomplete"
		if lack.Minor {
			state = StandbyDiffers
		}
		list = append(list, condition.Condition{
			Kind: condition.KindStandby, Item: lack.Name, State: state, Severity: condition.Warning, Detail: lack.Detail, Hint: hint,
		})
	}
	return list
}

const mirrorBehind = "behind"

// MirrorIsBehind reports whether c is about a mirror that lags more than usual, but not enough to prevent a failover.
func MirrorIsBehind(c condition.Condition) bool {
	return c.Kind == condition.KindMirror && c.State == mirrorBehind
}

// mirrorCondition returns the condition of the standby's mirror of the shares. It is a warning if the
// mirror is too old. m.LastFullCopy is the time of the last complete copy, 0 before the first.
func mirrorCondition(m *cluster.MirrorStatus, now time.Time) condition.Condition {
	c := condition.Condition{Kind: condition.KindMirror, State: "ok", Since: cluster.TimeFromMillis(m.LastFullCopy)}
	if m.LastFullCopy == 0 {
		c.State, c.Temporary, c.Since = "incomplete", true, cluster.TimeFromMillis(m.Since)
		c.Detail = "the first copy of the shared files has not finished"
		if m.Received > 0 {
			c.Detail += "; " + human.Size(m.Received) + " so far"
		}
	}
	reason, hint := m.Error, "on {node}, if this persists: journalctl -u iwx-queued"
	if m.Missed == standby.NoRoom {
		reason, hint = cmp.Or(reason, m.Missed), "on {node}, free up space, or else delete files on the manager: df -h; df -i"
	}
	if !m.IsOld(now) {
		usual := time.Minute
		if !m.Continuous {
			usual += time.Duration(m.Interval) * time.Millisecond
		}
		if m.Missed == standby.NoRoom {
			c.State, c.Severity, c.Detail, c.Hint = "full", condition.Warning, m.Missed, hint
		} else if lag := wait.Since(c.Since, now); m.LastFullCopy != 0 && lag > usual {
			c.State, c.Advice = mirrorBehind, true
			c.Detail = "files changed in the last " + human.Age(lag) + " may be missing on the standby"
		} else if m.Missed != "" {
			c.Advice, c.Detail = true, m.Missed
		}
		return c
	}
	c.Severity, c.Hint = condition.Warning, hint
	if m.LastFullCopy != 0 {
		c.State, c.Detail = "old", "the standby's copy of the shared files is from "+human.Age(wait.Since(c.Since, now))+" ago"
	}
	if reason != "" {
		c.Detail += ": " + reason
	}
	return c
}

// replicaCondition returns the condition of the standby's replica of the databases.
func replicaCondition(r *cluster.ReplicaStatus) condition.Condition {
	c := condition.Condition{Kind: condition.KindReplica, State: "ok", Since: cluster.TimeFromMillis(r.Current)}
	switch {
	case r.Error != "":
		c.State, c.Severity, c.Detail, c.Hint = "not ready", condition.Warning, r.Error, r.Hint
	case r.Current == 0:
		c.State, c.Temporary, c.Detail = "incomplete", true, "the first copy of the databases has not finished"
	case r.Urgent:
		c.State, c.Severity, c.Detail, c.Hint = "needs attention", condition.Warning, r.Remark, r.Hint
	case r.Remark != "":
		c.Advice, c.Detail = true, r.Remark+"; "+r.Hint
	}
	return c
}

// SilentHint is the next step for a server that does not answer.
const SilentHint = "no response from {nodes}: check power and network; if the server is up, log in and run: iwx-cluster-setup status"

// skipHint is the format of a hint, for the number of an entry.
const skipHint = "to continue without it: iwx-queue skip --yes {list} %[1]d"

// The hints that withdraw an entry from all nodes.
const (
	cancelHint = "to cancel it on all nodes: iwx-queue cancel --yes %[1]d"
	undoHint   = "to restore the old files on all nodes: iwx-queue undo --yes %[1]d"
)

// PushHint has the ways out of a halt at a push that need no entry behind it to run first.
const PushHint = "if a file is wrong, correct it on the manager and push it again\n" +
	"if the node lacks something, such as a directory, a queued command would only wait: iwx-node exec -n {list} -- COMMAND"

// QueueAtEntry is Queue with a hint that suits the entry at which the node has halted. Cancelling a push would leave its
// files wherever they are installed already, such as on a node whose reload has failed.
func QueueAtEntry(ctx context.Context, store *state.Store, n *cluster.Node) condition.Condition {
	c := Queue(n)
	if !n.Halted() {
		return c
	}
	seq := n.Status.Blocked.Seq
	record, err := store.Record(ctx, seq)
	if err != nil || !record.IsPush() {
		return c
	}
	if record.IsUndoable() {
		c.Hint = strings.Replace(c.Hint, fmt.Sprintf(cancelHint, seq), fmt.Sprintf(undoHint, seq), 1)
	}
	c.Hint = PushHint + "\n" + c.Hint
	return c
}

// Queue returns the condition of a node's queue, with the next command as its hint. Every state counts as
// failed unless a case below says otherwise. States that an operator has ordered, such as paused, are OK.
func Queue(n *cluster.Node) condition.Condition {
	if n.BetweenRuns {
		return betweenRuns(*n)
	}
	queueState, blocked := n.QueueState(), n.Status.Blocked
	c := condition.Condition{Kind: condition.KindQueue, Node: n.Name, State: queueState, Severity: condition.Failed, Hint: "on {node}: iwx-cluster-setup status"}
	if blocked != nil {
		c.Item, c.Detail, c.Since = fmt.Sprintf("entry %d", blocked.Seq), blocked.Error, time.UnixMilli(blocked.FirstFailure)
		if blocked.WillNotHeal {
			c.Detail += " (needs manual intervention)"
		}
	}
	switch queueState {
	case cluster.StateCurrent, cluster.StateReplaying:
		c.Severity = condition.OK
	case cluster.StatePaused:
		c.Severity, c.Temporary = condition.OK, true
	case cluster.StateWaiting:
		c.Severity, c.Temporary = condition.OK, true
		c.Detail = fmt.Sprintf("waiting for its turn at entry %d", n.Status.WaitsAt)
	case cluster.StateFetching:
		c.Severity, c.Temporary, c.Since = condition.OK, true, n.Fetch.Since
		c.Detail = fmt.Sprintf("has not fetched entry %d for %s", n.Fetch.Seq, human.Age(n.Fetch.For))
		if n.Fetch.Late() {
			c.Severity = condition.Warning
		}
	case cluster.StateLeaving:
		c.Severity, c.Temporary, c.Since = condition.OK, true, n.EndedAt
		if d := n.Status.Leaving; d != nil {
			c.Item, c.Detail = "", d.Waits
			if d.Failed {
				c.Severity = condition.Failed
				c.Hint = "fix the cause on {node}; or remove it with iwx-node delete {node} --force, then run on the node: iwx-cluster-setup reset"
			}
		}
	case cluster.StateUnreachable:
		c.Severity, c.Item, c.Since = condition.Unknown, "", n.SilentSince
		if c.Since.IsZero() {
			c.Since = n.JoinedAt
		}
		c.Hint = SilentHint
		if n.NotConnected() {
			c.Detail = "has not connected since this manager was restored"
		}
		if n.IsTooOld() { // The manager refuses its polls.
			c.Detail, c.Hint = describeTooOld(n), tooOldHint
		}
	case cluster.StateUnknown:
		if blocked != nil {
			c.Hint = fmt.Sprintf("check on {list} how far entry %d got\nif it finished: iwx-queue done --yes {list} %[1]d\nto run it again: iwx-queue retry {nodes}\n"+skipHint, blocked.Seq)
		}
	case cluster.StateHalted:
		switch {
		case !n.Halted():
			c.Hint = "on {node}: journalctl -u iwx-queued"
		case blocked.Hung != nil:
			c.Hint = fmt.Sprintf("free the resource that entry %d is waiting for on {list}, or reboot the server\n"+skipHint, blocked.Seq)
		default:
			c.Hint = fmt.Sprintf("to see the output: iwx-queue show %d\nonce the cause is fixed: iwx-queue retry {nodes}\n"+skipHint+
				"\n"+cancelHint, blocked.Seq)
		}
	case cluster.TroubleDiverged, cluster.TroubleRewound:
		c.Hint = fmt.Sprintf("recover the lost entries from %[1]s: iwx-queue recover; or discard them: iwx-queue accept %[1]s", n.Name)
		switch {
		case n.Tail.First > 0 && blocked == nil:
			c.Detail = fmt.Sprintf("has entries %d-%d that this manager lost", n.Tail.First, max(n.Tail.Last.Seq, n.Tail.Head))
		case n.Tail.First == 0 && n.MaybeLostFrom == 0:
			c.Detail, c.Hint = "reports entries that this manager lost, but has not sent them", "on {node}: journalctl -u iwx-queued"
		}
	case cluster.StateNeedsUpgrade:
		c.Hint = "install this version of iwx on {nodes}"
	}
	if !n.Membership.InCluster() {
		c.Severity, c.Temporary = condition.OK, true
	}
	return c
}

// betweenRuns returns the condition of a queue that is replayed from cron: the result of its last run.
func betweenRuns(n cluster.Node) condition.Condition {
	next := n.Fetch
	n.BetweenRuns, n.SilentSince, n.Fetch = false, time.Time{}, nil
	c := Queue(&n)
	if next != nil && c.State == cluster.StateCurrent {
		c.State, c.Temporary = cluster.StateWaiting, true
		c.Detail = fmt.Sprintf("the next iwx-queued --once will fetch entry %d", next.Seq)
	}
	return c
}

// localConditions returns the conditions in this server's files: its certificate, its board, and pending reloads.
func localConditions(ctx context.Context, server *local.Server) (list []condition.Condition) {
	unknown := func(kind string, err error, hint string) {
		detail := strings.ReplaceAll(fault.Message(err), "\n", "; ") // joined errors have a line each
		list = append(list, condition.Condition{Kind: kind, State: "unknown", Severity: condition.Unknown, Detail: detail, Hint: hint})
	}
	if cert, err := (pki.Store{Dir: server.PKI}).Certificate(); err != nil {
		unknown(condition.KindCertificate, err, fault.HintOf(err))
	} else {
		own := certificateCondition("", server.IsManager(), cert.Leaf.NotAfter, server.Now())
		if server.IsManager() && server.Now().Before(cert.Leaf.NotBefore) {
			own.State, own.Severity = "not valid yet", condition.Failed
			own.Detail = "it was issued while the clock was ahead; iwx-queued will renew it within a minute"
		}
		list = append(list, own)
	}
	list = append(list, ofOwnBoard(server)...)
	reloads, err := server.Store.Reloads(ctx)
	if err != nil {
		unknown(condition.KindReload, err, fault.HintOf(err))
	}
	for _, r := range reloads {
		one := condition.Condition{Kind: condition.KindReload, Item: r.Name, State: "ok", Detail: r.Error, Since: r.Last}
		switch {
		case r.Error != "":
			one.State, one.Severity, one.Hint = "failed", condition.Failed, "fix the cause; iwx-queued retries automatically"
		case r.Pending():
			one.State, one.Temporary = "pending", true
			if r.Waits == state.WaitOld {
				one.Detail = "it is waiting for old processes to end; see RELOADS in iwx-vhosts(7)"
			}
		}
		list = append(list, one)
	}
	for i := range list {
		list[i].Node = server.Identity.Name
	}
	return list
}

// RenewSoon is the time before its end at which a certificate needs attention: iwx should
// have renewed it long before.
const RenewSoon = 14 * 24 * time.Hour

// certificateCondition returns the condition of the certificate of a node, or of the manager.
func certificateCondition(node string, manager bool, expires, now time.Time) condition.Condition {
	c := condition.Condition{Kind: condition.KindCertificate, Node: node, State: "ok", Hint: "on {node}: iwx-cluster-setup renew"}
	switch left := expires.Sub(now); {
	case left < 0:
		c.State, c.Severity, c.Since = "expired", condition.Failed, expires
		if !manager {
			c.Hint = "run on the manager: iwx-node add {node} --rejoin\nthen run on {node}: iwx-cluster-setup node"
		}
	case left < RenewSoon:
		c.State, c.Severity, c.Detail = "not renewed", condition.Warning, "expires in "+human.Age(left)
	}
	return c
}

// profileConditions returns a condition for each item of a server's profile. Before them it adds one for
// the whole profile, if that has an error or no item needs attention: the profile may still be pending.
func profileConditions(s converge.Status) (list []condition.Condition) {
	condition := func(item, word, detail string, since int64) {
		c := condition.Condition{
			Kind: condition.KindProfile, Item: item, State: word, Severity: condition.Failed, Detail: detail,
			Since: cluster.TimeFromMillis(since), Hint: "fix the cause, then run on {node}: iwx-cluster-setup profile",
		}
		switch word {
		case converge.StateOK:
			c.State, c.Severity = "ok", condition.OK
		case converge.StatePending:
			c.Severity, c.Temporary = condition.OK, true
		case converge.StateNeedsUpgrade:
			c.Hint = "install this version of iwx on {nodes}"
		}
		list = append(list, c)
	}
	if word := s.State(); word != "" && (s.Error != "" || s.FirstProblem() == nil) {
		condition("", word, s.Error, 0)
	}
	for i := range s.Items {
		r := &s.Items[i]
		detail := r.Error
		if r.Removal {
			detail = "it is no longer needed but cannot be undone: " + r.Error
		}
		condition(r.String(), r.State, detail, r.Since)
	}
	return list
}

// Storage returns a condition for each mount of the shared storage.
func Storage(mounts []converge.MountHealth) (list []condition.Condition) {
	for _, h := range mounts {
		c := condition.Condition{
			Kind: condition.KindStorage, Item: h.Path, State: h.State, Severity: condition.Failed, Detail: h.Error, Since: cluster.TimeFromMillis(h.Since),
			Hint: "check that the NFS server (port 2049) or Ceph is running and reachable; the mount recovers automatically",
		}
		if h.State == converge.MountOK {
			c.State, c.Severity, c.Advice = "ok", condition.OK, h.Error != ""
		}
		list = append(list, c)
	}
	return list
}

// Sites returns a condition for each fault in the report about a server's sites, or a single
// "ok". It returns none if the server has no sites, or r is nil because it has not checked them. onManager
// says that the reader is on the manager, where the command in the hints runs.
func Sites(r *site.Report, onManager bool) (list []condition.Condition) {
	if r == nil {
		return nil
	}
	sync := "iwx-site sync {nodes}"
	if !onManager {
		sync = "on the manager: " + sync
	}
	addDrift := func(f site.Drift) {
		c := condition.Condition{Kind: condition.KindSites, Item: f.Domain, State: "drifted", Severity: condition.Failed, Detail: f.Description, Hint: sync}
		switch {
		case f.Share:
			c.Hint = "the sites on {nodes} are checked again as soon as the share is back"
		case f.Foreign:
			c.Hint = "an account on {node} conflicts with the site's user: rename it or change its ID, then run on the manager: iwx-site sync {nodes}"
		case f.All:
			c.Hint = strings.Replace(sync, "{nodes}", "--all", 1)
		case f.NotFixedBySync:
			c.Hint = "iwx-site sync cannot fix all problems on {nodes}: fix them on the server itself"
		}
		list = append(list, c)
	}
	for _, f := range r.Drifts {
		addDrift(f)
	}
	if r.More > 0 {
		addDrift(site.Drift{Description: fmt.Sprintf("and %d more", r.More)})
	}
	switch {
	case r.Error != "":
		list = append(list, condition.Condition{Kind: condition.KindSites, State: "unknown", Severity: condition.Unknown, Detail: r.Error, Hint: "iwx-site check --node {node}"})
	case list == nil && r.Sites > 0:
		list = append(list, condition.Condition{Kind: condition.KindSites, State: "ok"})
	}
	return list
}
