package cluster

import (
	"context"
	"slices"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/queue"
)

// returns reports whether the token lets a known server join again. A replaced manager is recognized by its name.
func (t *Token) returns(id, name string, membership Membership) bool {
	return id == t.Rejoin && membership.InCluster() || name == t.Name && membership == Managing
}

// readPast reads from the log what place needs to know about a server that joins again.
func (a *admission) readPast(ctx context.Context, token *Token) error {
	v := a.manager.view.Load()
	if a.req.Former != nil {
		if err := a.locate(ctx, v, a.req.Former); err != nil {
			return err
		}
	}
	for _, n := range v.nodes {
		if !token.returns(n.ID, n.Name, n.Membership) {
			continue
		}
		return a.manager.Store.NotInherited(ctx, n.ID, n.Start, func(r *queue.Record) error {
			// A former manager only misses the entries that have been erased while it was away.
			isMissed := a.req.Former == nil || r.Erased && r.Seq > a.resume.Through
			if isMissed && len(a.missed) < maxMissed {
				a.missed = append(a.missed, r.Seq)
			}
			return nil
		})
	}
	return nil
}

// locate sets a.resume from a former manager's own account. After a failover, its log may end with records that no node
// had received, and whose numbers now belong to others.
func (a *admission) locate(ctx context.Context, v *view, former *FormerManager) error {
	head := former.Head.Queue()
	here, err := a.manager.Store.PositionAt(ctx, head.Seq)
	if err != nil {
		return err
	}
	a.resume = Resume{Through: head.Seq, Except: slices.Sorted(slices.Values(former.Owed))}
	if here != head {
		a.resume.Through = min(head.Seq, v.fork(head.Epoch))
		a.resume.Sites = true
	}
	return nil
}

// place decides where in the queue the joining server starts. A server that the cluster knows keeps its ID, and with it
// its history, weights and drains. head is the number of the log's last record.
func (a *admission) place(ctx context.Context, token *Token, servers []Node, head uint64) (*Admitted, error) {
	start := head + 1
	if token.From == FromBeginning {
		start = 1
	}
	known := slices.IndexFunc(servers, func(n Node) bool { return token.returns(n.ID, n.Name, n.Membership) })
	n := Admitted{Node: Node{ID: pki.NewID(), Name: token.Name, JoinedAt: a.now, Start: start}}
	if known >= 0 {
		n.Node = servers[known]
		n.Rejoined = head
	}
	if n.Membership == Managing { // Its time as the manager must not count as the silence of a node.
		n.JoinedAt, n.LastSeen = a.now, time.Time{}
	}
	n.Membership, n.EndedAt, n.EndedBy = Member, time.Time{}, ""

	switch {
	case a.req.Former != nil: // It fetches the whole log again, and passes over what it has dealt with.
		n.Start, n.Rejoined, n.Resume = max(a.req.Start, 1), head, a.resume
		n.Status, n.Fetched = Status{}, 0
		a.answer.Missed = a.missed
	case known < 0:
	case n.ID == a.req.NodeID: // It has its journal, and continues from there.
		if a.req.Start != 0 {
			n.Start = a.req.Start
		}
	case token.From == FromMember: // It has lost its state, and replays everything that was for it.
		n.Status, n.Fetched = Status{}, 0
	default: // It has lost its state, or is another machine, and starts with the baseline.
		n.Node = Node{ID: n.ID, Name: n.Name, Membership: Member, JoinedAt: a.now, Start: start, Rejoined: head}
		n.Reinstalled = true
		a.answer.Missed = a.missed
	}
	return a.admit(ctx, token, n, head)
}
