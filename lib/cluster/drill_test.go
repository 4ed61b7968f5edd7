package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/queue"
	"iwx/lib/state"
)

// A drill is a whole cluster in one process, to test the rules for rolling entries while everything
// goes wrong. It consists of:
//
//   - the real Manager with a real state file (lab),
//   - nodes that follow the real rules of package replay, but run no commands (drilled),
//   - load balancing with visitors, if the test needs it (crowd),
//   - faults: requests and answers are lost, and daemons end (chance).
//
// Time is virtual (testing/synctest), so that hours pass in a moment. The drill records which nodes
// are in their turn. A test ends the faults (calm), lets the queue end, and then looks at wrong, most
// and order. A seed gives the same faults again. The tests are in roll_test.go and roll_drain_test.go.

// retryAfter is the time between two attempts at an entry that fails, and retried is long enough
// for several.
const (
	retryAfter = 5 * time.Minute
	retried    = 4 * retryAfter
)

// rolling returns the targets of an entry that runs on n members at a time.
func rolling(n uint16) queue.Targets {
	return queue.Targets{Scope: queue.ScopeMembers, Rolling: n}
}

// drill is a cluster in virtual time whose nodes follow the rules of package replay. It records
// what happens to rolling entries.
type drill struct {
	*lab
	dice  *rand.Rand
	mu    sync.Mutex
	calm  bool // no more faults
	nodes []*drilled
	crowd *crowd                     // nil: without load balancing
	under map[uint64]map[string]bool // the nodes that have begun an entry and are not past it
	size  map[uint64]int             // how many may be in their turn
	order map[uint64][]string        // in which order they began it
	most  int                        // largest number at the same time, for one entry
	wrong []string
}

func newDrill(l *lab, seed uint64, nodes int) *drill {
	d := &drill{
		lab: l, dice: rand.New(rand.NewPCG(seed, 0)), under: map[uint64]map[string]bool{},
		size: map[uint64]int{}, order: map[uint64][]string{},
	}
	for i := range nodes {
		name := fmt.Sprintf("web%d", i+1)
		n := &drilled{drill: d, server: l.joined(name), name: name, fails: map[uint64]int{}, wake: make(chan struct{}, 1)}
		d.nodes = append(d.nodes, n)
	}
	l.Store = overseen{l.store, d}
	return d
}

// chance is true once in n times, as long as there are faults.
func (d *drill) chance(n int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.calm && d.dice.IntN(n) == 0
}

func (d *drill) seconds(n int) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Duration(1+d.dice.IntN(n)) * time.Second
}

func (d *drill) complain(format string, args ...any) {
	d.wrong = append(d.wrong, fmt.Sprintf(format, args...))
}

// overseen is a state that checks every turn when it is saved.
type overseen struct {
	*state.Store
	drill *drill
}

func (o overseen) SaveRoll(ctx context.Context, seq uint64, turns []cluster.Turn, over bool) error {
	nodes, err := o.Statuses(ctx)
	if err != nil {
		return err
	}
	o.drill.mu.Lock()
	for _, n := range nodes {
		if b := n.Status.Blocked; given(turns) && b != nil && b.Seq == seq && !o.drill.passed(n.ID, seq) {
			o.drill.complain("%v were given entry %d, at which %s is halted", turns, seq, n.Name)
		}
	}
	o.drill.mu.Unlock()
	return o.Store.SaveRoll(ctx, seq, turns, over)
}

// given reports whether a node begins its turn.
func given(turns []cluster.Turn) bool {
	return slices.ContainsFunc(turns, func(t cluster.Turn) bool { return t.Stage == cluster.Draining || t.Stage == cluster.Begun })
}

// passed reports whether the node has to skip the entry.
func (d *drill) passed(id string, seq uint64) bool {
	voids, err := d.store.Voids(context.Background(), seq, seq)
	must(d.t, err)
	for _, v := range voids {
		if v.Node == "" || v.Node == id {
			return true
		}
	}
	return false
}

