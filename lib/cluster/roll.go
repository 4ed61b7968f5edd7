package cluster

import (
	"context"
	"slices"
	"time"

	"iwx/lib/lb"
	"iwx/lib/queue"
	"iwx/lib/sys/wait"
)

// Roll is a rolling entry, which the nodes replay a few at a time. It lasts from when the
// entry is queued until every member has replayed it.
//
// A node waits before the entry for its turn. The manager saves a turn before the node hears
// of it, and never takes it back: the node may be running the entry. Nodes that wait still
// fetch the records that follow, so that a skip or a cancel reaches them. The manager decides
// whenever a node reports, a tool writes, or load balancing changes.
type Roll struct {
	Seq     uint64
	Targets queue.Targets
	Turns   []Turn   // of the nodes that have had one
	Passed  []string // ids of the nodes that skip it; "" stands for all
}

// Stage is a stage of a node's turn.
type Stage string

const (
	Draining  Stage = "draining"  // its connections end
	Begun     Stage = "begun"     // it may run the entry, or has run it
	Returning Stage = "returning" // past the entry, and about to get connections again
	Returned  Stage = "returned"  // the turn is over
)

// Turn is a node's turn at a rolling entry. Load balancing drains the node first if it takes
// part. The turn itself is that drain, so both end together.
type Turn struct {
	Node            string // id
	Stage           Stage
	Since           time.Time // when that stage began
	Drained         bool      // load balancing gives it no new connections
	Pools           []string  // lb.Participation.In before the turn: it has to be in these pools again
	OpenConnections []string  // lb.Participation.OpenConnections if it began before all connections had ended
}

// isOut reports whether the node is out of load balancing because of the turn.
func (t *Turn) isOut() bool { return t.Drained || t.Stage == Draining || t.Stage == Returning }

// Balancer is the part of load balancing that rolling entries use.
type Balancer interface {
	// Participation returns the part of each node in load balancing, by id, without nodes that
	// have none. known is false while that is unknown. It does not block for long.
	Participation(ctx context.Context) (shares map[string]lb.Participation, known bool, err error)
	// Limit returns the longest time to wait for the end of a node's connections.
	Limit() time.Duration
	// Poke notifies the balancer that drains have changed.
	Poke()
}

// mustWait reports whether the node has to wait for its turn. A node that joined after the entry
// was queued does not: it replays the entry as baseline, and has no clients yet.
func (r *Roll) mustWait(n *Node) bool { return r.awaits(n) && !r.passes(n) && !r.mayHaveBegun(n) }

// awaits reports whether the node has not replayed or skipped the entry yet.
func (r *Roll) awaits(n *Node) bool {
	return n.Start <= r.Seq && r.Targets.Include(n.ID, n.Start, r.Seq) && !n.Settled(r.Seq)
}

// passes reports whether the node skips the entry.
func (r *Roll) passes(n *Node) bool {
	return slices.Contains(r.Passed, n.ID) || slices.Contains(r.Passed, "")
}

// mayHaveBegun reports whether the node may have begun the entry, by its turn or by its own report: a
// restored manager has lost the last turns.
func (r *Roll) mayHaveBegun(n *Node) bool {
	return r.turn(n.ID).Stage == Begun || n.Status.Running == r.Seq || r.failed(n)
}

// turn returns the node's turn, one without a stage if it has had none.
func (r *Roll) turn(id string) Turn {
	for _, t := range r.Turns {
		if t.Node == id {
			return t
		}
	}
	return Turn{Node: id}
}

func (r *Roll) failed(n *Node) bool { return n.Status.Blocked != nil && n.Status.Blocked.Seq == r.Seq }

// ready reports whether the node would begin the entry if it had its turn.
func (r *Roll) ready(n *Node) bool {
	return n.Status.Done+1 >= r.Seq && !n.Paused && n.Status.Blocked == nil && n.Status.Quiet()
}

