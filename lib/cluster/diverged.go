package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/queue"
)

// Tail describes the records that a diverged node has sent: those that follow the last one
// that it has in common with the manager. The zero Tail is none.
type Tail struct {
	First    uint64   `json:"first,omitempty"`    // the first record that the manager does not have
	Last     Position `json:"last"`               // the last record sent
	Head     uint64   `json:"head,omitempty"`     // the node's last record, as of its polls; 0 before the first one
	Accepted bool     `json:"accepted,omitempty"` // an operator has given them up, also those that are still to be sent
}

// Complete reports whether the node has sent all records up to its head.
func (t Tail) Complete() bool { return t.Head > 0 && t.Last.Seq == t.Head }

// ErrOutdatedView is the store's error for a write that was derived from a view which a tool has outdated since, by
// recovering records. The manager then reads the state again.
var ErrOutdatedView = errors.New("records have been recovered in the meantime")

// Epoch is an epoch of the log.
type Epoch struct {
	Number uint64
	Since  uint64 // its first record
}

// tailStep is the number of earlier records that a node has to send if those that it sent do
// not follow from the manager's log.
const tailStep = 256

// fork returns the number of the last record that a node in the given epoch can have in common with the
// manager's log: the record before the next epoch began, or the head if there is no later epoch.
func (v *view) fork(epoch uint64) uint64 {
	for _, e := range v.epochs {
		if e.Number > epoch {
			return e.Since - 1
		}
	}
	return v.head.Seq
}

// aboutThisLog returns the part of a status that is about this log. The entries of a diverged log have
// numbers of this one too.
func (v *view) aboutThisLog(id string, s Status) Status {
	n := v.nodes[id]
	s.DropEntriesFrom(v.fork(s.Epoch) + 1) // entries of an epoch that this log does not follow
	s.DropEntriesFrom(n.MaybeLostFrom)     // those that this manager may have lost
	s.DropEntriesFrom(n.Tail.First)        // those that the node has sent, since this log lacks them
	return s
}

// orderTail sets o.Tail or o.Drop for a node whose log has diverged; from is the node's last record. The node
// first sends the records that the manager lacks. It drops them when an operator has given them up, or when
// iwx-queue recover has withdrawn them.
func (v *view) orderTail(n *Registration, from queue.Position, o *Orders) {
	tail := &n.Tail
	switch {
	case o.Trouble != TroubleDiverged && o.Trouble != TroubleRewound:
	case v.withdrawn[from]:
		o.Drop = from.Seq
	case tail.Last.Queue() != from: // it has not sent all of them
		o.Tail = min(from.Seq-1, v.fork(from.Epoch)) + 1
	case tail.Accepted:
		o.Drop = tail.First
	}
}

// SyncState describes a node's position in relation to the manager's log.
type SyncState struct {
	Seen          time.Time
	Epoch         uint64 // that of the log with which the position was compared; 0 if it does not matter
	Received      uint64 // the last record that it has
	HasTail       bool   // it has records that the manager wants to see, up to Received
	Trouble       string // one of the words of Orders.Trouble; "" if the node follows this log
	MaybeLostFrom uint64 // if diverged or rewound: the first record that this manager may have lost

	Protocol int
}

// updateSyncState saves how the node's position relates to this log, at the first poll of its daemon and
// after each change. The poll is answered only afterwards, so that the state knows of a diverged log first.
func (m *Manager) updateSyncState(ctx context.Context, id string, p *presence, req *PollRequest) error {
	err := m.compareWithView(ctx, id, p, req)
	if !errors.Is(err, ErrOutdatedView) {
		return err
	}
	if err := m.Refresh(ctx); err != nil {
		return err
	}
	return m.compareWithView(ctx, id, p, req)
}

// compareWithView compares the node's position with the present view, and saves the result if it is new.
func (m *Manager) compareWithView(ctx context.Context, id string, p *presence, req *PollRequest) error {
	v := m.view.Load()
	n, from := v.nodes[id], req.Position.Queue()
	if n.Membership != Member {
		return nil
	}
	state := SyncState{Seen: m.Now(), Received: from.Seq, Protocol: req.Protocol}
	if from != v.head {
		var err error
		if state.Trouble, _, err = m.whyDiverged(ctx, v, from); err != nil {
			return err
		}
	}
	state.MaybeLostFrom = m.awaited(v, &n, from, state.Trouble, req.Sig)
	state.Epoch = v.epoch
	state.HasTail = (state.Trouble == TroubleDiverged || state.Trouble == TroubleRewound) && !v.withdrawn[from]
	changed, err := m.saveSyncState(ctx, id, p, state.fingerprint(req.Instance), state)
	if err != nil || !changed {
		return err
	}
	p.noteSaved(state.Seen)
	return m.Refresh(ctx)
}

// fingerprint identifies the sync state of a daemon. It leaves out what changes with every poll or every new record.
func (s SyncState) fingerprint(instance string) string {
	s.Seen = time.Time{}
	if !s.HasTail {
		s.Received = 0
	}
	return fmt.Sprint(instance, s)
}

