package replay

import (
	"context"
	"reflect"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
)

// apply passes an event to step, and then reads the next pending records from the journal if the rules need
// them. An error means that the event and c are not saved, and nothing has changed.
func (r *Replayer) apply(ctx context.Context, ev Event, c Changes) error {
	refill, err := r.step(ctx, ev, c)
	if err != nil {
		return err
	}
	// The event is saved, so the caller must not repeat it. If the journal fails from here on, the next
	// tick refills.
	for refill {
		ahead, err := r.Journal.Ahead(ctx, window)
		if err != nil {
			r.noteJournalError(ctx, err)
			break
		}
		refill, _ = r.step(ctx, Refilled{Head: r.state.Head, Ahead: ahead}, Changes{})
	}
	return nil
}

// step passes an event to State.Step, saves the result together with c, and carries out the actions.
// refill reports that the rules need the next pending records. If the journal cannot be written, nothing
// changes, and refill is false.
func (r *Replayer) step(ctx context.Context, ev Event, c Changes) (refill bool, err error) {
	next, actions := r.state.Step(ev, r.Now())
	var begun *Open
	stop := false
	for _, a := range actions {
		switch a := a.(type) {
		case Settle:
			c.Settled = a.Seq
		case Retried:
			c.RetrySeen = a.Retry
		case Refill:
			refill = true
		case Stop:
			stop = true
		case Begin:
			begun = &Open{Boot: r.Boot, Attempt: cluster.Attempt{
				Epoch: a.Epoch, Seq: a.Seq, Attempt: a.Attempt, Started: r.Now().UnixMilli(),
			}}
			c.Begun = begun
		}
	}
	c.RetryAt, c.Reported = next.RetryAt, r.reported.Load()
	if len(c.Records) > 0 || c.Ended != nil || c.NotBegun != nil || c.Settled != 0 || c.Begun != nil || c.RetrySeen != 0 {
		err := r.Journal.Commit(ctx, &c)
		r.noteJournalError(ctx, err)
		if err != nil {
			return false, err
		}
	} else if _, wasRead := ev.(Refilled); wasRead {
		r.noteJournalError(ctx, nil) // a read ends an error only if no write has to follow
	}

	// It is saved: change the state in memory.
	r.state = next
	if n := len(c.Records); n > 0 {
		r.position = c.Records[n-1].Position()
	}
	if c.Ended != nil || c.NotBegun != nil {
		r.open, r.hung = nil, nil
	}
	if r.blocked != nil && r.blocked.Seq <= r.state.Done {
		r.blocked = nil
	}
	if begun != nil {
		r.open, r.command = begun, nil
	}

	// Report it, and start the command.
	changed := r.publishStatus()
	switch {
	case begun != nil && c.Ended != nil:
		r.reportIn(reportTogether)
	case begun != nil:
		r.reportIn(slowCommand)
	case changed || c.Ended != nil:
		r.reportIn(0)
	}
	if begun != nil {
		r.start(ctx, begun)
	}
	if stop {
		r.stop()
	}
	return refill, nil
}

// start starts the command of an attempt that is in the journal. An error is the result of the
// attempt, like any other failure.
func (r *Replayer) start(ctx context.Context, open *Open) {
	c, err := r.commandText(ctx, open.Seq)
	var spec attempt.Spec
	if err == nil {
		r.command = c
		spec, err = r.Spec(queue.OpID{Epoch: open.Epoch, Seq: open.Seq}, open.Attempt.Attempt, c)
	}
	var running attempt.Running
	if err == nil {
		running, err = r.Runner.Start(ctx, attemptID(&open.Attempt), spec)
	}
	if err == nil {
		r.wait(ctx, attemptID(&open.Attempt), running)
		return
	}
	if ctx.Err() != nil {
		return // the daemon ends; the next one finds that the command was never started
	}
	r.results <- attemptEnd{found: attempt.Finished, Result: attempt.Result{
		Outcome: attempt.NotStarted, Code: 126, Error: err.Error(), Ended: r.Now(),
	}}
}

// stop has the running command ended.
func (r *Replayer) stop() {
	if err := r.Runner.Stop(attemptID(&r.open.Attempt), r.whyStopped()); err != nil {
		r.Log.Error("cannot stop a command", "entry", r.open.Seq, "error", err) // the next step tries again
	}
}

// whyStopped returns the error of an entry that an operator has stopped.
func (r *Replayer) whyStopped() string { return "stopped by " + r.state.StopBy }

// publishStatus makes the status from the present state, stores it for Status, and reports whether it has
// changed.
func (r *Replayer) publishStatus() (changed bool) {
	// The node is current again after a long silence of the manager.
	if a := r.absence; a != nil && r.state.QueueState() == cluster.StateCurrent {
		r.absence = nil
		if entries := r.state.Done - min(a.done, r.state.Done); entries > 0 {
			r.caughtUp = &cluster.CaughtUp{Entries: entries, Silence: a.silence.Milliseconds(), At: r.Now().UnixMilli()}
			r.Log.Info("caught up with the queue", "entries", entries, "silence", a.silence.Round(time.Second))
		}
	}
	s := cluster.Status{
		State:   r.state.QueueState(),
		Epoch:   r.position.Epoch,
		Done:    r.state.Done,
		Head:    r.state.Head,
		Paused:  r.state.Paused,
		Blocked: r.blocked,
		Version: r.Version,
		Mode:    r.Runner.Mode(),

		WaitsAt:   r.state.WaitsAt(),
		RetrySeen: r.state.RetrySeen,
		CaughtUp:  r.caughtUp,
	}
	if r.open != nil {
		s.Running, s.RunningSince = r.open.Seq, r.open.Started
	}
	if r.state.reruns() { // else iwx-queue wait would give up, and an alert call for an operator
		s.Blocked = nil
	}

	// An entry that an operator has stopped, an attempt that cannot be ended, and a journal that cannot be used
	// halt the queue too.
	if b := r.blocked; b != nil && b.Seq == r.state.StopSeq {
		stopped := *b
		stopped.Error, stopped.WillNotHeal, stopped.RetryAt = r.whyStopped(), false, 0
		s.Blocked = &stopped
	}
	if r.hung != nil && r.state.PresentTrouble() == "" {
		s.State, s.Blocked = cluster.StateHalted, Hang(r.blocked, &r.open.Attempt, r.hung)
	}
	if r.stuck != nil {
		s.State = cluster.StateHalted
		s.Blocked = &cluster.Blocked{Seq: r.state.Done + 1, Error: r.stuck.Error(), FirstFailure: r.stuckAt.UnixMilli()}
	}
	return !reflect.DeepEqual(r.status.Swap(&s), &s)
}

// reportIn wakes the reporter after d, unless it is already due to wake sooner.
func (r *Replayer) reportIn(d time.Duration) {
	now := r.Now()
	at := now.Add(d)
	if r.reportAt.After(now) && r.reportAt.Before(at) {
		return
	}
	r.reportAt = at
	r.reportDue.Store(d > 0)
	if d == 0 {
		r.reportTimer.Stop()
		r.WakeReporter()
		return
	}
	r.reportTimer.Reset(d)
}
