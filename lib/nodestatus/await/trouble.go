package await

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/condition"
	"iwx/lib/nodestatus"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// maxWarnings limits the warnings of one wait.
const maxWarnings = 10

// mention warns about what has gone wrong with the entries from p.first to p.seq, beyond the error of the wait: nodes that
// skipped one or have left, attempts that failed, and processes that were killed. With p.mustRun, it fails if an entry
// was cancelled, or skipped on a node.
func (p *waiter) mention(ctx context.Context) error {
	store := p.server.Store
	voids, err := store.Voids(ctx, p.first, p.seq)
	if err != nil {
		return err
	}
	attempts, err := store.TroubledAttempts(ctx, p.first, p.seq)
	if err != nil {
		return err
	}
	nodes, err := store.Positions(ctx)
	if err != nil {
		return err
	}
	nodes = lists.Filter(nodes, func(n cluster.Node) bool { return p.targets.Include(n.ID, n.Start, p.seq) })

	affected := map[string][]string{} // the names of nodes, by a message with a place for them
	var messages []string
	add := func(name, before, after string) {
		message := before + "\x00" + after
		if affected[message] == nil {
			messages = append(messages, message)
		}
		affected[message] = lists.AppendNew(affected[message], name)
	}
	for _, id := range slices.Sorted(maps.Keys(p.awaited)) {
		if !slices.ContainsFunc(nodes, func(n cluster.Node) bool { return n.ID == id }) {
			add(p.awaited[id], "stopped waiting for ", ": no longer in the cluster")
		}
	}
	var unrun error
	skips := map[uint64]int{}
	for _, v := range voids {
		n := lists.Find(nodes, func(n cluster.Node) bool { return n.ID == v.Node })
		switch {
		case v.Disposition == queue.Cancelled && p.mustRun:
			unrun = notRun(v.Seq, "was cancelled before all nodes had run it")
		case v.Disposition == queue.Cancelled:
			p.server.Warnf("entry %d was cancelled by %s", v.Seq, v.Who)
		case n != nil:
			if ran, err := hasSucceeded(ctx, store, &v); err != nil {
				return err
			} else if ran { // before it learned of the void record
				continue
			}
			add(n.Name, fmt.Sprintf("entry %d was marked as %s on ", v.Seq, v.Disposition), " by "+v.Who)
			if v.Disposition == queue.Skipped && p.mustRun {
				unrun = notRun(v.Seq, "has not run on every node")
				if skips[v.Seq]++; skips[v.Seq] == len(nodes) {
					unrun = notRun(v.Seq, "was skipped on every node")
				}
			}
		}
	}
	for _, a := range attempts {
		n := lists.Find(nodes, func(n cluster.Node) bool { return n.ID == a.Node })
		switch {
		case n == nil, p.reported == n.ID && !n.Settled(a.Seq):
		case a.Outcome == cluster.OutcomeDone:
			add(n.Name, fmt.Sprintf("entry %d on ", a.Seq), ": "+a.Note)
		case !n.Settled(a.Seq):
			add(n.Name, fmt.Sprintf("entry %d failed on ", a.Seq), ": "+replay.Cause(&a.Attempt))
		case p.mustRun && !p.retried && VoidOf(lists.Filter(voids, func(v state.Void) bool { return v.Seq == a.Seq }), n.ID) == nil:
			add(n.Name, fmt.Sprintf("entry %d only succeeded on ", a.Seq), " after a failed attempt: "+replay.Cause(&a.Attempt))
		}
	}
	for _, message := range messages[:min(len(messages), maxWarnings)] {
		before, after, _ := strings.Cut(message, "\x00")
		p.server.Warnf("%s%s%s", before, human.JoinAtMost(affected[message], 12), after)
	}
	if more := len(messages) - maxWarnings; more > 0 {
		p.server.Warnf("and %d more; see iwx-queue history", more)
	}
	return unrun
}

func notRun(seq uint64, why string) error {
	return fault.Hint(fault.New(fault.Unhealthy, "entry %d %s", seq, why), "iwx-queue show %d", seq)
}

// hasSucceeded reports whether the node of a void record has run the entry successfully all the same.
func hasSucceeded(ctx context.Context, store *state.Store, v *state.Void) (bool, error) {
	last, err := store.Attempts(ctx, state.AttemptFilter{Nodes: []string{v.Node}, Seq: v.Seq, Limit: 1, Brief: true})
	return len(last) > 0 && last[0].Outcome == cluster.OutcomeDone, err
}

// mentionAbsent names the nodes that will not get to the entry for the time being, once each. A terminal shows them anyway.
func (p *waiter) mentionAbsent(ctx context.Context) error {
	if p.progress.Shown() {
		return nil
	}
	err := p.readLeft(p.server.Store.Statuses(ctx))
	var absent []string
	for i := range p.left {
		if n := &p.left[i]; !isAtWork(n) && !slices.Contains(p.absent, n.ID) {
			absent, p.absent = append(absent, fmt.Sprintf("%s (%s)", n.Name, stage(n))), append(p.absent, n.ID)
		}
	}
	if absent != nil {
		p.server.Notef("%s is waiting for %s", p.name(), human.JoinAtMost(absent, 12))
	}
	return err
}

// mentionHeldUp names the nodes that will not get to the entry without help. The entry is queued whatever happens here,
// so an error only costs the notes.
func (p *waiter) mentionHeldUp() {
	nodes, _ := p.server.Store.Unsettled(p.ctx, p.seq)
	names := map[string][]string{}
	for i := range nodes {
		n, why := &nodes[i], ""
		switch blocked := n.Status.Blocked; {
		case !p.targets.Include(n.ID, n.Start, p.seq):
		case n.Paused:
			why = "paused; see iwx-queue resume"
		case !n.SilentSince.IsZero() && !n.Status.Once:
			why = "unreachable; see iwx-node status"
		case blocked != nil && n.Retry > n.Status.RetrySeen: // It is about to try again, as after a corrected push.
		case blocked != nil:
			if void, _ := VoidFor(p.ctx, p.server.Store, blocked.Seq, n.ID); void == nil && blocked.Seq < cmp.Or(p.first, p.seq+1) {
				why = fmt.Sprintf("halted at entry %d; see iwx-queue show %[1]d", blocked.Seq)
			}
		case nodestatus.Queue(n).Severity == condition.Failed:
			why = n.QueueState() + "; see iwx-node status"
		}
		if why != "" {
			names[why] = append(names[why], n.Name)
		}
	}
	for _, why := range slices.Sorted(maps.Keys(names)) {
		p.server.Notef("entry %d is held up on %s: %s", p.seq, human.JoinAtMost(names[why], 12), why)
	}
}

// isAtWork reports whether a node replays entries if it can.
func isAtWork(n *cluster.Node) bool { return n.QueueState() != cluster.StateUnreachable && !n.Paused }
