package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"iwx/lib/converge"
	"iwx/lib/queue"
)

// Limits of a page, beside queue.MaxPage.
const (
	tailRecords = 256  // kept in memory for the nodes that are nearly current
	pageRecords = 2000 // at most, in one answer
)

// view is the state as the polls see it: the end of the log and the nodes, read in one
// transaction. A newer view replaces it; it never changes.
type view struct {
	read      uint64 // value of Manager.reads when it was begun
	id        *Identity
	successor *Successor // not nil: another manager has replaced this one
	epoch     uint64
	epochs    []Epoch // in order; the last is the present one
	head      queue.Position
	sig       []byte         // over head; nil for an empty log
	tail      []queue.Record // the last records, in order
	secret    bool           // the tail holds texts that will be erased
	nodes     map[string]Registration
	profile   map[string]*converge.Revision // of the nodes that have one
	drained   map[string]bool               // servers without new connections, by id
	waitAt    map[string]uint64             // the entry before which a node has to wait, by node; nil without a rolling entry
	withdrawn map[queue.Position]bool       // records of epochs that recover has taken back
	changed   chan struct{}                 // closed when there is a newer view
}

// ErrWentBack says that the log has become shorter. Only recover may shorten it, and that
// begins an epoch: somebody replaced the state while the daemon ran.
var ErrWentBack = errors.New("the log is missing entries that this manager has served: its state was replaced by an older copy while it was running")

// Refresh reads the state again and lets the polls see it. The daemon calls it at the start,
// whenever a tool has written, and now and then.
func (m *Manager) Refresh(ctx context.Context) error {
	m.refresh.Lock()
	defer m.refresh.Unlock()
	return m.loadView(ctx)
}

// catchUp makes sure that the view has everything that was committed before the call. Calls at the
// same time share one reading.
func (m *Manager) catchUp(ctx context.Context) error {
	begun := m.reads.Load()
	m.refresh.Lock()
	defer m.refresh.Unlock()
	if m.view.Load().read > begun {
		return nil
	}
	return m.loadView(ctx)
}

// loadView reads the state into a new view, assigns the turns at rolling entries, and wakes the open polls.
// m.refresh is held.
func (m *Manager) loadView(ctx context.Context) error {
	old := m.view.Load()
	if old == nil {
		old = &view{changed: make(chan struct{})}
	}
	next := &view{
		read: m.reads.Add(1), changed: make(chan struct{}),
		nodes: map[string]Registration{}, withdrawn: map[queue.Position]bool{},
	}
	var rolls []Roll
	var recovering bool
	err := m.Store.View(ctx, func(ctx context.Context) (err error) {
		if err := m.readState(ctx, old, next); err != nil {
			return err
		}
		if rolls, err = m.Store.Rolls(ctx); err != nil {
			return err
		}
		if next.drained, err = m.Store.Drained(ctx); err != nil {
			return err
		}
		recovering, err = m.Store.Recovering(ctx)
		return err
	})
	if err != nil {
		return err
	}

	// During a recovery, the nodes keep their profiles: these may have settings that this
	// manager has lost.
	next.profile = old.profile
	if !recovering {
		next.profile = m.profiles(next.id, next.members(), old.profile)
	}
	if next.waitAt, err = m.assignTurns(ctx, rolls); err != nil {
		return err
	}
	m.view.Store(next)
	close(old.changed)

	for id, n := range next.nodes {
		before, known := old.nodes[id]
		if back := n.WentBack; known && back != nil && (before.WentBack == nil || *before.WentBack != *back) {
			m.Log.Warn("a node was rolled back to an older state and is replaying the later entries", "node", n.Name, "was_at", back.From, "is_at", back.To)
		}
	}
	return nil
}