// awaited returns the number of the first record that a node has and this manager may have lost, 0 if there
// is none. from is the node's last record, sig the log key's signature of it, and trouble the result of
// whyDiverged.
func (m *Manager) awaited(v *view, n *Registration, from queue.Position, trouble string, sig []byte) uint64 {
	o := Orders{Trouble: trouble}
	v.orderTail(n, from, &o)
	switch {
	case o.Tail != 0 && pki.VerifyHead(m.Identity.LogKey, Head(m.Identity.ClusterID, from), sig) != nil:
		// The manager never signed this position, so ignore the claim until the node sends a
		// page of its log: it neither blocks the queue, nor ends the wait for the node after a
		// restore.
		return n.MaybeLostFrom
	case n.Tail.Accepted, o.Drop != 0: // an operator has given them up, or recover has taken them back
		return 0
	case o.Tail != 0: // the node has still to send them
		return o.Tail
	case trouble == TroubleDiverged, trouble == TroubleRewound: // it has sent them
		return n.Tail.First
	}
	return 0
}

// saveSyncState saves a node's sync state, unless fingerprint, which identifies it, is the one saved last.
// changed reports whether the store had other values.
func (m *Manager) saveSyncState(ctx context.Context, id string, p *presence, fingerprint string, state SyncState) (changed bool, err error) {
	p.mu.Lock()
	same := p.syncState == fingerprint
	p.mu.Unlock()
	if same {
		return false, nil // as nearly always: such a poll does not wait for the disk
	}
	// The node may have gone back. Keep sweepFetched from saving its former, higher position afterwards.
	m.savingFetched.RLock()
	defer m.savingFetched.RUnlock()
	if !p.setSyncState(fingerprint) {
		return false, nil
	}
	changed, err = m.Store.SaveSyncState(ctx, id, state)
	if err != nil {
		p.setSyncState("") // try again
	}
	return changed, err
}

// setSyncState notes the fingerprint of the node's sync state, and reports whether it is new. If so, it
// forgets the node's position until the next poll.
func (p *presence) setSyncState(fingerprint string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.syncState == fingerprint {
		return false
	}
	p.syncState, p.position, p.known = fingerprint, 0, 0
	return true
}

// Tail saves a page of a node's log that the manager does not have. The cluster's log key must have signed
// it. The answer names the next record to send: an earlier one if the page does not follow from the manager's
// log. Sending a page twice is harmless.
func (m *Manager) Tail(ctx context.Context, id string, remote netip.Addr, req *TailRequest) (*TailAnswer, error) {
	n := m.view.Load().nodes[id]
	if _, err := m.checkRequest(ctx, id, req.Instance, remote, req.check); err != nil {
		return nil, err
	}
	page := queuePage(req.Page, req.Sig)
	if len(page.Records) == 0 {
		return nil, Refuse(RefusedMalformed, "", "node %s sent no records", n.Name)
	}
	// locate removes from the page the records that both have, which may be all of them.
	first, last := page.Records[0].Seq, page.Records[len(page.Records)-1].Position()
	if err := pki.VerifyHead(m.Identity.LogKey, Head(m.Identity.ClusterID, last), req.Sig); err != nil {
		return nil, Refuse(Distrusted, "", "invalid log from node %s up to entry %d: %v", n.Name, last.Seq, err)
	}
	tail, follows, err := m.locate(ctx, &n, page)
	if err != nil {
		return nil, err
	}
	switch {
	case !follows && first == 1:
		return nil, Refuse(Distrusted, "", "the log of node %s does not belong to this cluster", n.Name)
	case !follows:
		return &TailAnswer{Next: first - min(first-1, tailStep)}, nil
	case len(page.Records) > 0:
		tail.Last = WirePosition(last)
		err := m.Store.SaveTail(ctx, id, tail, page.Records)
		if errors.Is(err, ErrOutdatedView) { // The page belongs elsewhere now, so have it sent again.
			return &TailAnswer{Next: first}, m.Refresh(ctx)
		}
		if err != nil {
			return nil, err
		}
	}
	return &TailAnswer{Next: last.Seq + 1}, m.Refresh(ctx)
}

// locate finds the place of a page of a node's log. It has to follow the tail that the node has
// sent before, or a record of the manager's log; otherwise locate returns false. It returns the
// tail that the page continues, and removes the records that the manager has from the page.
func (m *Manager) locate(ctx context.Context, n *Registration, page *queue.Page) (Tail, bool, error) {
	// The page continues what the node has sent.
	if last := n.Tail.Last.Queue(); last.Seq > 0 && page.Verify(last) == nil {
		return n.Tail, true, nil
	}

	// It does not connect to the manager's log: the node has to send earlier records too.
	var before queue.Position
	var err error
	if first := page.Records[0].Seq; first > 1 {
		if before, err = m.Store.PositionAt(ctx, first-1); err != nil {
			return Tail{}, false, err
		}
	}
	if page.Verify(before) != nil {
		return Tail{}, false, nil
	}

	// Skip the records that both logs have. A tail begins with the first that differs.
	for len(page.Records) > 0 {
		here, err := m.Store.PositionAt(ctx, page.Records[0].Seq)
		if err != nil {
			return Tail{}, false, err
		}
		if here != page.Records[0].Position() {
			return Tail{First: page.Records[0].Seq}, true, nil
		}
		page.Records = page.Records[1:]
	}
	return Tail{}, true, nil
}