// drilled is a node with a real queue. Its commands take a while, and fail as often as fails says.
type drilled struct {
	*drill
	*server
	name  string
	wake  chan struct{} // when it has something to report
	fails map[uint64]int

	mu       sync.Mutex
	state    replay.State
	position queue.Position
	orders   cluster.Orders
	blocked  *cluster.Blocked
}

// run polls and reports until ctx is done. Sometimes the connection is lost.
func (n *drilled) run(ctx context.Context) {
	for ctx.Err() == nil {
		up, cut := context.WithCancel(ctx)
		if n.chance(2) {
			time.AfterFunc(n.seconds(200), cut)
		}
		var wg sync.WaitGroup
		wg.Go(func() { n.report(up) })
		n.poll(up)
		cut()
		wg.Wait()
		if ctx.Err() == nil {
			time.Sleep(n.seconds(120))
		}
	}
}

// failing makes the next attempts at an entry fail.
func (n *drilled) failing(seq uint64, times int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.fails[seq] = times
}

func (n *drilled) poll(ctx context.Context) {
	n.mu.Lock()
	n.state.More = true
	n.mu.Unlock()
	for wait := time.Duration(0); ctx.Err() == nil; wait = 50 * time.Second {
		n.mu.Lock()
		req := &cluster.PollRequest{Instance: n.instance, Protocol: cluster.Protocol, Position: cluster.WirePosition(n.position), Orders: n.orders, Wait: wait.Milliseconds()}
		n.mu.Unlock()
		a, err := n.Poll(ctx, n.id, n.remote, req)
		if err != nil || ctx.Err() != nil {
			return
		}
		n.hear(a)
	}
}

// hear handles an answer of the manager.
func (n *drilled) hear(a *cluster.PollAnswer) {
	n.mu.Lock()
	defer n.mu.Unlock()
	ahead := append([]replay.Pending(nil), n.state.Ahead...)
	page := a.QueuePage().Records
	for i := range page {
		r := &page[i]
		ahead = append(ahead, replay.Describe(r, n.id, 1, ""))
		n.position = r.Position()
		if r.Kind != queue.KindVoid || r.Body == nil {
			continue
		}
		v, err := queue.DecodeVoid(r.Body)
		must(n.t, err)
		for j := range ahead {
			if ahead[j].Seq == v.Seq {
				ahead[j].Void = v.Disposition
			}
		}
	}
	n.orders = a.Orders
	n.step(replay.Answered{
		Orders:   cluster.Orders{Paused: a.Orders.Paused, Retry: a.Orders.Retry, RetrySeq: a.Orders.RetrySeq, WaitAt: a.Orders.WaitAt},
		Refilled: replay.Refilled{Head: n.position.Seq, Ahead: ahead}, More: a.More,
	})
}

// step carries out the actions of the rules. The caller holds n.mu.
func (n *drilled) step(ev replay.Event) {
	var actions []replay.Action
	n.state, actions = n.state.Step(ev, time.Now())
	for _, a := range actions {
		switch a := a.(type) {
		case replay.Settle:
			n.settled(a.Seq)
		case replay.Begin:
			n.begin(a)
		}
	}
	if f, is := ev.(replay.Finished); is && f.Outcome == replay.Failed {
		time.AfterFunc(f.RetryAfter, func() {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.step(replay.Tick{})
		})
	}
	select {
	case n.wake <- struct{}{}:
	default:
	}
}

func (n *drilled) begin(b replay.Begin) {
	n.drill.mu.Lock()
	if size := n.size[b.Seq]; size > 0 {
		if b.Attempt == 1 {
			n.order[b.Seq] = append(n.order[b.Seq], n.name)
		}
		if n.under[b.Seq] == nil {
			n.under[b.Seq] = map[string]bool{}
		}
		n.under[b.Seq][n.name] = true
		n.most = max(n.most, len(n.under[b.Seq]))
		if len(n.under[b.Seq]) > size {
			n.complain("entry %d is under way on %d nodes, not %d: %v", b.Seq, len(n.under[b.Seq]), size, n.order[b.Seq])
		}
		if b.Attempt == 1 && n.crowd != nil {
			n.crowd.oversee(n, b.Seq)
		}
	}
	n.drill.mu.Unlock()
	time.AfterFunc(n.seconds(30), func() { n.finish(b) })
}

