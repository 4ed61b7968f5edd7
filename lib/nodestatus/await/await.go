// Package await waits until nodes are done with an entry of the queue: the flags
// --wait and --wait-timeout of the tools that queue.
package await

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Flags are the flags of verbs that can wait for the entry that they queue.
type Flags struct {
	Asked   bool          `name:"wait" help:"Wait until the nodes have finished."`
	Timeout time.Duration `name:"wait-timeout" placeholder:"TIME" help:"Maximum time to wait; the nodes continue regardless. Implies --wait."`

	Patient bool `kong:"-"` // if a node halts, wait for the others that can finish before failing
}

// Wanted reports whether one of the flags was given.
func (f Flags) Wanted() bool { return f.Asked || f.Timeout > 0 }

// Wait follows every change that was queued. If a flag was given, it blocks until the targets have run entry seq. It
// fails (code Unhealthy) if a node halts at the entry or before it, or if the entry is cancelled or skipped, and when the
// time is over (TimedOut); the nodes continue. Without a flag, it names the nodes that are held up.
func (f Flags) Wait(ctx context.Context, server *local.Server, seq uint64, targets queue.Targets) error {
	return f.WaitRun(ctx, server, seq, seq, targets)
}

// WaitRun is Wait for the entries from first to last.
func (f Flags) WaitRun(ctx context.Context, server *local.Server, first, last uint64, targets queue.Targets) error {
	return f.wait(&waiter{ctx: ctx, server: server, first: first, seq: last, targets: targets, mustRun: true})
}

// Settle is Wait, but only warns if the entry was cancelled or skipped.
func (f Flags) Settle(ctx context.Context, server *local.Server, seq uint64, targets queue.Targets) error {
	return f.wait(&waiter{ctx: ctx, server: server, seq: seq, targets: targets})
}

// WaitHalted is Wait for the entry at which each of these nodes has halted, with one time limit for all.
func (f Flags) WaitHalted(ctx context.Context, server *local.Server, nodes []cluster.Node) (err error) {
	spent := wait.Stopwatch()
	for _, n := range nodes {
		if f.Wanted() && err == nil {
			err = f.wait(&waiter{ctx: ctx, server: server, seq: n.Status.Blocked.Seq, targets: queue.Nodes(n.ID), spent: spent(), mustRun: true, retried: true})
		}
	}
	return err
}

// Reachable is Wait, but it fails (code Unhealthy) once only nodes are left that are down or paused. Limit 0 is none.
func Reachable(ctx context.Context, server *local.Server, seq uint64, targets queue.Targets, limit time.Duration) error {
	return Flags{Asked: true, Timeout: limit}.wait(&waiter{ctx: ctx, server: server, seq: seq, targets: targets, onlyReachable: true, mustRun: true})
}

func (f Flags) wait(p *waiter) error {
	if !f.Wanted() {
		p.mentionHeldUp()
		return nil
	}
	ctx, server, seq := p.ctx, p.server, p.seq
	p.progress = p.server.Progress()
	p.name = sync.OnceValue(func() string { return nameOf(ctx, server.Store, seq) })
	defer p.progress.Clear()
	p.first, p.patient, p.awaited = cmp.Or(p.first, seq), f.Patient, map[string]string{}
	var err error
	for took := wait.Stopwatch(); ; {
		left, late := cmp.Or(f.Timeout, local.Forever)-p.spent-took(), false
		late, err = server.Wait(ctx, max(min(left, mentionEvery), time.Millisecond), func() (bool, error) { return p.check(ctx) })
		if late && left <= mentionEvery {
			err = p.late(f.Timeout)
		} else if late {
			if err = p.mentionAbsent(ctx); err == nil {
				continue
			}
		}
		break
	}
	p.progress.Clear()
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		p.server.Notef("the nodes continue in the background; to keep waiting: iwx-queue wait %d", seq)
		return err
	}
	return cmp.Or(err, p.mention(ctx))
}

// mentionEvery is the interval in which a wait looks for nodes that are down or paused.
const mentionEvery = 5 * time.Second

// nameOf returns the name of a record for messages: "entry 42". iwx-queue list does not show void and
// epoch records, so their names say what they are and point to iwx-queue log.
func nameOf(ctx context.Context, store *state.Store, seq uint64) string {
	name := fmt.Sprintf("entry %d", seq)
	r, err := store.Record(ctx, seq)
	if err != nil {
		return name // an empty queue has no record
	}
	switch r.Kind {
	case queue.KindVoid:
		if void, err := queue.DecodeVoid(r.Body); err == nil {
			return fmt.Sprintf("record %d (entry %d is %s; iwx-queue log)", seq, void.Seq, void.Disposition)
		}
		return fmt.Sprintf("record %d (iwx-queue log)", seq)
	case queue.KindEpoch:
		return fmt.Sprintf("record %d (a new epoch; iwx-queue log)", seq)
	}
	return name
}

