// Package catchup runs the entries on the manager that it missed before it took over. A server that was restored from a
// backup has missed the whole baseline, a promoted standby whatever it had not replayed yet, and a manager that was rolled
// back the runs and pushes since its snapshot.
//
// The manager's daemon replays nothing, so this happens only on request. The commands run as on a node.
package catchup

import (
	"context"
	"errors"
	"os"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/local"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/human"
)

// Options are the choices for Run.
type Options struct {
	Skip   []uint64 // entries to give up without running them
	Retry  bool     // run an entry again whose outcome is unknown
	DryRun bool
}

// catchUp is a call of Run.
type catchUp struct {
	*local.Server
	Options
	runner   attempt.Runner
	resolver replay.Resolver
	backlog  state.Backlog
}

// Run runs the overdue entries in order, and stops at the first one that fails. After an error or a kill, calling it again
// continues, and repeats nothing that has succeeded.
func Run(ctx context.Context, server *local.Server, options Options) error {
	if err := server.Store.MayAppend(ctx); err != nil {
		return err // The nodes may still have entries that belong before these.
	}
	lock, err := flock.Dir(server.Attempts, flock.TryLock)
	if err != nil {
		return fault.Hint(fault.New(fault.Busy, "cannot lock %s: %w", server.Attempts, err), "wait for the other iwx-queue catch-up to finish")
	}
	defer lock.Close()

	overdue, err := server.Store.Overdue(ctx)
	if err != nil {
		return err
	}
	for _, seq := range options.Skip {
		if !slices.ContainsFunc(overdue, func(e state.OwedEntry) bool { return e.Seq == seq }) {
			return fault.Hint(fault.New(fault.Failed, "entry %d is not one that this manager has to run", seq), "iwx-queue catch-up --dry-run")
		}
	}
	if len(overdue) == 0 {
		server.Notef("nothing to do: this manager has not missed any entries")
		return nil
	}
	c := &catchUp{Server: server, Options: options}
	if options.DryRun {
		return c.describe(ctx, overdue)
	}
	if err := c.prepare(ctx); err != nil {
		return err
	}
	for _, entry := range overdue {
		if err := c.settle(ctx, entry.OpID); err != nil {
			return err
		}
	}
	server.Poke()
	Review(ctx, server)
	server.Notef("this manager has caught up with %s", human.Count(len(overdue), "entry", "entries"))
	return nil
}

// describe prints what Run would do.
func (c *catchUp) describe(ctx context.Context, overdue []state.OwedEntry) error {
	for _, entry := range overdue {
		command, err := c.command(ctx, entry.Seq)
		if err != nil {
			return err
		}
		verb := "run"
		if entry.Restores {
			verb = "keep this server's files of"
		}
		if slices.Contains(c.Skip, entry.Seq) {
			verb = "skip"
		}
		if err := c.Printf("would %s %d: %s\n", verb, entry.Seq, command); err != nil {
			return err
		}
	}
	return nil
}

func (c *catchUp) command(ctx context.Context, seq uint64) (*queue.Command, error) {
	record, err := c.Store.Record(ctx, seq)
	if err != nil {
		return nil, err
	}
	return queue.DecodeCommand(record.Body)
}

