// Package nodestatus prints the status of the nodes, for iwx-node status and iwx-queue status.
//
// On the manager, it has the last report of each node; on a node, it has only that node, by its own
// journal. It sends no requests, so the page comes at once if other servers are down. It only interprets reports,
// and imports no driver: what the manager finds out about sites, mail, DNS and databases is listed in ops/status.
package nodestatus

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/queue/attempt"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/suite"
)

// Row is one node on the page.
type Row struct {
	cluster.Node
	Last       uint64 // the number of the log's last record
	Lag        uint64 // how many records the node still has to replay
	Conditions []condition.Condition
}

// Collect returns a row of the status page for each member of the cluster, sorted by name. On a node, the
// only row is that node. With an error, it still returns what it has found.
func Collect(ctx context.Context, server *local.Server) ([]Row, error) {
	nodes, last, err := Load(ctx, server, server.Store.StatusesWithLeaving)
	rows := make([]Row, len(nodes))
	for i := range nodes {
		n := &nodes[i]
		rows[i] = Row{Node: *n, Last: last}
		if n.Diverged() {
			rows[i].Last = max(last, n.Status.Head)
		}
		// Nodes at the same position have the same lag: count it once.
		same := func(r Row) bool { return r.Status.Done == n.Status.Done && r.Last == rows[i].Last }
		if other := slices.IndexFunc(rows[:i], same); other >= 0 {
			rows[i].Lag = rows[other].Lag
		} else if err == nil {
			rows[i].Lag, err = server.Store.CountBetween(ctx, n.Status.Done, rows[i].Last)
		}
		var failure error
		rows[i].Conditions, failure = Conditions(ctx, server, n)
		err = cmp.Or(err, failure)
	}
	return rows, err
}

// OfManager returns the conditions that this manager has in common with its nodes. It has no queue to replay. With an error,
// it still returns those of its files.
func OfManager(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	n := &cluster.Node{Name: server.Identity.Name, Membership: cluster.Member}
	if err := ownStatus(ctx, server, n); err != nil {
		return localConditions(ctx, server), err
	}
	return slices.Concat(otherConditions(n, server.Now()), fullShares(ctx, n), localConditions(ctx, server)), nil
}

// fullShares reports the space of external storage, once for all servers. Nothing else is mounted on a manager.
func fullShares(ctx context.Context, manager *cluster.Node) (list []condition.Condition) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for _, m := range manager.Status.Mounts {
		if m.State == converge.MountOK && storage.NearlyFull(ctx, m.Path) {
			full := NearlyFull(m.Path)
			full.Node = manager.Name
			list = append(list, full)
		}
	}
	return list
}

// ownStatus sets the status of this server's profile and mounts.
func ownStatus(ctx context.Context, server *local.Server, n *cluster.Node) error {
	kept, err := server.Store.Profile().Load(ctx)
	if err != nil {
		return err
	}
	status := kept.Latest()
	n.Status.Profile, n.Status.Mounts = &status, desired.Health(ctx, kept.Desired.Document, server.Now)
	return nil
}

// Nodes returns the members with their status, without facts and addresses, and the number of the
// log's last record. On a node, that is only this node. It leaves out nodes that are leaving.
func Nodes(ctx context.Context, server *local.Server) ([]cluster.Node, uint64, error) {
	return Load(ctx, server, server.Store.Statuses)
}

// Load returns nodes with their status completed for display, and the number of the last entry in the log.
// On the manager, read selects the nodes. On a node, the result is that node alone.
func Load(ctx context.Context, server *local.Server, read func(context.Context) ([]cluster.Node, error)) ([]cluster.Node, uint64, error) {
	if !server.IsManager() {
		return thisNode(ctx, server)
	}
	last, err := server.Store.LastEntry(ctx)
	if err != nil {
		return nil, 0, err
	}
	nodes, err := read(ctx)
	if err != nil {
		return nil, 0, err
	}
	desiredErr := SetDesired(ctx, server, nodes)
	baselinesErr := SetBaselines(ctx, server, nodes)
	addReasons(nodes, server.Now())
	markCurrent(nodes, last)
	contactsErr := SetContacts(ctx, server, nodes, last)
	return nodes, last, cmp.Or(desiredErr, baselinesErr, contactsErr)
}

// markCurrent shows nodes that have nothing to replay as current. A daemon that has just started reports "replaying",
// because it cannot know that before the manager has answered. last is the number of the last entry in the log.
func markCurrent(nodes []cluster.Node, last uint64) {
	for i := range nodes {
		if s := &nodes[i].Status; s.State == cluster.StateReplaying && s.Done >= max(last, s.Head) {
			s.State = cluster.StateCurrent
		}
	}
}

// addReasons sets the errors of halted nodes. If a command cannot be killed, the error says for how
// long.
func addReasons(nodes []cluster.Node, now time.Time) {
	for i := range nodes {
		if b := nodes[i].Status.Blocked; b != nil {
			b.Error = b.Reason(now)
		}
	}
}

// SetDesired updates the profile status of each node to the version that the present settings demand,
// since the node's report may be older. Call it on the manager.
func SetDesired(ctx context.Context, server *local.Server, nodes []cluster.Node) error {
	known, err := desired.Load(ctx, server)
	if err != nil {
		return err
	}
	documents, err := known.Documents()
	if err != nil {
		return err
	}
	for i := range nodes {
		doc, is := documents[nodes[i].ID]
		if s := nodes[i].Status.Profile; is && s != nil {
			s.Desired = doc.Version()
		}
	}
	return nil
}

