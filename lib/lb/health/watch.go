package health

import (
	"context"
	"slices"
	"sync"
	"time"

	"iwx/lib/sys/wait"
)

// How often a target is probed. The comment of Checker explains when each interval applies.
const (
	connectInterval     = 500 * time.Millisecond
	doubtInterval       = 100 * time.Millisecond
	downInterval        = time.Second
	certificateInterval = time.Minute
	firstSpread         = 250 * time.Millisecond // the first probes of many new targets are spread over this time
	together            = 10 * time.Millisecond  // probes that are due within it wake the processor once
	hostsTogether       = 4                      // so many hosts are probed at the same moments
	longestSilence      = 10 * time.Second       // the longest wait between probes of a silent target that is down, for each such target of the host
	longestSilences     = 30 * time.Second       // and its upper limit
)

// watchedTarget is a target and the state of its checks. The lock of its Checker guards everything
// but order.
type watchedTarget struct {
	target  Target
	verdict Verdict
	wake    wait.Signal // something is to be done now

	began time.Time        // the beginning of its intervals
	phase float64          // 0..1: the place of its probes in an interval
	turn  int              // which of its connect probes is a full probe instead
	ports []*watchedTarget // of its program, itself included; see turns.go

	probes   []*probe // under way, the oldest first
	number   uint64   // of the probe that began last
	answered uint64   // of the latest full probe with a good answer
	latency  latency
	stalled  time.Time // the service accepts no connections, by a report that is valid until then

	doubted       bool         // probe it as soon as possible
	notBefore     time.Time    // earliest time of a full probe
	pausedUntil   time.Time    // and of any probe, except to confirm a failure
	silences      wait.Backoff // probes in a row that timed out while it was down
	certificateAt time.Time    // when the certificate was last checked
	warning       string       // about the certificate, until its next check

	order sync.Mutex // held while an outcome is taken and reported: one at a time
}

// probe is a probe that is under way.
type probe struct {
	level  Level
	number uint64 // among the target's probes; 0 for a result from elsewhere
	began  time.Time
	isTurn bool // a regular full probe, on which the other ports of the program rely
	cancel context.CancelFunc
}

// finishedProbe is a probe with its result.
type finishedProbe struct {
	*probe
	Result
}

// probeSoon has the target probed as soon as its rest allows.
func (w *watchedTarget) probeSoon() {
	w.doubted = true
	w.wake.Set()
}

// probeNow has the target probed at once, because there is news of it: it ends the rest of a
// slow target.
func (w *watchedTarget) probeNow() {
	w.pausedUntil = time.Time{}
	w.silences.Reset()
	w.probeSoon()
}

func (w *watchedTarget) isStalled(now time.Time) bool { return now.Before(w.stalled) }

// nextDue returns when the target is to be probed next, and at which level. The level is "" if no probe is due
// then, and the caller only has to check the running probes and ask again.
func (w *watchedTarget) nextDue(now time.Time) (time.Time, Level) {
	c := w.target.Check
	if len(w.probes) > 0 {
		// Probes are running. Begin a parallel one when the oldest is late, or sooner if the target is
		// stalled or in doubt, so that a service that hangs reaches Fall failures within one timeout.
		at, began := now.Add(time.Hour), w.probes[0].began // an hour stands for never
		lateAfter := w.latency.late(c)
		switch {
		case w.isStalled(now):
			at = began.Add(w.latency.stalledTimeout(c))
			lateAfter = min(lateAfter, max(w.latency.longest+w.latency.longest/4, doubtInterval)) // every answer so far came sooner
		case w.doubted || w.verdict.Doubtful(c):
			lateAfter = min(lateAfter, max(2*w.latency.longest, doubtInterval)) // most answers came sooner
		}
		if w.verdict.State == Down || w.verdict.Fails+len(w.probes) >= c.Fall {
			return at, "" // those under way are enough
		}
		if parallelAt := later(now, later(w.notBefore, began.Add(lateAfter))); parallelAt.Before(at) {
			return parallelAt, w.level(parallelAt)
		}
		return at, ""
	}

	// No probe is running. Probe a target in doubt at once, and a target that is down at short intervals.
	interval := c.Interval // between full probes while the target is not in doubt
	switch {
	case w.doubted || w.verdict.Doubtful(c):
		at := later(now, w.notBefore)
		confirmsFailure := w.verdict.State != Down && w.verdict.Fails > 0
		if !confirmsFailure && !w.isStalled(now) {
			at = later(at, w.pausedUntil)
		}
		return at, w.level(at)
	case w.verdict.State == Down && w.verdict.Passes == 0:
		at, _ := w.tick(now, min(interval, downInterval))
		at = later(at, w.pausedUntil)
		return at, w.level(at)
	}

	// Otherwise send cheap connect probes. Once in each interval, a full probe replaces one of them.
	at, isFull := w.nextTurn(now, interval)
	if isFull && !at.Before(w.pausedUntil) {
		return at, w.level(at)
	}
	return at, Connect
}

