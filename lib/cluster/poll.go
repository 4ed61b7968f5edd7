package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"iwx/lib/queue"
	"iwx/lib/sys/wait"
)

// presence is the state of a node's connection, kept in memory.
type presence struct {
	mu           sync.Mutex
	instance     string // of the incumbent daemon, see checkRequest
	remote       netip.Addr
	seen         time.Time
	openPolls    int
	resident     bool          // the daemon has kept polls open
	dropped      bool          // its last poll ended with its connection
	lastProgress time.Time     // when a large body last made progress, since its last poll; zero: never
	challenge    chan struct{} // closed to have the open poll answered with Again
	active       chan struct{} // closed and replaced at each request of the incumbent
	savedAt      time.Time
	savedFrom    netip.Addr
	syncState    string // its SyncState, as last saved
	position     uint64 // the last record that it has received, by its polls since then
	known        uint64 // the same, as last saved
	silent       bool
	jobs         bool   // it can run the jobs of sites, by its last poll
	nonce        string // for the node's next proof; "" for none

	past *Past // while it fetches the records from before it joined

	complained time.Time // of the last log message about a refusal
}

// Polled reports whether any node has polled this manager since it started.
func (m *Manager) Polled() bool { return m.polled.Load() }

// presence returns the state of a node's connection, and creates it at the first call for that node.
func (m *Manager) presence(id string) *presence {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.presences == nil {
		m.presences = map[string]*presence{}
	}
	p := m.presences[id]
	if p == nil {
		p = &presence{challenge: make(chan struct{}), active: make(chan struct{})}
		m.presences[id] = p
	}
	return p
}

// savedContact notes that a contact is saved, with its source address.
func (p *presence) savedContact(at time.Time, from netip.Addr) {
	p.noteSaved(at)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.savedFrom = from
}

// noteSaved notes that a contact is saved.
func (p *presence) noteSaved(at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.savedAt, p.silent = at, false
}

// noteFetched notes that the state has the node's position: it has received the records up to seq.
func (p *presence) noteFetched(seq uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.known = max(p.known, seq)
}

// checkRequest refuses a request if the node is no member, or if check fails. It returns the node's presence.
//
// Only one daemon at a time, the incumbent, may act as a node; instance identifies the sender. A second
// daemon, as on a clone of the server, replaces the incumbent only if that sends no request within cloneWait.
func (m *Manager) checkRequest(ctx context.Context, id, instance string, remote netip.Addr, check func() error) (*presence, error) {
	if _, err := m.view.Load().member(id); err != nil {
		return nil, err
	}
	if err := check(); err != nil {
		return nil, err
	}
	p := m.presence(id)
	p.mu.Lock()
	incumbent := p.remote
	if p.instance == instance || p.free(m.Now()) {
		p.take(instance, remote, m.Now())
		p.mu.Unlock()
		return p, nil
	}

	// Another daemon is the incumbent. Answer its open poll: if it is alive, it polls again at once.
	p.answerPoll()
	active := p.active
	p.mu.Unlock()

	alive, err := wait.For(ctx, active, cloneWait)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	if !alive {
		p.take(instance, remote, m.Now())
	}
	replaced := p.instance == instance // just now, or by an earlier request of the sender, whose time was over first
	p.mu.Unlock()
	if replaced {
		return p, nil
	}

	// It is alive: refuse the second one.
	text := fmt.Sprintf("at %s, a second server (%s) used this node's certificate and was rejected", stamp(m.Now()), remote)
	m.Log.Warn("a second server is using a node's certificate", "node", m.view.Load().nodes[id].Name, "remote", remote, "incumbent", incumbent)
	if err := m.Store.SaveRefused(ctx, id, text); err != nil {
		return nil, err
	}
	return nil, Refuse(RefusedClone, "if this server is a clone, remove the copied setup with iwx-cluster-setup reset --local, then join with a new token",
		"another server, at %s, is using this node's certificate", incumbent)
}

// answerPoll has the open poll answered, after which the node polls again at once. p.mu is held.
func (p *presence) answerPoll() {
	close(p.challenge)
	p.challenge = make(chan struct{})
}

// free reports whether the node has no incumbent daemon. A daemon that keeps polls open and had one a moment
// ago is only between two of them, unless its connection was closed, as when it ends. p.mu is held.
func (p *presence) free(now time.Time) bool {
	return p.instance == "" || p.openPolls == 0 && (!p.resident || p.dropped || now.Sub(p.seen) >= cloneWait)
}

// take makes a daemon the incumbent. p.mu is held.
func (p *presence) take(instance string, remote netip.Addr, now time.Time) {
	p.resident = p.resident && p.instance == instance
	p.instance, p.remote, p.seen, p.dropped = instance, remote, now, false
	close(p.active)
	p.active = make(chan struct{})
}

