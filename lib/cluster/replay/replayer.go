package replay

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// window limits the pending records in memory.
const window = 256

// journalWaits are the waits before retrying a failed write to the journal, for
// example on a full disk.
func journalWaits() wait.Backoff { return wait.Backoff{First: time.Second, Max: 8 * time.Second} }

// aliveEvery is the interval in which an idle loop shows that it is alive.
const aliveEvery = 10 * time.Second

// hungEvery is the interval of checks whether the running command has hung
// processes.
const hungEvery = 2 * time.Second

// slowCommand is the time after which a running command is reported. Most end sooner, and need
// one report.
const slowCommand = 250 * time.Millisecond

// reportTogether is the time in which results are collected for one report while the queue goes
// on. The last result, and a failure, are reported at once.
const reportTogether = 25 * time.Millisecond

// Replayer runs a node's queue: it passes events to State.Step and carries out the actions. The
// goroutine of Run owns the state.
type Replayer struct {
	Journal  Journal
	Runner   attempt.Runner
	Spec     func(queue.OpID, int, *queue.Command) (attempt.Spec, error) // resolves user and environment on this node
	Node     string                                                      // this node's id
	Start    uint64                                                      // its first own entry
	Boot     string                                                      // boot id
	Version  string
	Interval func() time.Duration // between attempts; read for each failure
	Now      func() time.Time
	Alive    func() // called at every turn of the loop, at least every aliveEvery
	Log      *slog.Logger

	state       State
	position    queue.Position // of the last received record
	loaded      Saved          // what the journal had at the start
	absence     *absence
	caughtUp    *cluster.CaughtUp
	blocked     *cluster.Blocked
	open        *Open          // the running attempt
	hung        *attempt.Hung  // its processes that cannot be killed; nil: none
	command     *queue.Command // of open; nil when it was begun by an earlier run
	recent      *queue.Record  // the last one received, which is often the next one to run
	stuck       error          // why the journal cannot be used
	tries       wait.Backoff   // failed tries to use it
	again       time.Duration  // until the next try
	stuckAt     time.Time
	results     chan attemptEnd
	inbox       chan delivery
	repaired    chan uint64
	ready       chan struct{}
	changed     wait.Signal
	reportTimer *time.Timer // wakes the reporter
	reportAt    time.Time   // when it does, or did
	reportDue   atomic.Bool // the timer runs
	status      atomic.Pointer[cluster.Status]
	// The manager has every attempt up to this row. The next commit saves it; if it is lost,
	// the attempts are sent again. Only Reporter changes it.
	reported       atomic.Int64
	anew           atomic.Pointer[int64] // of ReportAfter; nil for nothing
	managerReturns atomic.Uint64         // the number of times that a manager was back after a silence
	managerBack    wait.Signal           // set then: it ends the pause after a failed report
}

// longSilence is the least silence of the manager after which a node reports how it caught up. A
// restart of the daemon, or of the server, takes less.
const longSilence = 5 * time.Minute

// absence is a long silence of the manager.
type absence struct {
	done    uint64 // State.Done at its end
	silence time.Duration
}

// attemptEnd is the end of an attempt.
type attemptEnd struct {
	attempt.Result
	found attempt.State // Finished, or the state of an attempt from an earlier run
}

// delivery passes an answer of the manager to Run.
type delivery struct {
	page    *queue.Page
	orders  cluster.Orders
	silence time.Duration // before the answer
	taken   chan taken
}

type taken struct {
	position queue.Position
	err      error
}

// Init prepares a Replayer whose exported fields are set, and returns it. Call it before any other
// method.
func (r *Replayer) Init() *Replayer {
	r.tries = journalWaits()
	r.results = make(chan attemptEnd, 1)
	r.inbox = make(chan delivery)
	r.repaired = make(chan uint64, 1)
	r.ready = make(chan struct{})
	r.changed, r.managerBack = wait.NewSignal(), wait.NewSignal()
	r.reportTimer = time.AfterFunc(time.Hour, func() {
		r.reportDue.Store(false)
		r.WakeReporter()
	})
	r.reportTimer.Stop()
	r.status.Store(&cluster.Status{Version: r.Version})
	return r
}

// WaitLoaded blocks until Run has read the journal.
func (r *Replayer) WaitLoaded(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-r.ready:
		return nil
	}
}

// Changed receives when the status has changed or there is an attempt to
// report.
func (r *Replayer) Changed() <-chan struct{} { return r.changed }

// WakeReporter wakes the reporter. Call it when the part of the status that Reporter.Extend adds has changed.
func (r *Replayer) WakeReporter() { r.changed.Set() }

