// Package sentry is a node's part in automatic failover. It gathers the facts for the decisions of package failover,
// and starts the takeover. On any standby, it also answers a manager that has booted.
package sentry

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/ops/takeover"
	"iwx/lib/site/job"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Times of automatic failover.
const (
	probeEvery  = time.Second
	decideEvery = 500 * time.Millisecond // while the manager is silent
	checkOften  = 2 * time.Second        // the profile; and readiness while a failover would not work
	checkSeldom = 15 * time.Second       // readiness while it would
	testEvery   = time.Hour
	testAgain   = time.Minute // after a failed test of the fence
)

// Sentry runs on every node, and reports whether it can run corosync. On the witness and the standby it also watches
// the manager, and on the standby it decides.
type Sentry struct {
	Server  *local.Server
	Log     *slog.Logger
	Keeper  *converge.Keeper
	Changed func() // wakes the node's reporter

	observer atomic.Pointer[failover.Observer] // nil unless this node is in the ring
	trying   atomic.Bool                       // this standby has decided on a failover, which has not ended

	mu     sync.Mutex
	report failover.Report
}

// Init prepares the first report, and returns the sentry.
func (s *Sentry) Init() *Sentry {
	s.report = failover.Report{Corosync: failover.ProblemOf(failover.Corosync{Root: s.Server.Root}.Usable())}
	return s
}

// Report returns the sentry's part of the node's status.
func (s *Sentry) Report() *failover.Report {
	s.mu.Lock()
	defer s.mu.Unlock()
	report := s.report
	return &report
}

// update changes the report, and has it sent if it differs.
func (s *Sentry) update(change func(*failover.Report)) {
	s.mu.Lock()
	before := s.report
	change(&s.report)
	changed := s.report != before
	s.mu.Unlock()
	if changed {
		s.Changed()
	}
}

func (s *Sentry) spec() failover.Spec { return failover.Of(s.Keeper.Desired()) }

// view returns what this node has seen of the manager. Outside the ring, that is the zero Testimony.
func (s *Sentry) view() failover.Testimony {
	if o := s.observer.Load(); o != nil {
		return o.Testify(failover.Ask)
	}
	return failover.Testimony{}
}

// health returns what the manager has just reported about itself.
func (s *Sentry) health() failover.Health {
	if o := s.observer.Load(); o != nil {
		return o.Observed().Current(job.Clock())
	}
	return failover.Health{}
}

// Run follows the profile until ctx ends, and watches the manager while this node is in a ring.
func (s *Sentry) Run(ctx context.Context) error {
	ring, stop := "", func() {}
	defer func() { stop() }()
	for {
		spec := s.spec()
		if now := spec.RingID(); now != ring {
			stop()
			s.observer.Store(nil)
			if ring, stop = now, func() {}; spec.Armed() {
				stop = s.watch(ctx, spec)
			}
		}
		corosync := failover.ProblemOf(failover.Corosync{Root: s.Server.Root}.Usable())
		deciding := spec.Armed() && spec.Role == failover.Standby
		if !deciding && s.Report().Decision.State != "" {
			_ = failover.Saved{}.Write(s.Server.Run)
		}
		s.update(func(r *failover.Report) {
			if r.Corosync = corosync; !deciding {
				r.Decision, r.Witness, r.PausedUntil = failover.Decision{}, "", spec.PausedUntil
			}
		})
		if wait.Sleep(ctx, wait.Beat(checkOften)) != nil {
			return nil
		}
	}
}