// prepare sets up the runner, and lists every owed entry in the backlog, so that each can be struck off on its own.
func (c *catchUp) prepare(ctx context.Context) (err error) {
	if err := tracked.ProtectOwnPushes(ctx, c.Server); err != nil {
		return fault.Errorf("cannot keep this server's own pushes safe from earlier entries: %w", err)
	}
	if c.runner, err = replay.NewRunner(c.Paths); err != nil {
		return err
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	c.resolver = replay.Resolver{Root: c.Root, Node: c.Identity.Name, Program: program, AccountTools: c.AccountTools}
	c.backlog, err = c.Store.ListBacklog(ctx)
	return err
}

// settle runs or skips one entry.
func (c *catchUp) settle(ctx context.Context, op queue.OpID) error {
	if slices.Contains(c.Skip, op.Seq) {
		if err := c.recordSkip(ctx, op.Seq); err != nil {
			return err
		}
		c.Notef("skipped %d", op.Seq)
		return c.strike(ctx, op.Seq, nil)
	}
	command, err := c.command(ctx, op.Seq)
	if err != nil {
		return err
	}
	c.Notef("running %d: %s", op.Seq, command)
	id := attempt.ID{Epoch: op.Epoch, Seq: op.Seq}
	if id.Attempt, err = c.nextAttempt(ctx, op); err != nil {
		return err
	}
	tried := cluster.Attempt{Epoch: op.Epoch, Seq: op.Seq, Attempt: id.Attempt, Started: c.Now().UnixMilli(), Limit: command.Timeout.Milliseconds()}
	result, err := c.attempt(ctx, id, command)
	if err != nil {
		return err
	}

	ended := &state.Attempt{Attempt: replay.WithResult(tried, result, c.Now()), Node: c.Identity.NodeID}
	if ended.Outcome == cluster.OutcomeDone {
		return errors.Join(c.strike(ctx, op.Seq, ended), c.runner.Remove(id))
	}
	if ended.Outcome != cluster.OutcomeUnknown {
		c.backlog.Begun = 0
	}
	if err := errors.Join(c.Store.SetBacklog(ctx, c.backlog, ended), c.runner.Remove(id)); err != nil {
		return err
	}
	return fault.Hint(fault.New(fault.Unhealthy, "entry %d failed on this manager: %s", op.Seq, replay.Cause(&ended.Attempt)),
		"for its output: iwx-queue history --entry %[1]d --output\nfix the cause and run this again, or: iwx-queue catch-up --skip %[1]d", op.Seq)
}

// nextAttempt returns the number of this server's next attempt at an entry.
func (c *catchUp) nextAttempt(ctx context.Context, op queue.OpID) (int, error) {
	earlier, err := c.Store.CountAttempts(ctx, state.AttemptFilter{Nodes: []string{c.Identity.NodeID}, Epoch: op.Epoch, Seq: op.Seq})
	return earlier + 1, err
}

// attempt runs a command and returns its result. It picks up the attempt of a run that was killed.
func (c *catchUp) attempt(ctx context.Context, id attempt.ID, command *queue.Command) (attempt.Result, error) {
	found, err := c.runner.Find(ctx, id)
	switch {
	case err != nil:
		return attempt.Result{}, err
	case found.State == attempt.Alive:
		return found.Running.Wait(ctx)
	case found.State == attempt.Finished:
		return found.Result, nil
	case c.backlog.Begun == id.Seq && !command.Rerun && !c.Retry:
		return attempt.Result{}, fault.Hint(fault.New(fault.Unhealthy, "entry %d was cut short on this server, and its outcome is unknown", id.Seq),
			"to run it again: iwx-queue catch-up --retry\nif it has taken effect: iwx-queue done %s %d", c.Identity.Name, id.Seq)
	}
	if err := c.runner.Remove(id); err != nil {
		return attempt.Result{}, err
	}
	spec, err := c.resolver.Spec(queue.OpID{Epoch: id.Epoch, Seq: id.Seq}, id.Attempt, command)
	if err != nil {
		return attempt.Result{}, fault.Hint(err, "fix the cause and run this again, or: iwx-queue catch-up --skip %d", id.Seq)
	}
	c.backlog.Begun = id.Seq
	if err := c.Store.SetBacklog(ctx, c.backlog, nil); err != nil {
		return attempt.Result{}, err
	}
	running, err := c.runner.Start(ctx, id, spec)
	if err != nil {
		return attempt.Result{Outcome: attempt.NotStarted, Code: 126, Error: err.Error()}, nil
	}
	return running.Wait(ctx)
}

// recordSkip writes the void record for an entry that this manager gives up, as iwx-queue skip does for a node.
func (c *catchUp) recordSkip(ctx context.Context, seq uint64) error {
	void := queue.Void{Seq: seq, Disposition: queue.Skipped, Who: c.Operator(), Reason: "catch-up --skip", At: c.Now().UnixMilli()}
	_, err := c.Store.Append(ctx, state.Draft{Kind: queue.KindVoid, Targets: queue.Nodes(c.Identity.NodeID), Body: void.Encode()})
	return err
}

// strike removes an entry from the backlog, and adds the attempt that has settled it, if any, to the history.
func (c *catchUp) strike(ctx context.Context, seq uint64, ended *state.Attempt) error {
	c.backlog.Strike(seq)
	return c.Store.SetBacklog(ctx, c.backlog, ended)
}

// Review looks at the tracked files of a manager whose restore or takeover may just have ended, so that whatever changes
// from now on counts as an edit. The daemon does the same a moment later, so a failure is only a warning.
func Review(ctx context.Context, server *local.Server) {
	if err := tracked.Review(ctx, server); err != nil {
		server.Warnf("cannot compare this server's files with the tracked ones: %s", fault.Message(err))
	}
}