// NoteProgress notes the progress of a large body, which shows that the node is alive. It ignores
// any source address but that of the incumbent.
func (m *Manager) NoteProgress(id string, remote netip.Addr) {
	p := m.presence(id)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.instance != "" && p.remote == remote {
		p.take(p.instance, remote, m.Now())
		p.lastProgress = p.seen
	}
}

// Poll answers a node as soon as there is something new for it, at the latest when the time
// that it asked for is over. The answer also has the time for which the node may start jobs of
// sites, counted from its request. For a request with a nonce, the whole answer is signed, and
// only the field Signed is set.
func (m *Manager) Poll(ctx context.Context, id string, remote netip.Addr, req *PollRequest) (*PollAnswer, error) {
	arrived := m.Now()
	answer, err := m.poll(ctx, id, remote, req)
	if err == nil && req.Jobs && m.Jobs != nil {
		answer.Jobs = m.leaseJobs(id, remote, arrived).Milliseconds()
	}
	if err != nil || req.Nonce == "" {
		return answer, err
	}
	signed, err := m.sign(id, req.asked(), answer)
	return &PollAnswer{Signed: signed}, err
}

// poll returns the answer to a node as soon as it has records, a profile or orders that the node lacks, at
// the latest after req.Wait.
func (m *Manager) poll(ctx context.Context, id string, remote netip.Addr, req *PollRequest) (*PollAnswer, error) {
	p, err := m.checkRequest(ctx, id, req.Instance, remote, req.check)
	if err != nil {
		return nil, err
	}
	if err := req.checkProtocol(); err != nil {
		m.Refused(id, err)
		return nil, err
	}
	m.polled.Store(true)
	if err := m.updateSyncState(ctx, id, p, req); err != nil {
		return nil, err
	}
	// Save the contact if the node was unreachable or has a new address, else only every contactEvery.
	now := m.Now()
	p.mu.Lock()
	stale := p.silent || p.savedFrom != remote || now.Sub(p.savedAt) > contactEvery
	p.mu.Unlock()
	if stale {
		if err := m.Store.SaveContact(ctx, id, now, remote); err != nil {
			return nil, err
		}
		p.savedContact(now, remote)
	}
	wait := min(time.Duration(req.Wait)*time.Millisecond, longestPoll)
	p.mu.Lock()
	p.jobs = req.Jobs
	p.openPolls++
	p.resident = p.resident || wait > 0
	challenge := p.challenge
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.openPolls--
		p.dropped = ctx.Err() != nil
		p.seen, p.lastProgress = m.Now(), time.Time{}
	}()
	if req.Jobs && m.Jobs != nil {
		wait = min(wait, m.Jobs.pollLimit(id, remote, m.Now()))
	}
	timer := time.NewTimer(max(wait, 0))
	defer timer.Stop()
	// Read the state again for a node that does not wait: it may have no daemon that asks again. Also do so
	// for a node that waits for its turn at a rolling entry, which may have come while it was away.
	if wait <= 0 || m.view.Load().waitAt[id] != 0 {
		if err := m.catchUp(ctx); err != nil {
			return nil, err
		}
	}
	for timeIsUp := wait <= 0; ; {
		v := m.view.Load()
		answer, err := m.answer(ctx, v, id, req)
		// Note how far the node has received this log; Sweep saves that.
		if err == nil && answer.Orders.Trouble == "" {
			p.mu.Lock()
			if p.instance == req.Instance { // else this poll is late, or from another daemon
				p.position = max(p.position, req.Position.Seq)
			}
			p.mu.Unlock()
		}
		if err != nil || timeIsUp || len(answer.Page) > 0 || answer.Profile != nil || answer.Orders != req.Orders {
			return answer, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-timer.C:
			timeIsUp = true
		case <-challenge:
			answer.Again = true
			return answer, nil
		case <-v.changed:
		}
	}
}

// answer makes the answer to a poll from the view, without waiting: the node's orders, its profile if it has
// another version, and the next page of the log. A node that leaves or has diverged gets no page.
func (m *Manager) answer(ctx context.Context, v *view, id string, req *PollRequest) (*PollAnswer, error) {
	n, err := v.member(id)
	if err != nil {
		return nil, err
	}
	a := &PollAnswer{Time: m.Now().UnixMilli(), Epoch: v.epoch, Head: v.head.Seq, Orders: n.Orders}
	if rev := v.profile[id]; rev != nil && req.Profile != "" && req.Profile != rev.Version {
		a.Profile = rev
	}
	a.Orders.WaitAt = v.waitAt[id]
	if n.Membership == Leaving {
		a.Profile = nil // it removes what it has applied
		a.Orders.Trouble = TroubleLeaving
		a.Orders.Detail = fmt.Sprintf("node %s is being deleted, as requested at %s by %s", n.Name, stamp(n.EndedAt), n.EndedBy)
		return a, nil
	}
	from := req.Position.Queue()
	if from == v.head {
		return a, nil
	}
	if a.Orders.Trouble, a.Orders.Detail, err = m.whyDiverged(ctx, v, from); err != nil || a.Orders.Trouble != "" {
		v.orderTail(&n, from, &a.Orders)
		return a, err
	}
	return a, m.page(ctx, v, &n, from.Seq, a)
}