// waiter waits until nodes are done with an entry.
type waiter struct {
	ctx      context.Context
	server   *local.Server
	first    uint64 // of the entries up to seq whose trouble is mentioned
	seq      uint64
	name     func() string // of seq, for messages: "entry 11"
	targets  queue.Targets
	progress *cli.Progress
	left     []cluster.Node // the targets that were not done at the last check

	onlyReachable bool          // see Reachable
	spent         time.Duration // of the time limit, on other nodes
	mustRun       bool          // false for Settle
	retried       bool          // the caller knows of the failed attempts
	patient       bool          // see Flags.Patient

	awaited  map[string]string // the names of all nodes that were in left, by ID
	absent   []string          // the IDs that mentionAbsent has named
	reported string            // the ID of the node that the error is about
}

// check reports whether all target nodes are done with the entry. It fails if one of them has halted.
// Otherwise it keeps the remaining nodes in p.left, and shows their progress on a terminal.
func (p *waiter) check(ctx context.Context) (done bool, err error) {
	// Usually all nodes are at work, and nothing else has to be read of them.
	if err := p.readLeft(p.server.Store.Positions(ctx)); err != nil || len(p.left) == 0 {
		return err == nil, err
	}
	stands := func(n cluster.Node) bool { return !n.Status.Quiet() }
	if !p.onlyReachable && !p.progress.Shown() && !slices.ContainsFunc(p.left, stands) {
		return false, nil
	}
	if err := p.readLeft(p.server.Store.Statuses(ctx)); err != nil || len(p.left) == 0 {
		return err == nil, err
	}
	var culprit *cluster.Node
	othersWork := false
	for i := 0; i < len(p.left) && (culprit == nil || p.patient); i++ {
		n := &p.left[i]
		failed, err := p.failed(ctx, n)
		if err != nil {
			return false, err
		}
		if failed {
			culprit = cmp.Or(culprit, n)
		}
		othersWork = othersWork || !failed && isAtWork(n) && n.QueueState() != cluster.StateWaiting
	}
	if culprit != nil && !(p.patient && othersWork) {
		p.reported = culprit.ID
		return false, p.failure(culprit)
	}
	works := func(n cluster.Node) bool { return isAtWork(&n) }
	if p.onlyReachable && !slices.ContainsFunc(p.left, works) {
		return false, fault.Hint(fault.New(fault.Unhealthy, "%s is still queued for %s, and will run there later", p.name(), p.describeLeft()), "iwx-node status")
	}
	if !p.progress.Shown() {
		if slices.ContainsFunc(p.left, func(n cluster.Node) bool { return n.Paused && !slices.Contains(p.absent, n.ID) }) {
			err = p.mentionAbsent(ctx)
		}
		return false, err
	}
	// Show the nodes that are not done yet on the terminal.
	if err := nodestatus.SetContacts(p.ctx, p.server, p.left, p.seq); err != nil {
		return false, err
	}
	lines := []string{fmt.Sprintf("%s: waiting for %s", p.name(), human.Count(len(p.left), "node", "nodes"))}
	width := 0
	for i := range p.left {
		width = max(width, len(p.left[i].Name))
	}
	for i := range p.left {
		n := &p.left[i]
		lines = append(lines, fmt.Sprintf("  %-*s  %d/%d  %s", width, n.Name, n.Status.Done, p.seq, stage(n)))
	}
	p.progress.Show(lines...)
	return false, nil
}

// readLeft sets p.left from a result of the store, and returns its error.
func (p *waiter) readLeft(nodes []cluster.Node, err error) error {
	p.left = slices.DeleteFunc(nodes, func(n cluster.Node) bool { return n.Settled(p.seq) || !p.targets.Include(n.ID, n.Start, p.seq) })
	for i := range p.left {
		p.awaited[p.left[i].ID] = p.left[i].Name
	}
	return err
}

// failed reports whether the node cannot reach the awaited entry: it is halted at it or before it, or its
// queue has failed otherwise. An unreachable node has not failed, nor has a node that is about to retry or skip
// the entry at which it halts.
func (p *waiter) failed(ctx context.Context, n *cluster.Node) (bool, error) {
	if n.QueueState() == cluster.StateUnreachable {
		return false, nil
	}
	if n.Diverged() && n.MaybeLostFrom == 0 {
		return p.staysDiverged(ctx, n.ID)
	}
	blocked := n.Status.Blocked
	if blocked == nil {
		return nodestatus.Queue(n).Severity == condition.Failed, nil
	}
	retryOrdered := n.Retry > n.Status.RetrySeen && n.RetrySeq == blocked.Seq && !n.Paused
	if blocked.Seq > p.seq || n.Status.Running == blocked.Seq && blocked.Hung == nil || retryOrdered {
		return false, nil
	}
	void, err := VoidFor(ctx, p.server.Store, blocked.Seq, n.ID)
	return void == nil && err == nil, err
}

