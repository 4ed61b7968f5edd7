package health

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Checker probes all targets again and again, and keeps their verdicts. Each target has a
// goroutine of its own, so that a slow one delays no other.
//
// Every Interval, a target gets a full probe, at its own level. Every half second between
// those it gets a connect probe, which the server's kernel answers and the service does not
// notice (see Prober). The answer to a connect probe shows nothing about the service, but a
// missing answer is a failure. A target in doubt gets a full probe every 100 ms, and a target
// that is down every second. The probes of different targets are spread over their interval.
//
// An answer is late if it takes far longer than usual. Then another probe begins beside the
// first, up to the number that takes the target out. So a service that hangs is out after
// one Timeout, not after Fall of them. Results count in the order in which their probes
// began. If the server reports that the service accepts no connections (SetStalled), a late
// answer is a failure, without waiting for the Timeout, once it is known how long answers
// usually take.
//
// The first failure of a target without any answer puts all targets of its host in doubt.
//
// Of several targets with the same Service, the first in the order of Set that is up is in
// use. The others get a tenth of the full probes, and at least one a minute, up or down. As
// soon as the one in use is in doubt or down, they are probed at once and at the full rate.
//
// Targets with the same Program share their full probes: see turns.go.
//
// Checks must not sustain the overload that makes them fail. After a slow probe a target
// rests for twice as long as the probe took (wait.Rest). A target that is down and
// silent rests longer each time, up to 10 s for each such target of its host, and at
// most 30 s. This delays no failure: a failure that needs confirmation, or that the node
// reported, is probed at once. News of the service, or of another on the same host that
// is up again, also ends the rest.
//
// A Checker with its exported fields set is ready for use. It is safe for concurrent use.
type Checker struct {
	Probe   func(ctx context.Context, t Target) Result // at the level of t.Check; ends by itself: Prober.Probe
	Now     func() time.Time
	Log     *slog.Logger
	Changed func(id string, before, after Verdict) // called when State, Hard or Late changes, in order for each target; must not call Submit

	mu         sync.Mutex
	began      time.Time // the beginning of the intervals
	news       wait.Signal
	watches    map[string]*watchedTarget
	hosts      map[string]*hostSpread
	complained time.Time // when it was last logged that probes could not be made
}

// hostSpread counts the targets that a host was given, to spread their probes.
type hostSpread struct{ number, targets int }

// Set replaces the targets. A target that exists already, by its ID, keeps its verdict. A new
// one is probed at once, and begins with its verdict in known, or as Unknown.
func (c *Checker) Set(targets []Target, known map[string]Verdict) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.begin()
	kept := make(map[string]*watchedTarget, len(targets))
	programs := map[string][]*watchedTarget{}
	for _, t := range targets {
		t.Check = t.Check.WithDefaults()
		w := c.watches[t.ID]
		switch {
		case w == nil:
			// Give the new target a phase in the interval that is far from those of its host's other targets, so
			// that the loss of the host is noticed soon. Multiples of the golden ratio divide an interval evenly,
			// however many there are. A few hosts share their phases, and wake this process together.
			h := c.hosts[t.Host]
			if h == nil {
				h = &hostSpread{number: len(c.hosts)}
				c.hosts[t.Host] = h
			}
			_, phase := math.Modf(float64(h.targets)/math.Phi + float64(h.number/hostsTogether)*math.Sqrt2)
			w = &watchedTarget{target: t, verdict: known[t.ID].restored(c.Now()), turn: h.targets + h.number, phase: phase, began: c.began, wake: wait.NewSignal()}
			w.verdict.State = cmp.Or(w.verdict.State, Unknown)
			w.notBefore = c.Now().Add(time.Duration(phase * float64(firstSpread)))
			w.probeSoon()
			h.targets++
		case w.target != t:
			w.target = t
			w.probeNow()
		}
		kept[t.ID] = w
		if t.Program != "" {
			programs[t.Program] = append(programs[t.Program], w)
		}
	}
	// Link the targets that are ports of one program.
	for _, w := range kept {
		w.ports = programs[w.target.Program]
		w.wake.Set()
	}
	c.watches = kept
	c.news.Set()
}

// begin completes a zero Checker. The caller holds c.mu.
func (c *Checker) begin() {
	if c.news == nil {
		c.news = wait.NewSignal()
		c.hosts = map[string]*hostSpread{}
		c.began = c.Now().Add(wait.Beat(time.Second) - time.Second) // the nearest moment on the grid of the process's polls
	}
}

// Verdicts returns the verdicts of all targets, by their IDs.
func (c *Checker) Verdicts() map[string]Verdict {
	c.mu.Lock()
	defer c.mu.Unlock()
	verdicts := make(map[string]Verdict, len(c.watches))
	for id, w := range c.watches {
		verdicts[id] = w.verdict
	}
	return verdicts
}