func later(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}

// tick returns the target's next turn after now if it has one in each interval, and the
// number of that turn.
func (w *watchedTarget) tick(now time.Time, interval time.Duration) (time.Time, int) {
	phase := time.Duration(w.phase * float64(interval)).Truncate(together)
	n := (now.Sub(w.began) - phase + interval) / interval
	return w.began.Add(phase + n*interval), int(n)
}

// level returns the level of a full probe: the target's own, but the certificate is checked
// only once a minute.
func (w *watchedTarget) level(at time.Time) Level {
	level := w.target.Check.Level
	if level == Certificate && at.Sub(w.certificateAt) < certificateInterval {
		return Speak
	}
	return level
}

// beginProbe records the start of a probe, and returns it with a copy of the target that has the probe's level.
// A full probe ends the doubt about the target, and delays the next full probe.
func (w *watchedTarget) beginProbe(level Level, now time.Time, cancel context.CancelFunc) (*probe, Target) {
	t := w.target
	isTurn := level != Connect && len(w.probes) == 0 && !w.doubted && w.takesTurns()
	if len(w.probes) == 1 && w.probes[0].isTurn { // Its answer is late.
		w.probes[0].isTurn = false
		w.doubtOtherPorts()
	}
	if level != Connect || t.Check.Level == Connect {
		w.doubted, w.notBefore = false, now.Add(doubtInterval)
	}
	if level == Certificate {
		w.certificateAt = now
	}
	t.Check.Level = level
	w.number++
	p := &probe{level: level, number: w.number, began: now, isTurn: isTurn, cancel: cancel}
	w.probes = append(w.probes, p)
	return p, t
}

// endProbe cancels a probe and removes it from the running ones. It returns false if the probe was removed
// before, so that its result must be ignored. A result from Submit (number 0) always counts.
func (w *watchedTarget) endProbe(p *probe) bool {
	if p.number == 0 {
		return true
	}
	p.cancel()
	i := slices.Index(w.probes, p)
	if i < 0 {
		return false
	}
	w.probes = slices.Delete(w.probes, i, i+1)
	w.wake.Set()
	return true
}

// How long an answer may take, relative to the earlier answers of a target.
const (
	lateFactor  = 4                      // an answer is late after so many times the longest
	hurryFactor = 2                      // and has failed after so many, if nothing is accepted for all that time
	minLate     = 250 * time.Millisecond // no answer is late before
	minHurry    = 400 * time.Millisecond // and none has failed before
	enoughAsks  = 30                     // answers until the longest can be relied on: a minute of HTTP
	forgetting  = 200                    // after so many answers, a long one counts for a third of itself
)

// latency is how long the answers of a target take: the longest, which is forgotten slowly,
// so that a page that is slow now and then stays known as such.
type latency struct {
	longest time.Duration
	answers int
}

// add adds one more answer.
func (l *latency) add(took time.Duration) {
	l.longest = max(took, l.longest-l.longest/forgetting)
	l.answers = min(l.answers+1, enoughAsks)
}

// late returns the time after which an answer is so late that another probe begins. That
// alone is no failure.
func (l *latency) late(c Check) time.Duration {
	return min(max(lateFactor*l.longest, minLate), c.Timeout)
}

// stalledTimeout returns the time for an answer if the service accepts no connections, and so has
// finished nothing since. It is the whole Timeout until enough answers are known.
func (l *latency) stalledTimeout(c Check) time.Duration {
	if l.answers < enoughAsks {
		return c.Timeout
	}
	return min(max(hurryFactor*l.longest, minHurry), c.Timeout)
}
