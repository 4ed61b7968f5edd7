package pushes

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/state"
)

// Delivery is one attempt of a node at a push.
type Delivery struct {
	Op             queue.OpID
	Push           *queue.Push
	Stdin          []byte // of the entry
	IsFirstAttempt bool

	Shell func(line string) error // runs the check or the reload
	Out   io.Writer               // for the list of replaced files
}

// Receive carries out a push on this server. Repeating it is safe, even after a crash: it records the op id of the entry
// last, and does nothing once that is recorded.
func Receive(ctx context.Context, server *local.Server, d Delivery) error {
	// All processes of an entry share its op id. The digest tells a second push from a repetition of the first.
	args, _ := d.Push.Args()
	digest := sha256.Sum256(fmt.Appendf(nil, "%q%s", args, d.Stdin))
	if done, err := server.Store.OpDone(ctx, d.Op, digest); done || err != nil {
		return err
	}
	node := Receiver(ctx, server)
	if err := node.Prune(time.Duration(server.Config.Queue.HistoryDays)*24*time.Hour, server.Now()); err != nil {
		server.Warnf("cannot remove old copies of replaced files: %v", err)
	}
	own, err := node.OwnVersion(d.Op)
	if err != nil {
		return err
	}
	if own != nil {
		err = node.Install(ctx, d.Op, own, d.Shell, d.Out)
	} else {
		err = installOrFallBack(ctx, server, d)
	}
	if err != nil {
		return err
	}
	return server.Store.RecordOp(ctx, d.Op, digest, server.Now())
}

// Receiver returns this server as a receiver of pushes.
func Receiver(ctx context.Context, server *local.Server) install.Node {
	voidOf := func(op queue.OpID) *state.Void {
		void, _ := await.VoidFor(ctx, server.Store, op.Seq, server.Identity.NodeID) // After an error, the undo fails.
		return void
	}
	return install.Node{
		Paths:  server.Paths,
		Start:  server.Identity.Start,
		Passed: func(op queue.OpID) bool { return voidOf(op) != nil },
		Done: func(op queue.OpID) bool {
			void := voidOf(op)
			return void != nil && void.Disposition == queue.Completed
		},
	}
}

// installOrFallBack installs a push. If that fails, it looks in the log for a correction, and a new node does not halt
// for files that are out of date anyway.
func installOrFallBack(ctx context.Context, server *local.Server, d Delivery) error {
	op, push := d.Op, d.Push
	node := Receiver(ctx, server)
	fallback := sync.OnceValue(func() *baseline.Fallback { return findFallback(ctx, server, op, push) })

	// A retry goes straight to the correction, since the check may have run into the time limit.
	var failure error
	if d.IsFirstAttempt || fallback().Correction == nil {
		failure = node.Install(ctx, op, push, d.Shell, d.Out)
		if failure == nil || ctx.Err() != nil {
			return failure
		}
	}
	if correction := fallback().Correction; correction != nil {
		server.Printf("installing entry %d in place of this push\n", correction.Seq)
		failure = node.Install(ctx, correction.OpID, correction.Push, d.Shell, d.Out)
		isExplicit := slices.Contains(correction.Push.Corrects, op.Seq)
		if failure == nil || isExplicit {
			return failure
		}
	}
	if !fallback().Inherited || ctx.Err() != nil {
		return failure
	}
	remainder, isObsolete := fallback().Remainder()
	if isObsolete { // Commands may still need the files.
		server.Printf("this push is superseded, so its files are installed without the check and the reload\n")
		push.Check, push.Reload = "", ""
		return node.Install(ctx, op, push, d.Shell, d.Out)
	}
	if remainder == nil {
		return failure
	}
	server.Printf("trying again with the newest version of each file\n")
	return node.Install(ctx, op, remainder, d.Shell, d.Out)
}

// findFallback reads the entries that follow a push. If the log cannot be read, there is no fallback.
func findFallback(ctx context.Context, server *local.Server, op queue.OpID, push *queue.Push) *baseline.Fallback {
	self := server.Identity
	f := &baseline.Fallback{Failed: &baseline.Entry{OpID: op, Push: push}, Inherited: op.Seq < self.Start}
	_ = server.Store.Commands(ctx, state.EntryFilter{After: op.Seq - 1}, func(e *baseline.Entry, voids []state.Void) bool {
		if e.Seq == op.Seq {
			f.Failed.Targets = e.Targets
		} else if await.VoidOf(voids, self.NodeID) == nil {
			f.Append(e)
		}
		return true
	})
	return f
}
