package queuetool

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// unnumbered stands for the number of a held command, which gets one after every present member
// has joined.
const unnumbered = math.MaxUint64

// fleet has the nodes whose status this server knows: all members on the manager, itself on a node.
type fleet struct {
	nodes []cluster.Node
	head  uint64
}

// loadFleet returns the selected nodes among those that this server knows. A node knows only itself.
func loadFleet(c *cli.Context, server *local.Server, selection cluster.Selection) (*fleet, error) {
	nodes, head, err := nodestatus.Nodes(c, server)
	if err != nil {
		return nil, err
	}
	nodes, err = selectMembers(nodes, selection)
	if err != nil && !server.IsManager() {
		return nil, fault.Hint(fault.New(fault.Failed, "this server is node %s and has no information about other nodes", server.Identity.Name),
			"run this on the manager, at %s", server.Identity.Manager.Addr())
	}
	return &fleet{nodes: nodes, head: head}, err
}

// lastSettled returns the last entry that every node has replayed or skipped; without nodes, the last
// of the log.
func (f *fleet) lastSettled() uint64 {
	low := f.head
	for i := range f.nodes {
		low = min(low, f.nodes[i].Status.Done)
	}
	return low
}

// haltingEntries returns the entries at which nodes halt.
func (f *fleet) haltingEntries() []uint64 {
	var list []uint64
	for i := range f.nodes {
		if n := &f.nodes[i]; n.Halted() {
			list = append(list, n.Status.Blocked.Seq)
		}
	}
	return list
}

// isFor reports whether the entry is for one of the nodes.
func (f *fleet) isFor(t queue.Targets, seq uint64) bool {
	return slices.ContainsFunc(f.nodes, func(n cluster.Node) bool { return t.Include(n.ID, n.Start, seq) })
}

// nodeCounts counts the nodes that an entry is for, by their progress with it.
type nodeCounts struct {
	total, done int
	running     int
	halted      []string // names of nodes that halt at it
	unknown     []string // names of nodes on which its outcome is unknown
	skipped     []string // names of nodes that have skipped it
	cancelled   bool
}

// progress counts the target nodes of entry seq by their state with it. voids are the records that skip,
// complete or cancel the entry. attempts has the last attempt of each node, and is needed only if there
// are voids.
func (f *fleet) progress(targets queue.Targets, seq uint64, voids []state.Void, attempts []state.Attempt) nodeCounts {
	counts := nodeCounts{cancelled: slices.ContainsFunc(voids, isCancellation)}
	for i := range f.nodes {
		n := &f.nodes[i]
		if !targets.Include(n.ID, n.Start, seq) {
			continue
		}
		counts.total++
		last := lists.Find(attempts, func(a state.Attempt) bool { return a.Node == n.ID })
		switch blocked, void := n.Status.Blocked, await.VoidOf(voids, n.ID); {
		case n.Settled(seq) && (hasReplayed(n, void, last) || void.Disposition == queue.Completed):
			counts.done++
		case n.Settled(seq):
			counts.skipped = append(counts.skipped, n.Name)
		case blocked != nil && blocked.Seq == seq && n.Status.State == cluster.StateUnknown:
			counts.unknown = append(counts.unknown, n.Name)
		case blocked != nil && blocked.Seq == seq:
			counts.halted = append(counts.halted, n.Name)
		case n.Status.Running == seq:
			counts.running++
		}
	}
	return counts
}

// hasReplayed reports whether a node that is past an entry has replayed it. It may have done so before it
// received the void record.
func hasReplayed(n *cluster.Node, void *state.Void, last *state.Attempt) bool {
	return void == nil || n.Status.Head < void.Record || last != nil && last.Outcome == cluster.OutcomeDone
}

// mark returns the overall state of the entry as a coloured word. withNames adds the affected nodes, for
// people: "halted on web2".
func (p *nodeCounts) mark(withNames bool) human.Mark {
	on := func(word string, names []string) human.Mark {
		if withNames {
			word += " on " + human.JoinAtMost(names, 4)
		}
		return human.Mark{Text: word, Level: human.Bad}
	}
	switch {
	case p.cancelled:
		return human.Mark{Text: "cancelled"}
	case len(p.halted) > 0:
		return on(cluster.StateHalted, p.halted)
	case len(p.unknown) > 0:
		return on(cluster.StateUnknown, p.unknown)
	case p.total == 0:
		return human.Mark{Text: "no nodes"}
	case p.done == p.total:
		return human.Mark{Text: "done", Level: human.Good}
	case p.done+len(p.skipped) == p.total:
		skipped := on(string(queue.Skipped), p.skipped)
		skipped.Level = human.Warn
		return skipped
	case p.running > 0 || p.done > 0:
		return human.Mark{Text: cluster.StateReplaying}
	}
	return human.Mark{Text: waits}
}

// selectMembers returns the selected members, each once, in the order of the selection. The error lists all members.
func selectMembers(nodes []cluster.Node, selection cluster.Selection) ([]cluster.Node, error) {
	if selection.IsZero() {
		return nodes, nil
	}
	names, err := selection.Expand(lists.Map(nodes, nameOf), "node")
	var found []cluster.Node
	for _, name := range names {
		i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Name == name })
		if i < 0 {
			err := fault.New(fault.Usage, "no such node %q", name)
			if len(nodes) == 0 {
				return nil, fault.Hint(err, "there are no nodes yet: iwx-node add NAME")
			}
			return nil, fault.Hint(err, "nodes: %s", nameList(nodes))
		}
		found = append(found, nodes[i])
	}
	return found, err
}

// nameList returns "web1, web2", and leaves out names if there are many.
func nameList(nodes []cluster.Node) string { return human.JoinAtMost(lists.Map(nodes, nameOf), 12) }

func nameOf(n cluster.Node) string { return n.Name }
func idOf(n cluster.Node) string   { return n.ID }

func countNodes(n int) string { return human.Count(n, "node", "nodes") }

// targetNames returns the targets of an entry in words. names has the names of the nodes, by id.
func targetNames(t queue.Targets, names map[string]string) string {
	switch t.Scope {
	case queue.ScopeBaseline:
		return "all, and those that join later" + atATime(t)
	case queue.ScopeMembers:
		return "all" + atATime(t)
	}
	list := lists.Map(t.Nodes, func(id string) string { return cmp.Or(names[id], id) })
	slices.Sort(list)
	return strings.Join(list, ", ") + atATime(t)
}

// atATime returns the limit of a rolling entry in words, "" if there is none.
func atATime(t queue.Targets) string {
	if t.Rolling == 0 {
		return ""
	}
	return fmt.Sprintf(", %d at a time", t.Rolling)
}

// statusesOf returns the selected members with their status.
func statusesOf(c *cli.Context, server *local.Server, selection cluster.Selection) ([]cluster.Node, error) {
	nodes, err := server.Store.Statuses(c)
	if err != nil {
		return nil, err
	}
	return selectMembers(nodes, selection)
}