// round decides what happens next to a rolling entry, by the present state of the nodes.
type round struct {
	roll            *Roll
	now             time.Time
	isPolling       func(id string) bool // whether a poll of the node is open, so that it gets its turn at once
	shares          map[string]lb.Participation
	sharesKnown     bool
	limit           time.Duration
	drainedByOthers map[string]bool // nodes that other entries have taken out of load balancing

	freeTurns int     // number of turns that can begin now
	stopped   bool    // the entry has failed on a node
	over      bool    // every node is done with the entry
	draining  []*Node // nodes that are drained for their turn
	waiting   []*Node // nodes that could get a turn
	changed   []Turn
}

// next decides which nodes get their turn now, in the order of nodes, and whether the entry is
// over. An unreachable node gets its turn when it is back. While the entry has failed on a
// node, no other turn begins.
//
// A node that becomes unreachable in its turn keeps it until an operator skips the entry there:
// it may be running it. A node that load balancing does not take back keeps its turn too, which
// protects the others from the same fault.
func (r *round) next(nodes []Node) {
	r.freeTurns, r.over = int(r.roll.Targets.Rolling)-len(r.drainedByOthers), true
	for i := range nodes {
		r.classify(&nodes[i])
	}
	// A drained node begins when its connections have ended, or when the time for that is over. A
	// node that cannot begin now loses its turn.
	for _, n := range r.draining {
		t, share := r.roll.turn(n.ID), r.shares[n.ID]
		drained := r.drained(&t)
		switch {
		case r.stopped || !r.roll.ready(n) || n.QueueState() == StateUnreachable:
			r.change(t, Returned)
		case r.isPolling(n.ID) && (drained || wait.Since(t.Since, r.now) >= r.limit):
			if !drained {
				t.OpenConnections = share.OpenConnections
			}
			r.change(t, Begun)
		}
	}
	if r.stopped || !r.sharesKnown {
		return
	}
	// The next nodes get their turn, which begins with a drain if they take part in load balancing.
	for _, n := range r.waiting {
		if r.freeTurns <= 0 {
			return
		}
		share, member := r.shares[n.ID]
		switch {
		case !r.isPolling(n.ID): // it is between two polls: it keeps its place, and gets its turn with the next poll
		case !member:
			r.change(Turn{Node: n.ID}, Begun)
		case share.Current:
			r.change(Turn{Node: n.ID, Pools: share.In}, Draining)
		default:
			continue // a change of load balancing is under way
		}
		r.freeTurns--
	}
}

// classify sorts one node into the round. A node that is past the entry returns to load balancing, a node in
// its turn keeps it, and a node that is ready for a turn goes into r.waiting.
func (r *round) classify(n *Node) {
	switch t := r.roll.turn(n.ID); {
	case !r.roll.awaits(n): // it is past the entry, or the entry is not for it
		r.returnToPools(t, false)
	case r.roll.passes(n): // an operator has skipped or cancelled the entry
		away := n.QueueState() == StateUnreachable
		if r.roll.mayHaveBegun(n) && !away {
			r.keep()
		} else {
			r.returnToPools(t, away)
		}
	case r.roll.mayHaveBegun(n):
		r.keep()
		r.stopped = r.stopped || r.roll.failed(n)
	case t.Stage == Draining:
		r.keep()
		r.draining = append(r.draining, n)
	default:
		r.over = false
		if r.roll.ready(n) && n.QueueState() != StateUnreachable && !r.drainedByOthers[n.ID] {
			r.waiting = append(r.waiting, n)
		}
	}
}

// keep counts a node that keeps its turn: one turn less is free, and the entry is not over.
func (r *round) keep() { r.freeTurns, r.over = r.freeTurns-1, false }

// change moves a turn to another stage.
func (r *round) change(t Turn, to Stage) {
	t.Stage, t.Since, t.Drained = to, r.now, t.Drained && to == Begun || to == Draining
	r.changed = append(r.changed, t)
}

