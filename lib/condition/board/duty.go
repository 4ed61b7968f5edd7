package board

import (
	"slices"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// dutySection is the name under which the board sets the conditions of duties.
const dutySection = "duties"

const dutyHint = "on {nodes}: journalctl -u iwx-queued -p warning"

// failure describes work of a duty whose last rounds have failed.
type failure struct {
	duty, work  string        // work is "" until this daemon has seen it fail
	first, last time.Time     // when the first and the last of those rounds ended
	took        time.Duration // the last one
	text        string        // what has failed, and its error
	retried     time.Time     // the start of the round that is under way; zero between two
}

// lasts reports whether the work has been failing for too long.
func (f *failure) lasts(now time.Time) bool {
	return wait.Ago(f.first, f.last) >= Patience && !f.hasRecovered(now)
}

// hasRecovered reports whether the present round has got much further than the failed one. Some rounds, such as those
// that serve a socket, last for as long as they work.
func (f *failure) hasRecovered(now time.Time) bool {
	return !f.retried.IsZero() && wait.Ago(f.retried, now) >= f.took+Patience
}

func (f *failure) condition() condition.Condition {
	return condition.Condition{
		Kind: condition.KindDuty, Item: f.duty, State: "failing", Severity: condition.Warning, Since: f.first,
		Detail: f.text, Hint: dutyHint,
	}
}

// inheritFailures takes over the failing duties of the previous daemon, so that a restart does not end their problems. Each
// stays until its first round, or for Patience if this daemon has no such duty.
func (b *Board) inheritFailures(list []condition.Condition) {
	now := b.now()
	for _, c := range list {
		b.failures = append(b.failures, &failure{duty: c.Item, first: c.Since, last: now, retried: now, text: c.Detail})
	}
}

// Round runs one round of a duty, and records the result. work says what has failed after an error, and tells the
// duty's kinds of rounds apart.
func (b *Board) Round(duty, work string, run func() error) error {
	began := b.now()
	b.noteRetry(duty, work, began)
	err := run()

	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now()
	at := b.failureIndex(duty, work)
	if err == nil && at < 0 {
		return nil
	}
	if err == nil {
		b.failures = slices.Delete(b.failures, at, at+1)
		b.publish()
		return nil
	}
	if at < 0 {
		at = len(b.failures)
		b.failures = append(b.failures, &failure{duty: duty, work: work, first: now})
	}
	f := b.failures[at]
	if f.hasRecovered(now) {
		f.first = now
	}
	f.last, f.took, f.retried = now, wait.Ago(began, now), time.Time{}
	f.work, f.text = work, work+": "+strings.ReplaceAll(fault.Message(err), "\n", "; ")
	b.publish()
	return err
}

func (b *Board) noteRetry(duty, work string, began time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if at := b.failureIndex(duty, work); at >= 0 {
		b.failures[at].retried = began
	}
}

func (b *Board) failureIndex(duty, work string) int {
	return slices.IndexFunc(b.failures, func(f *failure) bool { return f.duty == duty && (f.work == work || f.work == "") })
}

// Stopped forgets the failures of a duty that is no longer needed.
func (b *Board) Stopped(duty string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.failures = slices.DeleteFunc(b.failures, func(f *failure) bool { return f.duty == duty })
	b.publish()
}