// dropTime is how long a diverged node gets to drop its entries after iwx-queue recover or accept.
const dropTime = 3 * time.Second

// staysDiverged reports whether a node is still diverged after dropTime. Until then, a node that was told to drop
// its entries looks like one that will not send them.
func (p *waiter) staysDiverged(ctx context.Context, id string) (bool, error) {
	return p.server.Wait(ctx, dropTime, func() (bool, error) {
		nodes, err := p.server.Store.Statuses(ctx)
		return !slices.ContainsFunc(nodes, func(n cluster.Node) bool { return n.ID == id && n.Diverged() }), err
	})
}

// VoidFor returns the void record for an entry on a node, nil if there is none.
func VoidFor(ctx context.Context, store *state.Store, seq uint64, node string) (*state.Void, error) {
	voids, err := store.Voids(ctx, seq, seq)
	return VoidOf(voids, node), err
}

// VoidOf returns the void record (skip, done or cancel) of an entry that applies to the node, or nil.
func VoidOf(voids []state.Void, node string) *state.Void {
	return lists.Find(voids, func(v state.Void) bool { return v.Node == "" || v.Node == node })
}

// isRolling reports whether an entry runs on a few nodes at a time; false if it cannot be read.
func (p *waiter) isRolling(seq uint64) bool {
	r, err := p.server.Store.Record(p.ctx, seq)
	if err != nil {
		return false
	}
	targets, err := queue.DecodeTargets(r.Targets)
	return err == nil && targets.Rolling > 0
}

// failure returns the error, with exit code 3 and a hint, that says why a failed node does not finish the
// awaited entry.
func (p *waiter) failure(n *cluster.Node) error {
	blocked := n.Status.Blocked
	if blocked == nil {
		return fault.Hint(fault.New(fault.Unhealthy, "node %s is %s and cannot reach %s", n.Name, n.Status.State, p.name()), "iwx-queue status")
	}
	if blocked.Attempts == 0 {
		return fault.Hint(fault.New(fault.Unhealthy, "node %s cannot continue: %s", n.Name, blocked.Error), "on %s: journalctl -u iwx-queued", n.Name)
	}
	err := fault.New(fault.Unhealthy, "entry %d failed on %s: %s", blocked.Seq, n.Name, blocked.Error)
	if blocked.Hung != nil {
		err = fault.New(fault.Unhealthy, "entry %d is stuck on %s: %s", blocked.Seq, n.Name, blocked.Reason(p.server.Now()))
	}
	if n.Status.State == cluster.StateUnknown {
		err = fault.New(fault.Unhealthy, "entry %d was interrupted on %s, and its outcome is unknown", blocked.Seq, n.Name)
	}
	if p.isRolling(blocked.Seq) {
		err = fault.New(fault.Unhealthy, "%w; no other node will start it until that is fixed", err)
	}
	if blocked.Seq != p.seq {
		err = fault.New(fault.Unhealthy, "node %s cannot reach %s: %w", n.Name, p.name(), err)
	}
	halted := lists.Filter(p.left, func(other cluster.Node) bool { return other.Halted() && other.Status.Blocked.Seq == blocked.Seq })
	return fault.Hint(err, "%s", nodestatus.QueueAtEntry(p.ctx, p.server.Store, n).HintFor(lists.Map(halted, func(n cluster.Node) string { return n.Name })))
}

// late returns the error with the nodes that were not done in time.
func (p *waiter) late(after time.Duration) error {
	if err := p.readLeft(p.server.Store.Statuses(p.ctx)); err != nil || len(p.left) == 0 {
		return err
	}
	if err := nodestatus.SetContacts(p.ctx, p.server, p.left, p.seq); err != nil {
		return err
	}
	return fault.Hint(
		fault.New(fault.TimedOut, "timed out after %s: %s has not finished on %s; it continues in the background", human.Duration(after), p.name(), p.describeLeft()),
		"iwx-queue wait %d", p.seq)
}

// describeLeft names the nodes that are not done, each with its stage.
func (p *waiter) describeLeft() string {
	who := lists.Map(p.left, func(n cluster.Node) string { return fmt.Sprintf("%s (%s)", n.Name, stage(&n)) })
	return human.JoinAtMost(who, 5)
}

// stage returns the state of a node's queue, or what it has not fetched.
func stage(n *cluster.Node) string {
	if c := nodestatus.Queue(n); c.State == cluster.StateFetching {
		return c.Detail
	}
	return n.QueueState()
}
