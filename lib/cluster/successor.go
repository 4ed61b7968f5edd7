package cluster

import (
	"context"
	"fmt"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// Successor is the manager that has replaced this one, as after a restore on another machine. The proof
// is a record of a later epoch that a node has, or the other manager's Claim. A manager with a
// successor serves nothing, neither nodes nor clients, and queues nothing.
type Successor struct {
	OwnEpoch uint64    // the epoch of this manager
	Epoch    uint64    // the epoch that the node follows
	Node     string    // its name; "": another server answered as the manager at the quorum IP
	Reason   string    // why that epoch began: "restored from the backup of ..."; "" if the node did not send it
	At       time.Time // after a switchover: a moment before the standby's last copy began

	HandedOver bool // in a switchover, so nothing is left only on this server
}

// Switching reports whether the other manager is only about to replace this one: the standby asked for that, and copies
// what it lacks. Only the standby is answered then. The record of it goes if the standby gives up.
func (s *Successor) Switching() bool { return s != nil && s.Epoch == s.OwnEpoch }

// String returns the reason as a sentence.
func (s *Successor) String() string {
	if s.Switching() {
		return fmt.Sprintf("node %s is taking over from this manager", s.Node)
	}
	if s.Node == "" {
		return "this manager was replaced: " + s.Reason
	}
	text := fmt.Sprintf("this manager was replaced: its queue is in epoch %d, but node %s follows a restored manager in epoch %d", s.OwnEpoch, s.Node, s.Epoch)
	if s.Reason != "" {
		text += " (" + s.Reason + ")"
	}
	return text
}

// ReplacedHint has the commands for a manager that was replaced.
const ReplacedHint = "make it the standby, and merge its mail and files: iwx-standby rejoin\nor undo its setup, after which they cannot be merged: iwx-cluster-setup reset --force\nor, if this server was rolled back and there is no other manager: iwx-cluster-setup restore BACKUP --force"

// Err returns that as an error with the exit code and ReplacedHint, nil if there is none.
func (s *Successor) Err(code fault.Code) error {
	if s == nil {
		return nil
	}
	if s.Switching() {
		return fault.Hint(fault.New(code, "%s", s), "once that has finished, run this on the manager (%s, or this server if nothing changed): iwx-cluster-setup status", s.Node)
	}
	return fault.Hint(fault.New(code, "%s", s), ReplacedHint)
}

// Fence verifies and saves a node's proof that it follows a manager of a later epoch. It refuses
// records that the log key has not signed. Repeating it is safe.
//
// If this manager was restored after that epoch began, it has replaced the other one: the backup
// is older than an earlier restore. It then begins an epoch above that of the node.
func (m *Manager) Fence(ctx context.Context, id string, req *TailRequest) error {
	m.fencing.Lock() // the proofs of several nodes begin one new epoch
	defer m.fencing.Unlock()
	v := m.view.Load()
	n, err := v.member(id)
	if err == nil {
		err = req.check()
	}
	if err != nil {
		return err
	}
	page := queuePage(req.Page, req.Sig)
	if len(page.Records) == 0 {
		return Refuse(RefusedMalformed, "", "the proof of a later epoch contains no record")
	}
	last := page.Records[len(page.Records)-1].Position()
	if last.Epoch <= v.epoch {
		return Refuse(RefusedMalformed, "", "epoch %d is not later than this manager's, %d", last.Epoch, v.epoch)
	}
	if err := pki.VerifyHead(v.id.LogKey, Head(v.id.ClusterID, last), page.Sig); err != nil {
		return Refuse(RefusedMalformed, "", "the proof of epoch %d: %v", last.Epoch, err)
	}
	// Find out whether this manager's epoch began after the node's, whose epoch record is the first of the
	// page.
	oursIsLater, reason := false, ""
	if first := &page.Records[0]; first.Kind == queue.KindEpoch {
		if theirs, err := queue.DecodeEpoch(first.Body); err == nil && page.Verify(theirs.Parent) == nil {
			began, err := m.Store.EpochBegan(ctx)
			if err != nil {
				return err
			}
			oursIsLater, reason = wait.SurelyLater(began, TimeFromMillis(theirs.At), m.Now()), theirs.Reason
		}
	}
	if oursIsLater {
		epoch, err := m.Store.BeginEpoch(ctx, last.Epoch, fmt.Sprintf("nodes had followed epoch %d", last.Epoch), m.Now().UnixMilli())
		if err != nil {
			return err
		}
		m.Log.Warn("the nodes have seen a later epoch than the restored backup", "theirs", last.Epoch, "new", epoch)
		return m.Refresh(ctx)
	}
	successor := Successor{OwnEpoch: v.epoch, Epoch: last.Epoch, Node: n.Name, Reason: reason, At: m.Now()}
	if err := m.Store.SaveSuccessor(ctx, successor); err != nil {
		return err
	}
	m.Log.Error(successor.String(), "remedy", ReplacedHint)
	return m.Refresh(ctx)
}

// Successor returns the manager that has replaced this one, nil if none has.
func (m *Manager) Successor() *Successor {
	if successor := m.view.Load().successor; !successor.Switching() {
		return successor
	}
	return nil
}
