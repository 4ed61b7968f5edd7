// Package receive carries out a push on a node, or on a manager that catches up, and gets its secrets there.
package receive

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/input"
)

// Delivery is one attempt of a node at a push.
type Delivery struct {
	Op             queue.OpID
	Push           *queue.Push
	Stdin          []byte // of the entry
	IsFirstAttempt bool

	Shell func(line string, isSilent bool) error // runs the check or the reload, if necessary without showing its output
	Out   io.Writer                              // for the list of replaced files
}

// install fetches the secrets of a push, and installs it. The output of its commands may quote a secret, so that is dropped.
func (d Delivery) install(ctx context.Context, server *local.Server, op queue.OpID, push *queue.Push) error {
	isSilent := push.HasSecrets()
	push, err := newSecretFetcher(server).fill(ctx, op.Seq, push)
	if err != nil {
		return err
	}
	shell := func(line string) error { return d.Shell(line, isSilent) }
	return Here(ctx, server).Install(ctx, op, push, shell, d.Out)
}

// lockFiles waits until nothing else installs pushed files on this server.
func lockFiles(ctx context.Context, server *local.Server) (unlock func(), err error) {
	if err := atomicfile.MkdirAll(server.Replaced, 0o700); err != nil {
		return nil, err
	}
	lock, err := input.Wait(ctx, func() (*os.File, error) { return flock.Dir(server.Replaced, flock.Lock) })
	if err != nil {
		return nil, err
	}
	return func() { lock.Close() }, nil
}

// Push carries out a push on this server. Repeating it is safe, even after a crash: it records the op id of the entry
// last, and does nothing once that is recorded.
func Push(ctx context.Context, server *local.Server, d Delivery) error {
	// All processes of an entry share its op id. The digest tells a second push from a repetition of the first.
	args, _ := d.Push.Args()
	digest := sha256.Sum256(fmt.Appendf(nil, "%q%s", args, d.Stdin))
	if done, err := server.Store.OpDone(ctx, d.Op, digest); done || err != nil {
		return err
	}
	unlock, err := lockFiles(ctx, server)
	if err != nil {
		return err
	}
	defer unlock()
	node := Here(ctx, server)
	if err := node.Prune(time.Duration(server.Config.Queue.HistoryDays)*24*time.Hour, server.Now()); err != nil {
		server.Warnf("cannot remove old copies of replaced files: %v", err)
	}
	own, err := node.OwnVersion(d.Op)
	if err != nil {
		return err
	}
	if own != nil {
		err = d.install(ctx, server, d.Op, own)
	} else {
		err = installOrFallBack(ctx, server, d)
	}
	if err != nil {
		return err
	}
	return server.Store.RecordOp(ctx, d.Op, digest, server.Now())
}

// Here returns this server as a receiver of pushes.
func Here(ctx context.Context, server *local.Server) install.Node {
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
	fallback := sync.OnceValue(func() *baseline.Fallback { return findFallback(ctx, server, op, push) })

	// A retry goes straight to the correction, since the check may have run into the time limit.
	var failure error
	if d.IsFirstAttempt || fallback().Correction == nil {
		failure = d.install(ctx, server, op, push)
		if failure == nil || ctx.Err() != nil {
			return failure
		}
	}
	if correction := fallback().Correction; correction != nil {
		server.Printf("installing entry %d in place of this push\n", correction.Seq)
		failure = d.install(ctx, server, correction.OpID, correction.Push)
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
		return d.install(ctx, server, op, push)
	}
	if remainder == nil {
		return failure
	}
	server.Printf("trying again with the newest version of each file\n")
	return d.install(ctx, server, op, remainder)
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
