package entries

import (
	"context"
	"math"
	"slices"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Unnumbered stands for the number of a held command, which gets one after every present member
// has joined.
const Unnumbered = math.MaxUint64

// Fleet has the nodes whose status this server knows. The manager knows all members, and a node only itself.
type Fleet struct {
	Nodes []cluster.Node
	Head  uint64 // the last record of the log

	managers []cluster.Node // the manager, and its predecessor until that rejoins; they were nodes for earlier entries
	terms    cluster.Terms
	overdue  map[uint64]string // the entries that the manager has missed, with its ID
}

// LoadFleet returns the selected nodes among those that this server knows. A node knows only itself.
func LoadFleet(ctx context.Context, server *local.Server, selection cluster.Selection) (*Fleet, error) {
	nodes, head, err := nodestatus.Nodes(ctx, server)
	if err != nil {
		return nil, err
	}
	fleet := &Fleet{Head: head}
	if err := fleet.loadManagers(ctx, server); err != nil {
		return nil, err
	}
	// Patterns and exclusions select only nodes, but a manager can be named.
	if !selection.IsZero() {
		fleet.managers = lists.Filter(fleet.managers, func(n cluster.Node) bool { return selection.Names(n.Name) })
		nodes = append(nodes, fleet.managers...)
	}
	nodes, err = selectMembers(nodes, selection)
	if err != nil && !server.IsManager() {
		return nil, fault.Hint(fault.New(fault.Failed, "this server is node %s and has no information about other nodes", server.Identity.Name),
			"run this on the manager, at %s", server.ManagerPlace())
	}
	fleet.Nodes = slices.DeleteFunc(nodes, func(n cluster.Node) bool { return n.Membership == cluster.Managing })
	return fleet, err
}

// loadManagers reads the managers. They have done what they do not owe.
func (f *Fleet) loadManagers(ctx context.Context, server *local.Server) (err error) {
	if f.terms, err = server.Store.Terms(ctx); err != nil || len(f.terms) == 0 {
		return err
	}
	if f.managers, err = server.Store.Managers(ctx); err != nil {
		return err
	}
	overdue, err := server.Store.Overdue(ctx)
	f.overdue = map[uint64]string{}
	for _, entry := range overdue {
		f.overdue[entry.Seq] = server.Identity.NodeID
	}
	for i := range f.managers {
		manager := &f.managers[i]
		manager.Status = cluster.Status{Done: f.Head, Head: f.Head}
		if manager.ID == server.Identity.NodeID {
			manager.Start = server.Identity.Start
			if len(overdue) > 0 {
				manager.Status.Done = overdue[0].Seq - 1
			}
		}
	}
	return err
}

// Servers returns the nodes and the managers.
func (f *Fleet) Servers() []cluster.Node { return slices.Concat(f.Nodes, f.managers) }

// Recipients returns the servers that an entry was queued for as nodes. For the baseline, those are the present nodes.
func (f *Fleet) Recipients(targets queue.Targets, op queue.OpID) (servers []*cluster.Node) {
	isBaseline := targets.Scope == queue.ScopeBaseline
	queuedBy := f.terms.ManagerIn(op.Epoch)
	for i := range f.Nodes {
		if n := &f.Nodes[i]; targets.Include(n.ID, n.Start, op.Seq) && (isBaseline || n.ID != queuedBy) {
			servers = append(servers, n)
		}
	}
	for i := range f.managers {
		n := &f.managers[i]
		tookOverLater := slices.ContainsFunc(f.terms, func(t cluster.Term) bool { return t.Server == n.ID && t.Epoch > op.Epoch })
		if !isBaseline && op.Seq != Unnumbered && n.ID != queuedBy && tookOverLater && targets.Include(n.ID, n.Start, op.Seq) {
			servers = append(servers, n)
		}
	}
	if len(f.managers) > 0 {
		slices.SortFunc(servers, func(a, b *cluster.Node) int { return strings.Compare(a.Name, b.Name) })
	}
	return servers
}

// OtherManagers returns the managers that are not among the Recipients of an entry, but have missed it, or have had it
// skipped or marked as done. voids are the entry's void records.
func (f *Fleet) OtherManagers(targets queue.Targets, op queue.OpID, voids []state.Void) (servers []*cluster.Node) {
	recipients := f.Recipients(targets, op)
	for i := range f.managers {
		n := &f.managers[i]
		hasVoid := slices.ContainsFunc(voids, func(v state.Void) bool { return v.Node == n.ID })
		if (hasVoid || f.overdue[op.Seq] == n.ID) && !slices.Contains(recipients, n) {
			servers = append(servers, n)
		}
	}
	return servers
}

// LastSettled returns the last entry that every node has replayed or skipped; without nodes, the last
// of the log.
func (f *Fleet) LastSettled() uint64 {
	low := f.Head
	for i := range f.Nodes {
		low = min(low, f.Nodes[i].Status.Done)
	}
	return low
}

// Progress counts the nodes that an entry is for, by how far they have come with it.
type Progress struct {
	Total, Done int
	Running     int
	Halted      []string // names of nodes that halt at it
	Unknown     []string // names of nodes on which its outcome is unknown
	Skipped     []string // names of nodes that have skipped it
	Cancelled   bool
}

// Progress counts the recipients of an entry by their state with it. voids are the records that skip,
// complete or cancel the entry. attempts has the last attempt of each node, and is needed only if there
// are voids.
func (f *Fleet) Progress(targets queue.Targets, op queue.OpID, voids []state.Void, attempts []state.Attempt) Progress {
	seq := op.Seq
	counts := Progress{Cancelled: slices.ContainsFunc(voids, isCancellation)}
	for _, n := range f.Recipients(targets, op) {
		counts.Total++
		last := lists.Find(attempts, func(a state.Attempt) bool { return a.Node == n.ID })
		switch blocked, void := n.Status.Blocked, await.VoidOf(voids, n.ID); {
		case n.Settled(seq) && (HasReplayed(n, void, last) || void.Disposition == queue.Completed):
			counts.Done++
		case n.Settled(seq):
			counts.Skipped = append(counts.Skipped, n.Name)
		case blocked != nil && blocked.Seq == seq && n.Status.State == cluster.StateUnknown:
			counts.Unknown = append(counts.Unknown, n.Name)
		case blocked != nil && blocked.Seq == seq:
			counts.Halted = append(counts.Halted, n.Name)
		case n.Status.Running == seq:
			counts.Running++
		}
	}
	return counts
}

// HasReplayed reports whether a node that is past an entry has replayed it. It may have done so before it
// received the void record.
func HasReplayed(n *cluster.Node, void *state.Void, last *state.Attempt) bool {
	return void == nil || n.Status.Head < void.Record || last != nil && last.Outcome == cluster.OutcomeDone
}