// readState fills next with the nodes, the identity, the epochs and the last records of the log. It reuses
// the records of the old view where it can. It fails with ErrWentBack if the log has become shorter within an
// epoch.
func (m *Manager) readState(ctx context.Context, old, next *view) error {
	registrations, err := m.Store.Registrations(ctx)
	if err != nil {
		return err
	}
	for _, n := range registrations {
		next.nodes[n.ID] = n
	}
	if next.id, err = m.Store.Identity(ctx); err != nil {
		return err
	}
	if next.successor, err = m.Store.Successor(ctx); err != nil {
		return err
	}
	if next.epochs, err = m.Store.Epochs(ctx); err != nil {
		return err
	}
	next.epoch = next.epochs[len(next.epochs)-1].Number
	withdrawn, err := m.Store.Withdrawn(ctx)
	if err != nil {
		return err
	}
	for _, p := range withdrawn {
		next.withdrawn[p] = true
	}
	if next.head, err = m.Store.Head(ctx); err != nil {
		return err
	}
	if next.head.Seq < old.head.Seq && next.epoch == old.epoch {
		return fmt.Errorf("%w: it ends at entry %d, but entry %d was already served", ErrWentBack, next.head.Seq, old.head.Seq)
	}
	if next.head == old.head && !old.secret {
		next.tail, next.sig = old.tail, old.sig
		return nil
	}

	// Read the records since the old view. Read all of the tail again while there are secrets in it,
	// since what is erased in the state must not stay in memory, and after a new epoch, which may
	// have replaced records.
	after := old.head.Seq
	next.tail = old.tail
	if old.secret || next.epoch != old.epoch || next.head.Seq < after || next.head.Seq-after > tailRecords {
		after, next.tail = next.head.Seq-min(next.head.Seq, tailRecords), nil
	}
	for after < next.head.Seq {
		records, err := m.Store.Records(ctx, after, tailRecords, queue.MaxPage)
		if err != nil {
			return err
		}
		after = records[len(records)-1].Seq
		for _, r := range records {
			next.secret = next.secret || r.IsSensitive()
		}
		// Keep the last records, as many as fit into one page; at least one.
		tail := append(next.tail[:len(next.tail):len(next.tail)], records...)
		first := len(tail) - 1
		size := len(tail[first].Body)
		for first > 0 && len(tail)-first < tailRecords && size+len(tail[first-1].Body) <= queue.MaxPage {
			first--
			size += len(tail[first].Body)
		}
		next.tail = tail[first:]
	}
	next.sig = m.Signer.SignHead(next.head)
	return nil
}

// member returns the node with that id if the manager serves it. Otherwise the error is the refusal to send:
// the node is unknown, has left or was deleted, or another manager replaces this one.
func (v *view) member(id string) (Registration, error) {
	n, found := v.nodes[id]
	if v.successor.Switching() && n.Name != v.successor.Node {
		return n, &Refusal{Reason: RefusedFailed, Message: v.successor.String(), Planned: true} // it tries again, and reports to the next manager
	}
	if v.successor != nil && !v.successor.Switching() {
		return n, Refuse(RefusedFenced, "run this on the old manager: iwx-standby rejoin", "%s", v.successor)
	}
	if !found {
		hint := "leave this cluster: iwx-cluster-setup reset"
		for _, other := range v.nodes {
			if other.Membership == Member && other.MaybeLostFrom > 0 { // this one may have joined after the backup too
				hint = "on the manager, recover what was lost in the restore: iwx-queue recover\nif the node is still unknown after that, " + hint
				break
			}
		}
		return n, Refuse(RefusedDeleted, hint, "the manager does not know a node with ID %s", id)
	}
	switch n.Membership {
	case Member, Leaving:
		return n, nil
	case Managing:
		return n, Refuse(RefusedReplaced, fmt.Sprintf(hintNewToken+" --rejoin\nthen, on this server: iwx-cluster-setup node", n.Name),
			"%s has been the manager since it had this certificate; this server may have been rolled back", n.Name)
	case Left:
		return n, Refuse(RefusedDeleted, "leave this cluster: iwx-cluster-setup reset",
			"node %s left the cluster at %s", n.Name, stamp(n.EndedAt))
	}
	return n, Refuse(RefusedDeleted, "make this a standalone server again: iwx-cluster-setup reset",
		"node %s was deleted from the cluster at %s by %s", n.Name, stamp(n.EndedAt), n.EndedBy)
}

// members returns the nodes that belong to the cluster, by name.
func (v *view) members() []Registration {
	var list []Registration
	for _, n := range v.nodes {
		if n.Membership.InCluster() {
			list = append(list, n)
		}
	}
	slices.SortFunc(list, func(a, b Registration) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// profiles returns the present profile of each member, by node id. A node keeps its old one if the new one
// cannot be made, so that its queue goes on.
func (m *Manager) profiles(id *Identity, members []Registration, old map[string]*converge.Revision) map[string]*converge.Revision {
	if m.Profiles == nil {
		return nil
	}
	documents, err := m.Profiles(id, members)
	next := map[string]*converge.Revision{}
	for _, n := range members {
		doc, found := documents[n.ID]
		if wrong := doc.Check(); wrong != nil {
			err = errors.Join(err, fmt.Errorf("node %s: %w", n.Name, wrong))
			found = false
		}
		if found {
			rev := doc.Revision()
			next[n.ID] = &rev
		} else if old[n.ID] != nil {
			next[n.ID] = old[n.ID]
		}
	}

	// Log an error once.
	text := ""
	if err != nil {
		text = err.Error()
	}
	if text != m.wrong && text != "" {
		m.Log.Error("cannot build the nodes' profiles; the current ones stay in effect", "error", err)
	}
	m.wrong = text
	return next
}
