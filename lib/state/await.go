package state

import (
	"context"
	"fmt"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// After a restore, or after a node was found past this manager's log, the
// manager waits: records of the node may belong before anything new. The node's
// column awaited holds the first such record.

// MayAppend fails with code Busy while a new entry would prevent this manager
// from taking back records that it lost and a member has. Append and the other
// methods that add to the log check this themselves; MayAppend is for callers
// that do something else first.
func (s *Store) MayAppend(ctx context.Context) error {
	return s.view(ctx, func(t *tx) error { return t.mayAppend() })
}

func (t *tx) mayAppend() error { return t.mayDo("queue") }

// mayDo fails as MayAppend does, and if this manager was replaced. do is the action, for the error.
func (t *tx) mayDo(do string) error {
	if err := t.replaced(); err != nil {
		return err
	}
	return t.recovered(do)
}

// recovered fails with code Busy while a member may have records that this manager lost.
func (t *tx) recovered(do string) error {
	nodes, err := t.statuses(`membership = 'member' AND awaited > 0
		AND NOT EXISTS (SELECT 1 FROM log WHERE log.seq >= node.awaited AND log.kind <> ?)`, queue.KindEpoch)
	if err != nil || len(nodes) == 0 {
		return err
	}
	n := &nodes[0]
	if n.Diverged() {
		return fault.Hint(fault.New(fault.Busy, "cannot %s yet: node %s has entries from %d on that this manager lost, and new entries would replace them", do, n.Name, n.Awaited),
			"take them back: iwx-queue recover\nor give them up: iwx-queue accept %s", n.Name)
	}
	var names []string
	for i := range nodes {
		if !nodes[i].Diverged() {
			names = append(names, nodes[i].Name)
		}
	}
	have := "node " + n.Name + " has"
	if total := len(names); total > 1 {
		if total > 3 {
			names = append(names[:3], "…")
		}
		have = fmt.Sprintf("%d nodes (%s) have", total, strings.Join(names, ", "))
	}
	return fault.Hint(fault.New(fault.Busy, "cannot %s yet: %s not connected since this manager was restored, and may have entries that it lost; new entries would replace them", do, have),
		"wait for the nodes, then: iwx-queue recover\nor give up the entries that %[1]s may have: iwx-queue accept %[1]s\nor, if it is gone for good: iwx-node delete %[1]s", n.Name)
}

// SaveSyncState records how a node's position relates to this log, at the first poll of the
// node's daemon and when that has changed. It reports whether anything is new. It drops what
// is saved about a log that the node no longer has. Repeating it is safe.
func (s *Store) SaveSyncState(ctx context.Context, id string, state cluster.SyncState) (changed bool, err error) {
	err = s.update(ctx, func(t *tx) error {
		t.observe()
		nodes, err := t.statuses(`id = ?`, id)
		if err != nil || len(nodes) == 0 {
			return err
		}
		n := &nodes[0]
		follows := state.Trouble == ""
		diverged := state.Trouble == cluster.TroubleDiverged || state.Trouble == cluster.TroubleRewound
		changed = n.Awaited != state.Awaited || diverged && n.Status.State != state.Trouble
		if follows && (n.Tail.Last.Seq > 0 || n.Tail.Accepted) {
			changed = true
			if err := t.forgetTail(id, cluster.Tail{}); err != nil {
				return err
			}
		}
		if follows {
			back, err := t.noteWentBack(n, state.Received, state.Seen)
			if err != nil {
				return err
			}
			// It fetches again what came after.
			changed = changed || back || max(n.Status.Head, n.Fetched) > state.Received
			n.Status.Head, n.Fetched = min(n.Status.Head, state.Received), min(n.Fetched, state.Received)
		}
		rekeyed, err := t.changes(`UPDATE node SET shares_key = ?1 WHERE id = ?2 AND shares_key <> ?1`, state.SharesKey, id)
		if err == nil && rekeyed {
			err = t.endTransferKeys(id)
		}
		if err != nil {
			return err
		}
		proves, err := t.changes(`UPDATE node SET proves = 1 WHERE id = ? AND proves = 0 AND ?`, id, state.Proves)
		if err != nil {
			return err
		}
		mails, err := t.changes(`UPDATE node SET serves_mail = ?1 WHERE id = ?2 AND serves_mail <> ?1`, state.Mail, id)
		if err != nil {
			return err
		}
		changed = changed || rekeyed || proves || mails
		if !changed {
			return nil
		}
		if diverged {
			n.Status.State = state.Trouble
			n.Status.Disown(state.Awaited)
		}
		if err := t.exec(`UPDATE node SET awaited = ?, fetched = ? WHERE id = ?`, state.Awaited, n.Fetched, id); err != nil {
			return err
		}
		return t.saveStatus(id, state.Seen, n.Status)
	})
	return changed, err
}

// noteWentBack records that a node which had done more is done only with entries
// up to done: it was restored to an older state. It reports whether that is the
// case.
func (t *tx) noteWentBack(n *cluster.Node, done uint64, at time.Time) (bool, error) {
	if done >= n.Status.Done || n.Diverged() {
		return false, nil
	}
	back := cluster.WentBack{From: n.Status.Done, To: done, At: at.UnixMilli()}
	if n.WentBack != nil && n.WentBack.From > n.Status.Done {
		back.From = n.WentBack.From // it has not caught up
	}
	return true, t.exec(`UPDATE node SET went_back = ? WHERE id = ?`, jsonText{back}, n.ID)
}