// watch starts the work of the witness or the standby in one ring. stop ends it.
func (s *Sentry) watch(ctx context.Context, spec failover.Spec) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	observer := failover.NewObserver(job.Clock, failover.ReadObserved(s.Server.Run, spec.RingID()))
	observer.Begun, observer.Record = s.failoverBegun, s.recordFailover
	s.observer.Store(observer)
	var running sync.WaitGroup
	repeat := func(what string, pause time.Duration, do func(context.Context) error) {
		running.Go(func() {
			_ = panics.Catch(func() error { return daemon.Repeat(ctx, s.Log, what, daemon.Every(pause), do) })
		})
	}
	repeat("cannot probe the manager", probeEvery, func(ctx context.Context) error {
		id, err := s.Server.Store.Identity(ctx) // the quorum IP may move
		answers := err != nil || failover.Answers(ctx, id.Manager)
		if ctx.Err() == nil {
			observer.Note(answers)
			err = cmp.Or(err, observer.Observed().Write(s.Server.Run, spec.RingID()))
		}
		return err
	})
	repeat("cannot listen on standby.failover_port", checkSeldom, func(ctx context.Context) error {
		l, err := net.Listen("tcp", spec.At(spec.Role).String())
		if err == nil {
			observer.Serve(ctx, l, spec.Ring)
		}
		return err
	})
	if spec.Role == failover.Standby {
		d := &decider{Sentry: s, saved: failover.ReadSaved(s.Server.Run)}
		if d.saved.Ring != spec.RingID() {
			d.saved = failover.Saved{Ring: spec.RingID()}
		}
		repeat("cannot decide on a failover", decideEvery, d.decide)
	}
	return func() { cancel(); running.Wait() }
}

// failoverBegun reports whether this standby is taking over, or this witness has recorded a failover.
func (s *Sentry) failoverBegun() bool {
	if s.spec().Role == failover.Witness {
		return !atomicfile.IsMissing(s.Server.Witnessed)
	}
	locked, err := flock.IsLocked(failover.LockFile(s.Server.Run))
	return locked || err != nil || s.trying.Load()
}

// recordFailover implements failover.Observer's Record. The file is empty, so that it fits on a full disk.
func (s *Sentry) recordFailover(begun bool) error {
	if begun {
		return atomicfile.Write(s.Server.Witnessed, nil, 0o600)
	}
	return atomicfile.Remove(s.Server.Witnessed)
}

// TestFence tests the fence while this node is the standby: when it changes, on request, and at intervals.
func (s *Sentry) TestFence(ctx context.Context) error {
	due := time.Duration(0)
	for wait.Sleep(ctx, wait.Beat(checkOften)) == nil {
		spec := s.spec()
		if spec.Fence.Test == "" {
			break
		}
		silent := s.observer.Load() != nil && !s.view().Answers // its power may be what is lost; the fence decides then
		if silent || spec.TestID() == s.Report().Tested && job.Clock() < due {
			continue
		}
		err := daemon.Try(ctx, s.Log, "the fence would not work", spec.Fence.Try)
		if due = job.Clock() + testEvery; err != nil {
			due = job.Clock() + testAgain
		}
		if ctx.Err() == nil {
			s.update(func(r *failover.Report) { r.Tested, r.Fence = spec.TestID(), failover.ProblemOf(err) })
		}
	}
	return nil
}

// decider collects the standby's facts, and acts on failover.Decide.
type decider struct {
	*Sentry
	saved  failover.Saved
	facts  failover.Facts  // of the last decision
	outage failover.Outage // likewise
}