// SetBaselines sets Node.Baseline for new nodes that still replay the baseline: the entries from before
// they joined.
func SetBaselines(ctx context.Context, server *local.Server, nodes []cluster.Node) error {
	var joining []*cluster.Node
	for i := range nodes {
		if n := &nodes[i]; n.Membership.InCluster() && n.Start > 1 && !n.Settled(n.Start) {
			joining = append(joining, n)
		}
	}
	if joining == nil {
		return nil
	}
	progress, err := server.Store.Baselines(ctx, joining)
	for i, p := range progress {
		if p.Done < p.Total {
			joining[i].Baseline = &p
		}
	}
	return err
}

// thisNode builds the status of this node from its own journal, in the form that the manager has from its
// reports. It returns a list of that one node, and the number of the last entry that it knows of.
func thisNode(ctx context.Context, server *local.Server) ([]cluster.Node, uint64, error) {
	id := server.Identity
	journal := server.Store.Journal(id)
	saved, err := journal.Load(ctx)
	if err != nil {
		return nil, 0, err
	}
	contact, err := server.Store.Contact(ctx)
	if err != nil {
		return nil, 0, err
	}
	// The first pending record shows whether this version can read it.
	if saved.State.Ahead, err = journal.Ahead(ctx, 1); err != nil {
		return nil, 0, err
	}
	saved.State.More = contact.Head > saved.State.Head
	saved.State.WaitAt = contact.Orders.WaitAt
	n := cluster.Node{
		ID: id.NodeID, Name: id.Name, Membership: cluster.Member, Start: id.Start, JoinedAt: id.SetupAt,
		Paused: contact.Orders.Paused,
		Status: cluster.Status{
			State: saved.State.QueueState(), Epoch: saved.Position.Epoch, Done: saved.State.Done, Head: saved.State.Head,
			Paused: contact.Orders.Paused, Blocked: saved.Blocked, Version: suite.Version, RetrySeen: saved.State.RetrySeen,
			WaitsAt: saved.State.WaitsAt(),
		},
	}
	if n.LastSeen = local.LastContact(server.DaemonBegan(), contact.AnsweredAt, contact.SilentAt, server.Now()); n.LastSeen.IsZero() {
		n.LastSeen = id.SetupAt // this node is reachable from here
	}
	if open := saved.Open; open != nil {
		n.Status.Running, n.Status.RunningSince = open.Seq, open.Started
		// A command that cannot be killed is not in the journal. Ignore an error: without
		// permission, or when it has just ended, the journal is enough.
		hung, err := attempt.HungProcesses(server.Paths.Attempts, attempt.ID{Epoch: open.Epoch, Seq: open.Seq, Attempt: open.Attempt.Attempt})
		if err == nil && hung != nil && saved.State.PresentTrouble() == "" {
			n.Status.State, n.Status.Blocked = cluster.StateHalted, replay.Hang(saved.Blocked, &open.Attempt, hung)
		}
	}
	if err := ownStatus(ctx, server, &n); err != nil {
		return nil, 0, err
	}
	self := []cluster.Node{n}
	addReasons(self, server.Now())
	last := contact.Head
	if !saved.State.More {
		if last, err = server.Store.LastEntry(ctx); err != nil {
			return nil, 0, err
		}
	}
	return self, last, SetBaselines(ctx, server, self)
}

// All returns the conditions of all nodes.
func All(rows []Row) (list []condition.Condition) {
	for _, r := range rows {
		list = append(list, r.Conditions...)
	}
	return list
}

// Verdict summarises the page in one line: "3 nodes: 1 halted (web2), 2 current; storage hung on
// web1".
func Verdict(rows []Row) string {
	if len(rows) == 0 {
		return "no nodes yet: iwx-node add NAME"
	}
	queues := lists.Map(rows, func(r Row) condition.Condition { return r.Conditions[0] })
	text := condition.Tally(human.Count(len(rows), "node", "nodes"), queues)
	var others []string
	names := map[string][]string{}
	for _, one := range condition.NeedingAttention(All(rows)) {
		what := one.Kind + " " + one.State
		switch {
		case one.Kind == condition.KindQueue || slices.Contains(names[what], one.Node):
			continue
		case names[what] == nil:
			others = append(others, what)
		}
		names[what] = append(names[what], one.Node)
	}
	for _, what := range others {
		text += "; " + what + " on " + human.JoinAtMost(names[what], 5)
	}
	return text
}

// Trouble returns the text of the error column: the worst condition of the node, and how many more need
// attention. Without one, it returns the detail of the queue's state, or else the note that another server
// was refused in the node's place.
func (r Row) Trouble(now time.Time) string {
	queue := r.Conditions[0]
	worst := slices.DeleteFunc(condition.NeedingAttention(r.Conditions), func(c condition.Condition) bool { return c.Kind == condition.KindQueue && c.Detail == "" })
	if len(worst) == 0 {
		return cmp.Or(queue.Detail, r.Refused)
	}
	worst[0].Node = ""
	text := worst[0].Describe(now)
	if worst[0].Kind == condition.KindQueue {
		text = queue.Detail // other columns have its state
	}
	if more := len(worst) - 1; more > 0 {
		text += fmt.Sprintf(" (and %d more)", more)
	}
	return text
}