// returnToPools advances the turn of a node that is past the entry: to Returning, which ends its drain, and
// to Returned once it is in its pools again. The node keeps its turn until then, unless away is set: it is
// unreachable, and an operator has skipped the entry.
func (r *round) returnToPools(t Turn, away bool) {
	switch {
	case t.Stage == Returning && (away || r.back(&t)):
		r.change(t, Returned)
	case t.Stage == Returning:
		r.keep()
	case t.isOut() || t.Stage == Begun && len(t.Pools) > 0:
		r.keep()
		r.change(t, Returning)
	}
}

// back reports whether the node is in its pools again, by a health check after the turn's last change. It
// ignores pools that are gone, or from which an administrator drains the node.
func (r *round) back(t *Turn) bool {
	share, member := r.shares[t.Node]
	missing := func(pool string) bool { return slices.Contains(share.Out, pool) }
	switch {
	case !r.sharesKnown:
		return false
	case !member:
		return true // load balancing does not use it any more
	case !share.Current || slices.ContainsFunc(t.Pools, missing):
		return false
	}
	return len(share.In) == 0 || wait.Since(share.Checked, r.now) < wait.Since(t.Since, r.now)
}

// drained reports whether the drain of a turn is complete: the node has no connections left.
func (r *round) drained(t *Turn) bool {
	share, member := r.shares[t.Node]
	switch {
	case !t.Drained: // an administrator has ended the drain
		return true
	case !r.sharesKnown:
		return false
	}
	return !member || share.Drained()
}

// assignTurns advances the turns at each rolling entry, and saves them. It returns, by node id, the first
// entry before which the node has to wait; nil if there is no rolling entry.
func (m *Manager) assignTurns(ctx context.Context, rolls []Roll) (map[string]uint64, error) {
	if len(rolls) == 0 {
		return nil, nil
	}
	nodes, err := m.Store.Statuses(ctx)
	if err != nil {
		return nil, err
	}
	isPolling := func(id string) bool {
		p := m.presence(id)
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.openPolls > 0
	}
	waitAt := map[string]uint64{}
	for i := range rolls {
		r := &rolls[i]
		drainedElsewhere := map[string]bool{} // nodes that the other entries keep out of load balancing
		for j := range rolls {
			for k := range nodes {
				if t := rolls[j].turn(nodes[k].ID); j != i && t.isOut() {
					drainedElsewhere[t.Node] = true
				}
			}
		}
		// Decide what happens next to the entry, and save it.
		next := &round{roll: r, now: m.Now(), isPolling: isPolling, sharesKnown: true, drainedByOthers: drainedElsewhere}
		if m.Balancer != nil {
			next.limit = m.Balancer.Limit()
			if next.shares, next.sharesKnown, err = m.Balancer.Participation(ctx); err != nil {
				return nil, err
			}
		}
		next.next(nodes)
		if len(next.changed) > 0 || next.over {
			if err := m.Store.SaveRoll(ctx, r.Seq, next.changed, next.over); err != nil {
				return nil, err
			}
		}
		// Apply the changes to r too, for the next entries and for mustWait.
		drainsChanged := false
		for _, t := range next.changed {
			drainsChanged = drainsChanged || t.Drained != r.turn(t.Node).Drained
			r.Turns = append(slices.DeleteFunc(r.Turns, func(old Turn) bool { return old.Node == t.Node }), t)
			if len(t.OpenConnections) > 0 && t.Stage == Begun {
				node := nodes[slices.IndexFunc(nodes, func(n Node) bool { return n.ID == t.Node })]
				m.Log.Warn("a node is starting its turn before its connections have drained", "entry", r.Seq, "node", node.Name, "left", t.OpenConnections)
			}
		}
		if drainsChanged && m.Balancer != nil {
			m.Balancer.Poke()
		}
		for j := range nodes {
			if n := &nodes[j]; waitAt[n.ID] == 0 && r.mustWait(n) {
				waitAt[n.ID] = r.Seq
			}
		}
	}
	return waitAt, nil
}

// Rolling reports whether there is a rolling entry.
func (m *Manager) Rolling() bool { return m.view.Load().waitAt != nil }