// Retry makes the node try an entry again now if it is halted there. It does not block.
func (r *Replayer) Retry(seq uint64) {
	select {
	case r.repaired <- seq:
	default:
	}
}

// Status returns the present status of the queue.
func (r *Replayer) Status() cluster.Status { return *r.status.Load() }

// ReportAfter has the next report repeat all attempts after row id. A report that is being sent does not
// count. Of several calls, the lowest id wins.
func (r *Replayer) ReportAfter(id int64) {
	for {
		asked := r.anew.Load()
		if asked != nil && *asked <= id || r.anew.CompareAndSwap(asked, &id) {
			break
		}
	}
	r.WakeReporter()
}

// Deliver passes on an answer of the manager with a verified page. It returns the new position
// when everything is on the disk. silence is the time since the manager's last answer.
func (r *Replayer) Deliver(ctx context.Context, page *queue.Page, orders cluster.Orders, silence time.Duration) (queue.Position, error) {
	d := delivery{page: page, orders: orders, silence: silence, taken: make(chan taken, 1)}
	select {
	case r.inbox <- d:
	case <-ctx.Done():
		return queue.Position{}, ctx.Err()
	}
	select {
	case t := <-d.taken:
		return t.position, t.err
	case <-ctx.Done():
		return queue.Position{}, ctx.Err()
	}
}

// Run replays until ctx is done. A running command then goes on, and the next Run takes its
// result.
func (r *Replayer) Run(ctx context.Context) error {
	return r.run(ctx, func() bool { return false })
}

// RunDue replays until nothing more is due: the manager has answered, and the queue is current,
// halted or paused. It fails if the journal cannot be written.
func (r *Replayer) RunDue(ctx context.Context) error {
	err := r.run(ctx, func() bool { return r.stuck != nil || r.state.Phase != Running && !r.state.More })
	return cmp.Or(err, r.stuck)
}

// run is the replayer's event loop. It handles answers of the manager, ends of commands and timers, one at a
// time, until ctx is done or enough returns true.
func (r *Replayer) run(ctx context.Context, enough func() bool) error {
	if err := r.load(ctx); err != nil {
		return err
	}
	timer := time.NewTimer(aliveEvery)
	defer timer.Stop()
	var unsettled *attemptEnd // could not be saved yet
	for !enough() {
		r.Alive()
		// Wake for the next retry of the command or of the journal.
		next := aliveEvery
		switch {
		case r.stuck != nil:
			next = r.again
		case r.state.Phase == Halted:
			// If the retry is due and has not begun, it waits for something else than the time.
			if left := r.state.RetryAt.Sub(r.Now()); left > 0 {
				next = min(left, aliveEvery)
			}
		case r.state.Phase == Running:
			next = hungEvery
		}
		timer.Reset(next)
		select {
		case <-ctx.Done():
			return nil
		case d := <-r.inbox:
			err := r.take(ctx, d)
			d.taken <- taken{position: r.position, err: err}
		case seq := <-r.repaired:
			_ = r.apply(ctx, Repaired{Seq: seq}, Changes{}) // r.stuck has the error; the next tick tries again
		case res := <-r.results:
			unsettled = r.finish(ctx, &res)
		case <-timer.C:
			if unsettled != nil {
				unsettled = r.finish(ctx, unsettled)
				continue
			}
			// Check whether the running command has processes that cannot be killed.
			if r.open != nil {
				hung, err := r.Runner.Hung(attemptID(&r.open.Attempt))
				if hung != nil && r.hung == nil {
					r.Log.Warn("cannot stop a command", "entry", r.open.Seq, "left", hung.Processes)
				}
				if err == nil { // else its files cannot be read now; keep the last result
					r.hung = hung
				}
			}
			_ = r.apply(ctx, Tick{}, Changes{}) // r.stuck has the error; the next tick tries again
		}
	}
	return nil
}