// whyDiverged compares from, a node's last record, with the manager's log. trouble is "" if the log has that
// record. Otherwise it is a value of Orders.Trouble, and detail explains it in a sentence.
func (m *Manager) whyDiverged(ctx context.Context, v *view, from queue.Position) (trouble, detail string, err error) {
	if from.Seq == 0 {
		return "", "", nil
	}
	if from.Seq <= v.head.Seq {
		var here queue.Position
		if len(v.tail) > 0 && from.Seq >= v.tail[0].Seq {
			here = v.tail[from.Seq-v.tail[0].Seq].Position()
		} else {
			here, err = m.Store.PositionAt(ctx, from.Seq)
		}
		if err != nil || here == from {
			return "", "", err
		}
		if here.Seq == 0 {
			return TroubleResync, fmt.Sprintf("entry %d, which this node received last, is no longer in the manager's log", from.Seq), nil
		}
		return TroubleDiverged, fmt.Sprintf("this node's entry %d (epoch %d, %s) differs from the manager's (epoch %d, %s): the manager was restored from an older backup",
			from.Seq, from.Epoch, from.Hash.Short(), here.Epoch, here.Hash.Short()), nil
	}
	// The node is ahead of this log.
	if from.Epoch < v.epoch {
		return TroubleDiverged, fmt.Sprintf("this node has entries up to %d in epoch %d, but the manager was restored and started epoch %d at entry %d",
			from.Seq, from.Epoch, v.epoch, v.head.Seq), nil
	}
	return TroubleRewound, fmt.Sprintf("this node has acknowledged entry %d, but the manager's log ends at %d", from.Seq, v.head.Seq), nil
}

// page adds the records that follow number after to the answer, with the signature of the last one. It leaves
// out the bodies of entries for other nodes. If the log lacks the next record, it sets TroubleResync.
func (m *Manager) page(ctx context.Context, v *view, n *Registration, after uint64, a *PollAnswer) error {
	records, err := m.records(ctx, v, after)
	if err != nil {
		return err
	}
	// Send nothing beyond the view: a newer record may be a rolling entry for which the node has no turn yet.
	records = records[:min(uint64(len(records)), v.head.Seq-after)]
	if len(records) == 0 || records[0].Seq != after+1 {
		a.Orders.Trouble = TroubleResync
		a.Orders.Detail = fmt.Sprintf("the manager's log no longer has the entries after %d", after)
		return nil
	}
	past, err := m.past(ctx, n, after)
	if err != nil {
		return err
	}
	forNode := make([]queue.Record, len(records))
	for i, r := range records {
		forNode[i] = recordFor(n, r, past)
	}
	last := forNode[len(forNode)-1].Position()
	a.Page, a.More, a.Sig = WirePage(forNode), last.Seq < v.head.Seq, v.sig
	if last != v.head {
		a.Sig = m.Signer.SignHead(last)
	}
	return nil
}

// recordFor returns a record as the node n gets it. past is nil if the record follows the node's joining.
func recordFor(n *Registration, r queue.Record, past *Past) queue.Record {
	if r.Kind == queue.KindEpoch || r.IsChange() {
		return r
	}
	targets, err := queue.DecodeTargets(r.Targets)
	switch {
	case err != nil, !targets.Include(n.ID, n.Start, r.Seq):
		r.Body = nil
	case targets.Predate(n.Start, r.Seq):
		r.Body, r.Erased = nil, true
	case past != nil && r.Kind == queue.KindCommand:
		past.mark(&r, targets, n)
	}
	return r
}

// past returns the Past of a node that has the records up to number after, or nil if it has all from before it joined.
// It reads the state once for all pages.
func (m *Manager) past(ctx context.Context, n *Registration, after uint64) (past *Past, err error) {
	p := m.presence(n.ID)
	p.mu.Lock()
	past, p.past = p.past, nil
	p.mu.Unlock()
	if after+1 >= n.Start && after >= n.Rejoined {
		return nil, nil
	}
	if after == 0 || past == nil {
		if past, err = m.Store.Past(ctx, n); err != nil {
			return nil, err
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.past = past
	return past, nil
}

func (m *Manager) records(ctx context.Context, v *view, after uint64) ([]queue.Record, error) {
	if len(v.tail) > 0 && after+1 >= v.tail[0].Seq {
		return v.tail[after+1-v.tail[0].Seq:], nil
	}
	return m.Store.Records(ctx, after, pageRecords, queue.MaxPage)
}
