package entries

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"syscall"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

// RunHereFirst runs a command on this server, and queues it for the batch's nodes if it succeeds. run starts it with the
// given variables, calls started with its process ID, and returns its exit code. If RunHereFirst returns an exit code
// other than 0, it has said why nothing was queued.
//
// The command is held while it runs, so that it is not lost in a crash.
func (b *Batch) RunHereFirst(ctx context.Context, command *queue.Command,
	run func(variables []string, started func(pid int)) (fault.Code, error),
) (fault.Code, error) {
	server := b.Server
	body, err := command.Encode()
	if err != nil {
		return 0, err
	}
	if err := b.queueUsersFirst(ctx); err != nil {
		return 0, err
	}
	id, err := server.Store.Hold(ctx, state.Held{Targets: b.Targets, Body: body, PID: os.Getpid(), Boot: held.ProcessKey(os.Getpid()), At: server.Now()})
	if err != nil {
		return 0, fault.WithCode(err, fault.Internal)
	}
	if b.Targets.Scope == queue.ScopeNodes {
		server.Notef("running on this server (%s) first, then on %s; iwx-queue add leaves out the manager", server.Identity.Name, NameList(b.Nodes))
	}
	detached := context.WithoutCancel(ctx) // The outcome is saved even if a signal has ended the command.
	variables := Variables(ctx, server, HeldName(id))
	began, took := server.Now(), wait.Stopwatch()
	status, err := run(variables, func(pid int) {
		// The command can outlive this process. Save its own, so that nobody releases it before it ends.
		if err := server.Store.Started(detached, id, pid, held.ProcessKey(pid)); err != nil {
			server.Warnf("cannot record the process ID of %s: %v", HeldName(id), err)
		}
	})

	// If the held command is gone, iwx-queue stop has ended it: queue nothing, whatever its exit code.
	if _, findErr := FindHeld(detached, server, id); fault.CodeOf(findErr) == fault.Failed && err == nil {
		server.Notef("iwx-queue: the command was stopped on this server, so nothing was queued")
		return cmp.Or(status, 128+fault.Code(syscall.SIGTERM)), nil
	}

	// An interrupted command may have done part of its work, so it stays in sight. A signal from the terminal can end the
	// command before this process has noticed it.
	signal := syscall.Signal(status - 128)
	if status != 0 && (ctx.Err() != nil || signal == syscall.SIGHUP || signal == syscall.SIGINT) {
		server.Notef("iwx-queue: the command was interrupted on this server, so nothing was queued")
		server.Hint(held.Hint(&state.Held{ID: id}))
		return status, nil
	}

	// After a failure, forget the held command.
	if err != nil || status != 0 {
		if err := server.Store.Cancel(detached, id); err != nil {
			server.Warnf("cannot cancel %s: %v", HeldName(id), err)
		}
		if err != nil {
			return 0, err
		}
		server.Notef("iwx-queue: the command failed on this server (exit %d), so nothing was queued", status)
		return status, nil
	}

	// After a success, it gets its number in the queue.
	ran := &state.Attempt{Node: server.Identity.NodeID, Attempt: cluster.Attempt{
		Attempt: 1, Outcome: cluster.OutcomeDone,
		Started: began.UnixMilli(), Ended: server.Now().UnixMilli(), Duration: took().Microseconds(),
	}}
	b.First, err = server.Store.Release(detached, id, command.Sensitive, ran)
	if err != nil {
		return 0, fault.Hint(fault.New(fault.Internal, "the command succeeded here but could not be queued for the nodes: %w", err),
			"once that is fixed: iwx-queue release %s", HeldName(id))
	}
	server.Poke()
	b.announce(ctx, fmt.Sprintf("queued as %d", b.First.Seq))
	return 0, nil
}

// Release queues a held command whose run was cut short, and returns its number and its targets.
func Release(ctx context.Context, server *local.Server, id int64) (queue.OpID, queue.Targets, error) {
	h, err := idleHeld(ctx, server, id)
	if err != nil {
		return queue.OpID{}, queue.Targets{}, err
	}
	command, err := queue.DecodeCommand(h.Body)
	if err != nil {
		return queue.OpID{}, queue.Targets{}, err
	}
	op, err := server.Store.Release(ctx, h.ID, command.Sensitive, nil)
	if err != nil {
		return queue.OpID{}, queue.Targets{}, err
	}
	server.Poke()
	server.Notef("released %s as %d: %s", HeldName(h.ID), op.Seq, command)
	return op, h.Targets, nil
}

// cancelHeld discards a held command.
func cancelHeld(ctx context.Context, server *local.Server, id int64, yes bool) error {
	h, err := idleHeld(ctx, server, id)
	if err != nil {
		return err
	}
	if err := server.Confirm(yes, "cancel %s (%s)?", HeldName(id), CommandLine(h.Body)); err != nil {
		return err
	}
	if err := server.Store.Cancel(ctx, id); err != nil {
		return err
	}
	server.Notef("cancelled %s: it was not queued for any node", HeldName(id))
	return nil
}

// stopHeld ends a command that iwx-queue run is running on this server. The command is not queued then, whatever its
// exit code is.
func stopHeld(ctx context.Context, server *local.Server, id int64) error {
	var h *state.Held
	_, err := server.Wait(ctx, 10*time.Second, func() (recorded bool, err error) { // That happens just after its start.
		h, err = FindHeld(ctx, server, id)
		return err == nil && (h.ChildPID != 0 || !held.IsSupervised(h)), err
	})
	if err != nil {
		return err
	}
	child, err := process.Get(h.ChildPID)
	if err != nil || h.Child == "" || h.Child != held.ProcessKey(h.ChildPID) {
		if held.IsSupervised(h) {
			return fault.Hint(fault.New(fault.Busy, "%s is currently starting or exiting", HeldName(id)), "iwx-queue list")
		}
		return fault.Hint(fault.New(fault.Failed, "%s is no longer running", HeldName(id)), "%s", held.Hint(h))
	}
	if err := server.Store.Cancel(ctx, id); err != nil {
		return err
	}
	if err := held.End(ctx, h, child, stopLimit); err != nil {
		return err
	}
	server.Notef("stopped %s: it was not queued for any node", HeldName(id))
	return nil
}

// FindHeld returns the held command of that number.
func FindHeld(ctx context.Context, server *local.Server, id int64) (*state.Held, error) {
	helds, err := server.Store.HeldCommands(ctx)
	if err != nil {
		return nil, err
	}
	if h := lists.Find(helds, func(h state.Held) bool { return h.ID == id }); h != nil {
		return h, nil
	}
	return nil, fault.Hint(fault.New(fault.Failed, "there is no held command %s", HeldName(id)), "iwx-queue list")
}

// idleHeld returns the held command with that id. It fails while the command, or the iwx-queue run that
// started it, is still running.
func idleHeld(ctx context.Context, server *local.Server, id int64) (*state.Held, error) {
	h, err := FindHeld(ctx, server, id)
	switch {
	case err != nil:
		return nil, err
	case held.IsSupervised(h):
		return nil, fault.Hint(fault.New(fault.Busy, "%s is still running here as process %d", HeldName(id), cmp.Or(h.ChildPID, h.PID)),
			"it will be released or cancelled when it exits; to stop it: iwx-queue stop %s", HeldName(id))
	case held.IsRunning(h):
		return nil, fault.Hint(fault.New(fault.Busy, "%s is still running here as process %d, but the iwx-queue that started it was killed", HeldName(id), h.ChildPID),
			"once it has exited, %s", held.Hint(h))
	}
	return h, nil
}
