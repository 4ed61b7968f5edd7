package entries

import (
	"context"
	"math"
	"slices"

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
}

// LoadFleet returns the selected nodes among those that this server knows. A node knows only itself.
func LoadFleet(ctx context.Context, server *local.Server, selection cluster.Selection) (*Fleet, error) {
	nodes, head, err := nodestatus.Nodes(ctx, server)
	if err != nil {
		return nil, err
	}
	nodes, err = selectMembers(nodes, selection)
	if err != nil && !server.IsManager() {
		return nil, fault.Hint(fault.New(fault.Failed, "this server is node %s and has no information about other nodes", server.Identity.Name),
			"run this on the manager, at %s", server.Identity.Manager.Addr())
	}
	return &Fleet{Nodes: nodes, Head: head}, err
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

// IsFor reports whether the entry is for one of the nodes.
func (f *Fleet) IsFor(t queue.Targets, seq uint64) bool {
	return slices.ContainsFunc(f.Nodes, func(n cluster.Node) bool { return t.Include(n.ID, n.Start, seq) })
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

// Progress counts the target nodes of entry seq by their state with it. voids are the records that skip,
// complete or cancel the entry. attempts has the last attempt of each node, and is needed only if there
// are voids.
func (f *Fleet) Progress(targets queue.Targets, seq uint64, voids []state.Void, attempts []state.Attempt) Progress {
	counts := Progress{Cancelled: slices.ContainsFunc(voids, isCancellation)}
	for i := range f.Nodes {
		n := &f.Nodes[i]
		if !targets.Include(n.ID, n.Start, seq) {
			continue
		}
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