// Recheck probes all targets of a host at once.
func (c *Checker) Recheck(host string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.watches {
		if w.target.Host == host {
			w.probeNow()
		}
	}
}

// Submit takes a result from elsewhere, such as the server itself. A failure counts like one
// of a probe. An answer does not count, because a service that listens may not work yet, but
// the target is probed at once. Submit a change only once, so that later probes can overrule
// it. Submit ignores an unknown target.
func (c *Checker) Submit(id string, r Result) {
	c.mu.Lock()
	w := c.watches[id]
	c.mu.Unlock()
	if w == nil {
		return
	}
	if !r.Outcome.Up() {
		c.applyResult(w, finishedProbe{&probe{level: Connect}, r})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	w.probeNow()
}

// SetStalled records a server's report of the services that accept no connections: ids are their targets, and
// the server's other targets are not stalled. A stalled target gets a shorter timeout until the given time. A
// target whose state changes is probed at once.
func (c *Checker) SetStalled(host string, ids []string, until time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, w := range c.watches {
		stalledUntil := time.Time{}
		if slices.Contains(ids, id) {
			stalledUntil = until
		}
		if w.target.Host != host || w.stalled == stalledUntil {
			continue
		}
		if w.stalled.IsZero() != stalledUntil.IsZero() {
			w.probeNow()
		}
		w.stalled = stalledUntil
		w.wake.Set()
	}
}

// Run checks until ctx is done. It returns nil after all probes have ended. Only one call
// may run at a time.
func (c *Checker) Run(ctx context.Context) error {
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	running := map[*watchedTarget]context.CancelFunc{}
	for {
		c.mu.Lock()
		c.begin()
		wanted := make(map[*watchedTarget]string, len(c.watches))
		for id, w := range c.watches {
			wanted[w] = id
		}
		c.mu.Unlock()

		// Stop the watches of former targets, and start those of new ones.
		for w, stop := range running {
			if _, is := wanted[w]; !is {
				stop()
				delete(running, w)
			}
		}
		for w, id := range wanted {
			if running[w] == nil {
				ctx, stop := context.WithCancel(ctx)
				running[w] = stop
				group.Go(func() {
					// Watch until ctx is done. After a panic, cancel the present probes, and probe the target anew.
					for panics.Try(c.Log, "monitoring of "+id, func() error { c.watch(ctx, w); return nil }) != nil {
						c.locked(func() {
							for len(w.probes) > 0 {
								w.endProbe(w.probes[0])
							}
						})
						if wait.Sleep(ctx, watchAgain) != nil {
							return
						}
					}
				})
			}
		}

		select {
		case <-ctx.Done():
			return nil
		case <-c.news:
		}
	}
}

// locked calls f with the lock, and releases it even if f panics.
func (c *Checker) locked(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// watchAgain is the pause of a target's watch after a panic.
const watchAgain = time.Second

// watch probes one target until ctx is done, and returns after its probes have ended.
func (c *Checker) watch(ctx context.Context, w *watchedTarget) {
	var group sync.WaitGroup
	defer group.Wait()
	for {
		now := c.Now()
		// Sleep until the next probe is due. A wake-up has the time computed again.
		var next time.Time
		var level Level
		c.locked(func() { next, level = w.nextDue(now) })
		if left := next.Sub(now); left > 0 {
			if woken, _ := wait.For(ctx, w.wake, left); woken {
				continue
			}
		}
		if ctx.Err() != nil {
			return
		}

		// The oldest probe fails before its timeout if the service accepts no connections.
		var failed *finishedProbe
		c.locked(func() {
			now, timeout := c.Now(), w.latency.stalledTimeout(w.target.Check)
			if len(w.probes) > 0 && w.isStalled(now) && !now.Before(w.probes[0].began.Add(timeout)) {
				reason := "no answer within " + durationText(timeout) + ", and it is not accepting connections"
				failed = &finishedProbe{w.probes[0], Result{Outcome: TimedOut, Reason: reason, At: now, Took: now.Sub(w.probes[0].began)}}
			}
		})
		if failed != nil {
			c.applyResult(w, *failed)
			continue
		}
		if level == "" { // no probe is due
			continue
		}

		// Probe in a goroutine, so that a second probe can begin if this one is late.
		probeCtx, cancel := context.WithCancel(ctx)
		var p *probe
		var target Target
		c.locked(func() { p, target = w.beginProbe(level, c.Now(), cancel) })
		group.Go(func() {
			// If the handling of the result panics too, the probe is abandoned.
			if panics.Try(c.Log, "check of "+target.Name, func() error { c.probe(probeCtx, w, p, target); return nil }) != nil {
				c.locked(func() { w.endProbe(p) })
			}
		})
	}
}

// probe probes a target once and takes the result. It ignores the result of a probe that was
// cancelled: the cancellation may be all that it shows.
func (c *Checker) probe(ctx context.Context, w *watchedTarget, p *probe, target Target) {
	var result Result
	err := panics.Try(c.Log, "probe of "+target.Name, func() error { result = c.Probe(ctx, target); return nil })
	if err != nil {
		result = Result{Outcome: Unprobed, Reason: err.Error(), At: c.Now()}
	}
	if ctx.Err() == nil {
		c.applyResult(w, finishedProbe{p, result})
	}
}

// applyResult applies the result of a probe to the verdict of its target. If the state or the kind of failure
// changes, it logs that and calls c.Changed.
func (c *Checker) applyResult(w *watchedTarget, o finishedProbe) {
	w.order.Lock()
	defer w.order.Unlock()
	t, before, after := c.step(w, o)
	if before.State == after.State && before.Hard == after.Hard && before.Late == after.Late {
		return
	}
	level := slog.LevelInfo
	switch {
	case before.State == after.State: // The probes of a dead host alternate between hard and soft failures.
		level = slog.LevelDebug
	case after.State == Down:
		level = slog.LevelWarn
	}
	c.Log.Log(context.Background(), level, "service is "+string(after.State), "name", t.Name, "addr", t.Addr, "reason", after.Last.Reason)
	c.Changed(t.ID, before, after)
}

// step updates the verdict of a target with the outcome of a probe, and returns the verdict before
// and after. It also sets the pause until the target's next probe, and wakes the targets that the
// outcome affects. Outcomes that show nothing new change nothing.
func (c *Checker) step(w *watchedTarget, o finishedProbe) (t Target, before, after Verdict) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t, before = w.target, w.verdict
	tookTurns := w.takesTurns()
	now := c.Now()
	switch {
	case !w.endProbe(o.probe) || c.watches[t.ID] != w:
		return t, before, before // nobody waits for it any more
	case t.Awaited && before.State == Unknown:
		return t, before, before
	case o.level == Connect && o.Outcome.Up() && t.Check.Level != Connect:
		return t, before, before // the answer to a connect probe shows nothing about the service
	case o.number > 0 && o.number < w.answered && !o.Outcome.Up() && !o.Outcome.Hard():
		return t, before, before // a later probe was answered already, so only a hard failure counts
	case o.Outcome == Unprobed && now.Sub(c.complained) >= time.Minute:
		c.complained = now
		c.Log.Error("this server cannot check services", "reason", o.Reason)
	case o.Outcome.Up():
		w.answered = max(w.answered, o.number)
		w.latency.add(o.Took)
	}

	// If the probe did not check the certificate, the last warning about it still counts.
	switch {
	case !o.Outcome.Up():
	case o.level == Certificate:
		w.warning = ""
		if o.Outcome == Warning {
			w.warning = o.Reason
		}
	case w.warning != "":
		o.Outcome, o.Reason = Warning, w.warning
	}
	after = before.Step(t.Check, o.Result, now)
	w.verdict = after

	if o.number > 0 { // not a result from elsewhere
		c.setPause(w, o, now)
	}
	c.probeOthers(w, o, before)
	if w.takesTurns() != tookTurns {
		w.wakeOtherPorts()
	}
	return t, before, after
}

// setPause sets the earliest time of the target's next probe, so that checks do not add to an overload. The
// pause grows with the time that the probe took. While the target is down and slow or stalled, it backs off
// further each time, and the more so the more targets of its host are silent. The caller holds c.mu.
func (c *Checker) setPause(w *watchedTarget, o finishedProbe, now time.Time) {
	took := now.Sub(o.began)
	if w.verdict.State != Down || o.Outcome.Up() || wait.Rest(took) <= downInterval && !w.isStalled(now) {
		w.silences.Reset()
		w.pausedUntil = now.Add(wait.Rest(took))
		return
	}
	silent := 0 // targets of the host that are down and silent
	for _, other := range c.watches {
		if other.target.Host == w.target.Host && other.silences.Failing() {
			silent++
		}
	}
	w.silences.First, w.silences.Max = downInterval, min(time.Duration(max(1, silent))*longestSilence, longestSilences)
	w.pausedUntil = now.Add(w.silences.Failed(took))
}

// probeOthers schedules probes of the targets that are related to w, after the result o has updated w's verdict
// from before: their state may have changed too. The caller holds c.mu.
func (c *Checker) probeOthers(w *watchedTarget, o finishedProbe, before Verdict) {
	after := w.verdict

	// The other ports of the same program.
	if before.Works() && before.Fails == 0 && after.Fails > 0 {
		w.doubtOtherPorts()
	}

	// The other services of its server: they may be down, or up again, too.
	isLost := (o.Outcome == TimedOut || o.Outcome == Unreachable) && before.Fails == 0 && before.State != Down
	isBack := before.State == Down && after.State != Down
	for _, other := range c.watches {
		switch {
		case other.target.Host != w.target.Host:
		case isLost:
			other.probeSoon()
		case isBack && other.verdict.State == Down:
			other.probeNow()
		}
	}
}