func (n *drilled) finish(b replay.Begin) {
	fails := n.chance(8)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.fails[b.Seq] > 0 {
		n.fails[b.Seq]--
		fails = true
	}
	if !fails {
		n.step(replay.Finished{Outcome: replay.Succeeded})
		return
	}
	n.blocked = &cluster.Blocked{Seq: b.Seq, Attempts: b.Attempt, Error: "exit 1"}
	n.step(replay.Finished{Outcome: replay.Failed, RetryAfter: retryAfter})
}

// settled records that the node has passed the entries up to seq.
func (n *drilled) settled(seq uint64) {
	n.drill.mu.Lock()
	defer n.drill.mu.Unlock()
	for entry, nodes := range n.under {
		if entry <= seq {
			delete(nodes, n.name)
		}
	}
	if n.blocked != nil && n.blocked.Seq <= seq {
		n.blocked = nil
	}
}

func (n *drilled) report(ctx context.Context) {
	for {
		n.mu.Lock()
		s := cluster.Status{State: n.state.QueueState(), Epoch: 1, Done: n.state.Done, Head: n.state.Head, Blocked: n.blocked}
		if n.state.Phase == replay.Running {
			s.Running = n.state.Ahead[0].Seq
		}
		n.mu.Unlock()
		if ctx.Err() == nil {
			err := n.Report(context.WithoutCancel(ctx), n.id, n.remote, &cluster.Report{Instance: n.instance, Status: s})
			if r := (*cluster.Refusal)(nil); errors.As(err, &r) && r.Reason == cluster.RefusedDeleted {
				return // a test can do this while the node has something to report
			}
			if err != nil {
				n.t.Errorf("%s: %v", n.name, err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-n.wake:
		}
	}
}

// start runs the nodes until the returned function is called.
func (d *drill) start() (end func()) {
	ctx, cancel := context.WithCancel(d.t.Context())
	var wg sync.WaitGroup
	for _, n := range d.nodes {
		wg.Go(func() { n.run(ctx) })
	}
	if d.crowd != nil {
		wg.Go(func() { d.crowd.follow(ctx) })
	}
	synctest.Wait() // their polls are open
	return func() { cancel(); wg.Wait() }
}

// queue appends a command, and notifies the manager.
func (d *drill) queue(targets queue.Targets) uint64 {
	body, err := (&queue.Command{Argv: []string{"true"}}).Encode()
	must(d.t, err)
	d.mu.Lock()
	op, err := d.store.Append(d.t.Context(), state.Draft{Kind: queue.KindCommand, Targets: targets, Body: body})
	d.size[op.Seq] = int(targets.Rolling)
	d.mu.Unlock()
	must(d.t, err)
	d.refresh()
	return op.Seq
}

func (d *drill) pass(seq uint64, targets queue.Targets, how queue.Disposition) {
	void := queue.Void{Seq: seq, Disposition: how, Who: "root"}
	_, err := d.store.Append(d.t.Context(), state.Draft{Kind: queue.KindVoid, Targets: targets, Body: void.Encode()})
	must(d.t, err)
	d.refresh()
}

// began checks which nodes have begun the entry, and in which order.
func (d *drill) began(when string, seq uint64, names string) {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	if got := strings.Join(d.order[seq], " "); got != names {
		d.t.Errorf("%s: %q have begun entry %d, not %q", when, got, seq, names)
	}
}

// judge reports all recorded errors, and returns the largest number of nodes that ran an entry at
// the same time.
func (d *drill) judge() (most int) {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, w := range d.wrong {
		d.t.Error(w)
	}
	return d.most
}

func (d *drill) done(n *drilled) uint64 { return d.node(n.server).Status.Done }