// load reads the journal, and finds the result of the attempt that was running.
func (r *Replayer) load(ctx context.Context) error {
	saved, err := r.Journal.Load(ctx)
	if err != nil {
		return err
	}
	r.loaded, r.state, r.position = *saved, saved.State, saved.Position
	r.blocked, r.open = saved.Blocked, saved.Open
	r.reported.Store(saved.Reported)
	now := r.Now()
	r.state.RetryAt = wait.Monotonic(r.state.RetryAt, now)
	if limit := now.Add(2 * r.Interval()); r.state.RetryAt.After(limit) {
		r.state.RetryAt = limit // the clock was set back meanwhile
		if r.blocked != nil && r.blocked.RetryAt != 0 {
			r.blocked.RetryAt = limit.UnixMilli()
		}
	}

	// Remove the files of attempts that were settled just before a crash.
	ids, err := r.Runner.List()
	if err != nil {
		return err
	}
	for _, id := range ids {
		if r.open != nil && id == attemptID(&r.open.Attempt) {
			continue
		}
		if err := r.Runner.Remove(id); err != nil {
			return err
		}
	}
	if r.open != nil {
		id := attemptID(&r.open.Attempt)
		found, err := r.Runner.Find(ctx, id)
		if err != nil {
			return err
		}
		if found.State == attempt.Alive {
			r.Log.Info("reattached to a running command", "entry", r.open.Seq, "attempt", r.open.Attempt.Attempt)
			r.wait(ctx, id, found.Running)
		} else {
			// After a reboot, only a success is certain. Files are not synced, so a power cut can remove
			// every trace of a start. A command that failed without a daemon was probably ended by the
			// shutdown: to run it again would repeat a reboot for ever.
			succeeded := found.State == attempt.Finished && found.Result.Outcome == attempt.Exited && found.Result.Code == 0
			if r.open.Boot != r.Boot && !succeeded {
				found.State = attempt.CutShort
			}
			r.results <- attemptEnd{Result: found.Result, found: found.State}
		}
	}
	ahead, err := r.Journal.Ahead(ctx, window)
	if err != nil {
		return err
	}
	// Run nothing before the manager has answered: an operator may have skipped the next entry
	// since this node was last up.
	r.state.More = true
	_ = r.apply(ctx, Refilled{Head: r.state.Head, Ahead: ahead}, Changes{}) // r.stuck has the error
	close(r.ready)
	return nil
}

func attemptID(a *cluster.Attempt) attempt.ID {
	return attempt.ID{Epoch: a.Epoch, Seq: a.Seq, Attempt: a.Attempt}
}

// wait starts a goroutine that waits for a running command, and sends its result to Run. After an error the
// command may still run, so it is looked up again until the result is certain: another attempt may follow.
func (r *Replayer) wait(ctx context.Context, id attempt.ID, running attempt.Running) {
	go func() {
		tries := journalWaits()
		for {
			var res attemptEnd
			err := panics.Try(r.Log, "wait for a command", func() error {
				if running == nil { // look for the command first
					found, err := r.Runner.Find(ctx, id)
					if err != nil {
						return err
					}
					if found.State == attempt.NeverStarted {
						// It was started, and without its files the outcome is unknown.
						found.State, found.Result = attempt.CutShort, attempt.Result{Code: -1}
					}
					if found.State != attempt.Alive {
						res = attemptEnd{Result: found.Result, found: found.State}
						return nil
					}
					running = found.Running
				}
				ended, err := running.Wait(ctx)
				res = attemptEnd{Result: ended, found: attempt.Finished}
				return err
			})
			if ctx.Err() != nil {
				return // the daemon ends; the command goes on
			}
			if err == nil {
				r.results <- res
				return
			}
			if !tries.Failing() {
				r.Log.Error("cannot determine the outcome of a command; will check again", "attempt", id.String(), "error", err)
			}
			running = nil
			_ = wait.Sleep(ctx, tries.Failed(0))
		}
	}()
}

// take applies an answer of the manager: it drops records if ordered to, and saves the new records with the
// step that follows from them.
func (r *Replayer) take(ctx context.Context, d delivery) error {
	if d.silence >= longSilence {
		r.absence = &absence{done: r.state.Done, silence: d.silence}
	}
	if first := d.orders.Drop; first != 0 && first <= r.position.Seq {
		if err := r.drop(ctx, first); err != nil {
			return err
		}
	}
	ev := Answered{
		Orders:   d.orders,
		Refilled: Refilled{Head: r.state.Head, Ahead: r.state.Ahead},
		More:     d.page.More,
	}
	if n := len(d.page.Records); n > 0 {
		r.recent = &d.page.Records[n-1]
		defer func() { r.recent = nil }() // it may be large

		// Add the records to the pending ones, up to the limit, as long as there is no gap.
		contiguous := len(r.state.Ahead) == int(r.state.Head-r.state.Done)
		ev.Head, ev.Ahead = r.recent.Seq, slices.Clone(r.state.Ahead)
		for i := range d.page.Records {
			rec := &d.page.Records[i]
			if contiguous = contiguous && len(ev.Ahead) < window; contiguous {
				ev.Ahead = append(ev.Ahead, Describe(rec, r.Node, r.Start, ""))
			}
			r.applyVoid(ev.Ahead, rec)
		}
	}
	return r.apply(ctx, ev, Changes{Records: d.page.Records, Sig: d.page.Sig})
}

