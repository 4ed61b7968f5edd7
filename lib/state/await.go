package state

import (
	"context"
	"fmt"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
)

// After a restore, or after a node was found past this manager's log, the
// manager waits: records of the node may belong before anything new. The node's
// column awaited holds the first such record.

// givesWay is SQL for a record of the log that a recovery can move out of the way of lost records: an epoch record
// (kind 3), or a void record (2) of the present epoch, such as those with which an earlier recovery has cancelled commands.
const givesWay = `(log.kind = 3 OR log.kind = 2 AND log.epoch = (SELECT max(epoch) FROM epoch))`

// MayAppend fails with code Busy while a new entry would prevent this manager
// from taking back records that it lost and a member has. Append and the other
// methods that add to the log check this themselves; MayAppend is for callers
// that do something else first.
func (s *Store) MayAppend(ctx context.Context) error {
	return s.view(ctx, func(t *tx) error { return t.mayAppend() })
}

func (t *tx) mayAppend() error { return t.mayDo("queue") }

// mayDo fails as MayAppend does, and if this manager was replaced. action is a verb for the error.
func (t *tx) mayDo(action string) error {
	if err := t.checkNotReplaced(); err != nil {
		return err
	}
	return t.checkRecovered(action)
}

// checkRecovered fails with code Busy while a member may have records that this manager lost, and no entry
// has taken their place yet. action is a verb for the error, such as "queue".
func (t *tx) checkRecovered(action string) error {
	nodes, err := t.statuses(`membership = 'member' AND awaited > 0
		AND NOT EXISTS (SELECT 1 FROM log WHERE log.seq >= node.awaited AND NOT ` + givesWay + `)`)
	if err != nil || len(nodes) == 0 {
		return err
	}
	n := &nodes[0]
	if n.Diverged() {
		return fault.Hint(fault.New(fault.Busy, "cannot %s yet: node %s has entries from %d onwards that this manager lost, and new entries would replace them", action, n.Name, n.MaybeLostFrom),
			"recover them: iwx-queue recover\nor discard them: iwx-queue accept %s", n.Name)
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
	return fault.Hint(fault.New(fault.Busy, "cannot %s yet: %s not connected since this manager was restored, and may have entries that it lost; new entries would replace them", action, have),
		"wait for the nodes, then run: iwx-queue recover\nor discard any entries on %[1]s: iwx-queue accept %[1]s\nor, if it is gone for good: iwx-node delete %[1]s", n.Name)
}

// SaveSyncState records how a node's position relates to this log, and its protocol.
// changed reports whether any of that is new. Repeating it is safe. It fails with cluster.ErrOutdatedView if the
// position was compared with the log of another epoch.
func (s *Store) SaveSyncState(ctx context.Context, id string, state cluster.SyncState) (changed bool, err error) {
	err = s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		nodes, err := t.statuses(`id = ?`, id)
		if err != nil || len(nodes) == 0 {
			return err
		}
		epoch, err := t.epoch()
		if err != nil {
			return err
		}
		if state.Epoch != 0 && state.Epoch != epoch {
			return cluster.ErrOutdatedView
		}
		n := &nodes[0]
		follows := state.Trouble == ""
		diverged := state.Trouble == cluster.TroubleDiverged || state.Trouble == cluster.TroubleRewound
		changed = n.MaybeLostFrom != state.MaybeLostFrom || diverged && n.Status.State != state.Trouble
		// The node follows this log again: drop the records that it had sent of another one.
		if follows && (n.Tail.Last.Seq > 0 || n.Tail.Head > 0 || n.Tail.Accepted) {
			changed = true
			if err := t.forgetTail(id, cluster.Tail{}); err != nil {
				return err
			}
		}
		// The node's status cannot say how long its tail is, because it may be from the backup.
		if state.HasTail && n.Tail.Head != state.Received {
			changed = true
			n.Tail.Head = state.Received
			if err := t.setTail(id, n.Tail); err != nil {
				return err
			}
		}
		if follows {
			wentBack, err := t.noteWentBack(n, state.Received, state.Seen)
			if err != nil {
				return err
			}
			// If the node has fewer records than recorded, it fetches the rest again.
			changed = changed || wentBack || max(n.Status.Head, n.Fetched) > state.Received
			n.Status.Head, n.Fetched = min(n.Status.Head, state.Received), min(n.Fetched, state.Received)
		}
		// In a state of the first release, all nodes still know the manager's key for zone transfers.
		rekeyed, err := t.changes(`UPDATE node SET shares_key = 0 WHERE id = ? AND shares_key`, id)
		if err == nil && rekeyed {
			err = t.endTransferKeys(id)
		}
		if err != nil {
			return err
		}
		upgraded, err := t.saveProtocol(id, state.Protocol)
		if err != nil {
			return err
		}
		changed = changed || rekeyed || upgraded
		if !changed {
			return nil
		}
		if diverged {
			n.Status.State = state.Trouble
			n.Status.DropEntriesFrom(state.MaybeLostFrom)
		}
		if err := t.exec(`UPDATE node SET awaited = ?, fetched = ? WHERE id = ?`, state.MaybeLostFrom, n.Fetched, id); err != nil {
			return err
		}
		return t.saveStatus(id, state.Seen, n.Status)
	})
	return changed, err
}

// noteWentBack compares done, the node's present position, with the one that it reported before. If done is
// lower, the node was restored to an older state: noteWentBack records that, and returns true.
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