// decide makes one decision, unless the last one is recent enough.
func (d *decider) decide(ctx context.Context) error {
	spec, view, now := d.spec(), d.view(), d.Server.Now()
	if spec.RingID() != d.saved.Ring || !d.observer.Load().Probed() {
		return nil
	}
	f := failover.Facts{Delay: spec.Delay, Answers: view.Answers, Away: view.Away, Trying: d.trying.Load(), Health: d.health()}
	f.Unseen = view.Unwritten
	works := f.Works()
	f.Paused = wait.Left(spec.PausedUntil, failover.MaxPause, now)+wait.Left(failover.LocalPause(d.Server.Run), failover.MaxPause, now) > 0
	pause := map[failover.State]time.Duration{failover.Ready: checkSeldom, failover.NotReady: checkOften, failover.Paused: checkOften, failover.Refused: checkOften}[d.saved.Decision.State]
	outage := d.observer.Load().Observed().Outage
	if f.Answers && !works {
		pause = checkOften
	}
	if outage.First == d.outage.First && f.Health == d.facts.Health && f.Answers == d.facts.Answers && works == d.facts.Works() && f.Paused == d.facts.Paused && job.Clock()-d.facts.Now < pause {
		if f.Answers {
			d.saved.Memory.Heard = job.Clock() - view.Silence
		}
		return nil
	}
	f.Members = failover.AskCorosync(ctx)
	request := failover.Ask
	if f.Answers && !d.failoverBegun() {
		request = failover.Abandon
	}
	f.Witness, _ = spec.Call(ctx, failover.Witness, request)
	f.Now, d.outage = job.Clock(), outage
	memory, decision := failover.Decide(d.saved.Memory, f)
	if decision.State == failover.Ready || decision.State == failover.Promote || f.Answers && !works && !f.Trying { // only then is it worth asking MariaDB
		f.Unfit = d.findObstacle(ctx, &spec, f, memory.Heard)
		memory, decision = failover.Commit(d.saved.Memory, f, spec.Caller(ctx))
	}
	if ctx.Err() != nil {
		return nil
	}
	if decision.State == failover.Ready && outage.Covers(d.saved.Connected, memory.Heard) {
		decision.Reason += "; the replica was connected until the manager's MariaDB stopped"
	}
	decision = d.act(ctx, &spec, decision, works)
	if decision != d.saved.Decision {
		d.Log.Info("automatic failover: "+string(decision.State), "reason", decision.Reason)
	}
	d.facts, d.saved.Memory, d.saved.Decision = f, memory, decision
	// The file is written first, so that this server's status is never behind what the manager says about it.
	err := d.saved.Write(d.Server.Run)
	d.update(func(r *failover.Report) {
		r.Decision, r.Witness, r.PausedUntil = decision, spec.Servers[failover.Witness-1].Name, spec.PausedUntil
	})
	return err
}

// act starts a failover, or follows one that was started. It returns the decision to report.
func (d *decider) act(ctx context.Context, spec *failover.Spec, decision failover.Decision, works bool) failover.Decision {
	refused := func(err error) failover.Decision {
		problem := failover.Problem{Reason: failover.ProblemOf(err).Reason, Hint: failover.ByHand}
		return failover.Decision{State: failover.Refused, Problem: problem, Cause: decision.Cause}
	}
	attempt, err := takeover.ReadAttempt(d.Server)
	running := false
	if attempt != nil && !d.Server.Sandboxed() {
		running, _ = systemd.IsActive(ctx, takeover.FailoverUnit)
		attempt, err = takeover.ReadAttempt(d.Server) // again: it may have just ended
	}
	d.trying.Store(running || decision.State == failover.Promote)
	retry := attempt != nil && d.saved.Decision.State == failover.Refused
	if decision.State == failover.Promote && !running {
		attempt = &takeover.Attempt{Manager: spec.Fence.Target.Name, Reason: decision.Reason}
		if err = teardown.Note(ctx, d.Server.Store, d.Server.Paths, teardown.File, d.Server.Paths.Failover, d.Server.Now()); err == nil {
			err = attempt.Write(d.Server)
		}
		if err == nil && !d.Server.Sandboxed() {
			err = systemd.Do(ctx, "start", takeover.FailoverUnit)
		}
		if err != nil {
			return refused(err)
		}
	}
	switch {
	case retry && d.trying.Load(): // the refusal stands, or each try would raise a new alert
		return d.saved.Decision
	case attempt == nil && err == nil && decision.State == failover.Running:
		return refused(fault.New(fault.Failed, "the failover could not be started"))
	case attempt == nil && err == nil, decision.State == failover.Promote:
		return decision
	case running || ctx.Err() != nil:
		return failover.Decision{State: failover.Running, Problem: failover.Problem{Reason: "see journalctl -u iwx-failover"}, Cause: decision.Cause}
	case works:
		_ = atomicfile.Remove(d.Server.Paths.Failover)
		return decision
	case err != nil:
		return refused(err)
	case attempt.Failed.Reason != "":
		return refused(attempt.Failed.Err())
	}
	return refused(fault.New(fault.Failed, "the failover was interrupted"))
}