// drop removes the received records from number first on, which an operator has given up. While one
// of them runs, it does nothing.
func (r *Replayer) drop(ctx context.Context, first uint64) error {
	last := r.position.Seq
	saved, err := r.Journal.Drop(ctx, first)
	r.noteJournalError(ctx, err)
	if err != nil || saved == nil {
		return err
	}
	r.Log.Warn("dropped entries that the manager does not have, as requested", "first", first, "last", last)
	r.state, r.position, r.blocked = saved.State, saved.Position, saved.Blocked
	r.state.Ahead, err = r.Journal.Ahead(ctx, window)
	return err
}

// commandText returns the command of an entry, from memory if it is there.
func (r *Replayer) commandText(ctx context.Context, seq uint64) (*queue.Command, error) {
	switch {
	case r.command != nil && r.open != nil && r.open.Seq == seq:
		return r.command, nil
	case r.recent != nil && r.recent.Seq == seq && r.recent.Body != nil:
		return queue.DecodeCommand(r.recent.Body)
	}
	return r.Journal.Command(ctx, seq)
}

// applyVoid marks the record in ahead that rec names, if rec is a void record for this node. A void record
// that lists no nodes is for all, also for those that join later. The journal marks records outside ahead.
func (r *Replayer) applyVoid(ahead []Pending, rec *queue.Record) {
	if rec.Kind != queue.KindVoid || rec.Body == nil {
		return
	}
	v, err := queue.DecodeVoid(rec.Body)
	if err != nil {
		return
	}
	targets, err := queue.DecodeTargets(rec.Targets)
	if err != nil || targets.Scope == queue.ScopeNodes && !targets.Include(r.Node, r.Start, rec.Seq) {
		return
	}
	for i := range ahead {
		if ahead[i].Seq == v.Seq {
			ahead[i].Void = v.Disposition
		}
	}
}

// finish saves the result of the running attempt, and removes its files. It returns nil, or res if that could
// not be saved, so that Run tries again.
func (r *Replayer) finish(ctx context.Context, res *attemptEnd) *attemptEnd {
	now := r.Now()
	if res.found == attempt.NeverStarted {
		// The same attempt begins again, and the runner refuses an attempt that has files.
		r.remove(attemptID(&r.open.Attempt))
		if err := r.apply(ctx, Finished{Outcome: NeverBegan}, Changes{NotBegun: &r.open.Attempt}); err != nil {
			return res
		}
		return nil
	}
	if res.found == attempt.CutShort {
		res.Outcome = attempt.Unknown
	}
	ended, outcome := settleResult(r.open.Attempt, res.Result, now)
	c, err := r.commandText(ctx, ended.Seq)
	if err != nil || c.Sensitive { // keep only the size of the output
		ended.Stdout, ended.Stderr = cluster.Output{Size: ended.Stdout.Size}, cluster.Output{Size: ended.Stderr.Size}
	}
	if err == nil && ended.Outcome == cluster.OutcomeTimeout {
		ended.Limit = c.Timeout.Milliseconds()
	}
	id := attemptID(&ended)
	before := r.blocked
	retryAfter := r.Interval()
	if outcome != Succeeded {
		r.blocked = Block(before, &ended, now.Add(retryAfter))
	}
	if err := r.apply(ctx, Finished{Outcome: outcome, RetryAfter: retryAfter}, Changes{Ended: &ended}); err != nil {
		r.blocked = before
		return res
	}
	r.remove(id)

	// Log the first failure of an entry, and changes after that.
	failedBefore := before != nil && before.Seq == ended.Seq
	switch {
	case outcome == Succeeded && failedBefore:
		r.Log.Info("the queue is running again", "entry", ended.Seq, "attempts", ended.Attempt)
	case outcome != Succeeded && (!failedBefore || before.Error != Cause(&ended)):
		r.Log.Warn("the queue is halted", "entry", ended.Seq, "ending", DescribeExit(&ended), "error", Cause(&ended))
	}
	return nil
}

func (r *Replayer) remove(id attempt.ID) {
	if err := r.Runner.Remove(id); err != nil {
		r.Log.Warn("cannot remove an attempt's files", "attempt", id.String(), "error", err)
	}
}

// noteJournalError records the result of using the journal: err halts the queue, and nil ends that. It logs
// each change. It ignores the result once ctx is done, since the daemon's end causes errors too.
func (r *Replayer) noteJournalError(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		r.again = r.tries.Failed(0)
	} else {
		r.tries.Reset()
	}
	before := r.stuck
	r.stuck = err
	if before == nil {
		r.stuckAt = r.Now()
	}
	switch {
	case err != nil && before == nil:
		r.Log.Error("cannot use the journal; no commands will run until it works", "error", err)
		r.publishStatus()
		r.reportIn(0)
	case err == nil && before != nil:
		r.Log.Info("the journal is working again")
	}
}
