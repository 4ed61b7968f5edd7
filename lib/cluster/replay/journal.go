package replay

import (
	"context"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
)

// Journal is the part of a node's state that must survive a crash. A method that changes it
// returns when the change is on the disk.
type Journal interface {
	// Load returns what the journal holds.
	Load(ctx context.Context) (*Saved, error)
	// Ahead returns up to limit records that are not settled, in order.
	Ahead(ctx context.Context, limit int) ([]Pending, error)
	// Command returns the text of an entry. An error that wraps
	// queue.ErrNewer means that a newer iwx wrote it.
	Command(ctx context.Context, seq uint64) (*queue.Command, error)
	// Commit writes the changes in one transaction.
	Commit(ctx context.Context, c *Changes) error
	// Unreported returns up to limit attempts that ended after the one
	// numbered after, and the number of the last of them; fewer when their
	// output is large.
	Unreported(ctx context.Context, after int64, limit int) ([]cluster.Attempt, int64, error)
	// Signed returns the received records from number first on, up to the first with a
	// signature; none if there is none.
	Signed(ctx context.Context, first uint64) (*queue.Page, error)
	// EpochBegan returns the number of the record with which the last epoch began; 0 if there is none.
	EpochBegan(ctx context.Context) (uint64, error)
	// Before returns the number of the last attempt before those at the records from first
	// on, for ReportAfter.
	Before(ctx context.Context, first uint64) (int64, error)
	// Drop removes the records from number first on, and the effect of the void records among
	// them. It returns the new content. While one of them runs, it does nothing and returns nil.
	Drop(ctx context.Context, first uint64) (*Saved, error)
}

// Saved is the content of a journal when the daemon starts.
type Saved struct {
	State      State            // without Ahead
	Position   queue.Position   // of the last received record
	Open       *Open            // the attempt under way, with State.Phase Running
	Blocked    *cluster.Blocked // of an entry that failed and is not settled
	Reported   int64            // the last attempt that the manager has
	Orders     cluster.Orders   // as last received
	Epoch      uint64           // the highest of a manager
	AnsweredAt time.Time        // of the manager's last answer; zero: none
}

// Open is an attempt without an end in the journal.
type Open struct {
	cluster.Attempt
	Boot string // the boot id under which it was begun
}

// Changes are the changes of one step. Zero fields change nothing.
type Changes struct {
	Records   []queue.Record   // received and verified
	Sig       []byte           // the signature over the last of them
	Ended     *cluster.Attempt // with its result and output
	NotBegun  *cluster.Attempt // to remove: its command was never started
	Settled   uint64
	Begun     *Open
	RetryAt   time.Time // stored with Ended and Begun
	RetrySeen uint64
	Reported  int64
}

// Describe decodes a record into the form that State.Step uses. node is this node's id, and start its first
// own entry. void is the disposition of the void record that names the record, "" if there is none.
func Describe(r *queue.Record, node string, start uint64, void queue.Disposition) Pending {
	p := Pending{OpID: r.OpID, Void: void, Erased: r.Erased}
	if r.Done {
		p.Void = queue.Completed
	}
	targets, err := queue.DecodeTargets(r.Targets)
	if err != nil || !r.Kind.Known() {
		p.Unreadable = true
		return p
	}
	p.Addressed = r.Kind == queue.KindCommand && targets.Include(node, start, r.Seq)
	if r.Body == nil || r.Kind == queue.KindCommand && !p.Addressed { // the text is for other nodes
		return p
	}
	switch r.Kind {
	case queue.KindCommand:
		var c *queue.Command
		c, err = queue.DecodeCommand(r.Body)
		p.Rerun = err == nil && c.Rerun
	case queue.KindVoid:
		_, err = queue.DecodeVoid(r.Body)
	case queue.KindEpoch:
		_, err = queue.DecodeEpoch(r.Body)
	}
	p.Unreadable = err != nil
	return p
}
