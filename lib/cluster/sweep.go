package cluster

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/converge"
)

// Sweep finds the nodes that are unreachable, saves how much each node has received, ends
// completed moves of addresses, and decides which server runs the jobs of sites. The daemon calls
// it every few seconds.
func (m *Manager) Sweep(ctx context.Context) error {
	err := errors.Join(m.sweepSilent(ctx), m.sweepFetched(ctx), m.endMoves(ctx))
	m.chooseJobServer()
	return err
}

// sweepFetched saves how much of the log the nodes have received, where their reports do not
// say so yet.
func (m *Manager) sweepFetched(ctx context.Context) error {
	m.savingFetched.Lock()
	defer m.savingFetched.Unlock()
	fetched := map[string]uint64{}
	for _, n := range m.Members() {
		p := m.presence(n.ID)
		p.mu.Lock()
		if p.position > p.known { // as while a report with a lot of output is in transfer
			fetched[n.ID] = p.position
		}
		p.mu.Unlock()
	}
	if len(fetched) == 0 {
		return nil
	}
	if err := m.Store.SaveFetched(ctx, fetched); err != nil {
		return err
	}
	for id, seq := range fetched {
		m.presence(id).noteFetched(seq)
	}
	return nil
}

// sweepSilent saves which nodes have become unreachable, and which are reachable again.
func (m *Manager) sweepSilent(ctx context.Context) error {
	now := m.Now()
	silent, lastSeen := map[string]time.Time{}, map[string]time.Time{}
	var failed error
	for _, n := range m.Members() {
		p := m.presence(n.ID)
		// A silent node whose large body makes progress is reachable again. All other requests save that
		// themselves.
		p.mu.Lock()
		at, from, back := p.seen, p.remote, p.silent && now.Sub(p.lastProgress) < silentAfter
		p.mu.Unlock()
		if back {
			if err := m.Store.SaveContact(ctx, n.ID, at, from); err != nil {
				failed = err
				continue
			}
			p.savedContact(at, from)
		}
		// Check whether it has become unreachable. If it has not connected to this daemon yet, the state
		// has the time of its last request.
		p.mu.Lock()
		if p.seen.IsZero() {
			p.seen = now // the daemon has just started: give the node its time
		}
		gone := !p.silent && p.openPolls == 0 && now.Sub(p.seen) >= silentAfter && now.Sub(p.lastProgress) >= stalledAfter
		since, last := p.seen, p.seen
		if p.instance == "" && !n.LastSeen.IsZero() {
			since = n.LastSeen
		}
		p.silent = p.silent || gone
		p.mu.Unlock()
		if gone {
			if _, isLogged := m.unsaved[n.ID]; !isLogged {
				m.Log.Warn("a node is unreachable", "node", n.Name, "since", since)
			}
			silent[n.ID], lastSeen[n.ID] = since, last
		}
	}
	m.unsaved = nil
	if len(silent) == 0 {
		return failed
	}
	err := m.Store.SaveSilence(ctx, silent)
	if err != nil {
		m.unsaved = silent
	}
	err = errors.Join(failed, err)

	// A node may have connected meanwhile. The times in the state cannot tell, since somebody may have set
	// the clock.
	for id := range silent {
		p := m.presence(id)
		p.mu.Lock()
		at, from, back := p.seen, p.remote, p.seen != lastSeen[id]
		p.mu.Unlock()
		if back {
			err = errors.Join(err, m.Store.SaveContact(ctx, id, at, from))
		}
	}
	if err != nil {
		for id := range silent { // report them again
			p := m.presence(id)
			p.mu.Lock()
			p.silent = false
			p.mu.Unlock()
		}
	}
	return err
}

// UnsavedSilences returns the nodes that the last Sweep has found unreachable and could not record, as on a full disk. Call
// it from the goroutine that calls Sweep.
func (m *Manager) UnsavedSilences() (list []condition.Condition) {
	if len(m.unsaved) == 0 {
		return nil
	}
	for _, n := range m.Members() {
		if since, isSilent := m.unsaved[n.ID]; isSilent {
			list = append(list, condition.Condition{
				Kind: condition.KindQueue, Node: n.Name, State: StateUnreachable, Severity: condition.Unknown, Since: since,
			})
		}
	}
	return list
}

// FormerAddress returns the address to which the shares stay exported when the address of
// the node changes: it may have mounted them from there. The zero Addr is none.
func (n *Node) FormerAddress(to netip.Addr) netip.Addr {
	former := n.Address
	if n.FormerAddr.IsValid() && n.SourceAddr != n.Address {
		former = n.FormerAddr // the node never connected from the address that it is about to lose
	}
	if former == to {
		return netip.Addr{}
	}
	return former
}

// Moved reports whether the node no longer needs its former address: it
// connects from its own, its mounts work, and it does not have the former one
// any more. Its addresses are unknown until it has reported its facts.
func (n *Node) Moved() bool {
	if n.QueueState() == StateUnreachable || n.SourceAddr != n.Address || converge.WorstMount(n.Status.Mounts) != nil {
		return false
	}
	_, has := n.Facts.Find(n.FormerAddr)
	return !has || n.FactsAt.IsZero()
}

// endMoves forgets the former address of each node that has completed its move to another one, so that the
// shares are no longer exported to it.
func (m *Manager) endMoves(ctx context.Context) error {
	isMoving := func(n Registration) bool { return n.FormerAddr.IsValid() }
	if !slices.ContainsFunc(slices.Collect(maps.Values(m.view.Load().nodes)), isMoving) {
		return nil
	}
	ended := false
	nodes, err := m.Store.Members(ctx)
	if err != nil {
		return err
	}
	for i := range nodes {
		n := &nodes[i]
		if !n.FormerAddr.IsValid() || !n.Moved() {
			continue
		}
		if err := m.Store.ForgetFormer(ctx, n.ID, n.FormerAddr); err != nil {
			return err
		}
		ended = true
		m.Log.Info("a node has moved to another address", "node", n.Name, "from", n.FormerAddr, "to", n.Address)
	}
	if !ended {
		return nil
	}
	return m.Refresh(ctx)
}
