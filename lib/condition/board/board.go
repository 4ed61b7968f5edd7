// Package board keeps the conditions that the daemon of a server currently sees. Each watcher sets them under its own name,
// and the daemon's duties add themselves while they keep failing.
//
// The daemon reads the board from memory, so a full disk stops neither its alerts nor a node's reports. The tools read a
// copy in the run directory. Conditions that a tool can find at the moment of asking need no watcher: package ops/status
// has the checks for those.
package board

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"iwx/lib/condition"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Patience is how long a duty may keep failing, or a watcher stay silent, before that is a condition.
const Patience = 2 * time.Minute

// Find returns all conditions that a watcher sees now. last has its previous result, which may come from the previous
// daemon. After an error, that result stays.
type Find func(ctx context.Context, last []condition.Condition) ([]condition.Condition, error)

// Board holds the conditions of one daemon. Its methods are safe for concurrent use.
type Board struct {
	// Changed is called after the conditions have changed, and must not block. Set it before the watchers run; it may be nil.
	Changed func()

	path string
	now  func() time.Time
	log  *slog.Logger

	mu        sync.Mutex
	inherited []section // from the previous daemon
	watchers  []*watcher
	failures  []*failure
	shown     []section // what the file should have
}

// watcher is what the board knows about one source of conditions.
type watcher struct {
	name     string
	said     []condition.Condition
	awaited  time.Time // the start of the first round that has had no result; zero if the last one had
	checking time.Time // the start of the round that is under way; zero between two
}

// New returns a board whose copy for the tools is the file at path.
func New(path string, now func() time.Time, log *slog.Logger) *Board {
	inherited, _ := readSections(path) // The watchers soon find again what a damaged file had.
	b := &Board{path: path, now: now, log: log, inherited: inherited}
	for _, s := range inherited {
		if s.Watcher == dutySection {
			b.inheritFailures(s.Conditions)
		}
	}
	return b
}

// Watcher adds a watcher, and returns the function that runs one round of it. What it has said to the previous daemon
// stays until then, so that a restart does not end a problem.
func (b *Board) Watcher(name string, find Find) func(context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	w := b.watcherNamed(name)
	for _, s := range b.inherited {
		if s.Watcher == name {
			w.said = s.Conditions
			b.shown = append(b.shown, s)
		}
	}
	return func(ctx context.Context) error {
		last := b.beginRound(w)
		defer b.endRound(w)
		found, err := find(ctx, last)
		if err != nil || ctx.Err() != nil {
			return err
		}
		b.Set(name, found)
		return nil
	}
}

func (b *Board) beginRound(w *watcher) (last []condition.Condition) {
	b.mu.Lock()
	defer b.mu.Unlock()
	w.checking = b.now()
	if w.awaited.IsZero() {
		w.awaited = w.checking
	}
	return slices.Clone(w.said)
}

func (b *Board) endRound(w *watcher) {
	b.mu.Lock()
	defer b.mu.Unlock()
	w.checking = time.Time{}
}

func (b *Board) watcherNamed(name string) *watcher {
	for _, w := range b.watchers {
		if w.name == name {
			return w
		}
	}
	w := &watcher{name: name}
	b.watchers = append(b.watchers, w)
	return w
}

// Set replaces the conditions under a name. Work that has a loop of its own calls it directly.
func (b *Board) Set(name string, list []condition.Condition) {
	b.mu.Lock()
	defer b.mu.Unlock()
	w := b.watcherNamed(name)
	w.said, w.awaited = slices.Clone(list), time.Time{}
	b.publish()
}

// Conditions returns the present conditions, in the order in which the watchers were added.
func (b *Board) Conditions() []condition.Condition {
	b.mu.Lock()
	defer b.mu.Unlock()
	return flatten(b.shown)
}

// Review notices what changes by the mere passing of time, such as a watcher that hangs. It also repairs the tools' copy,
// and marks that as current.
func (b *Board) Review(context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.publish()
	if err := writeSections(b.path, b.shown); err != nil {
		return err
	}
	return touch(b.path)
}

// Adopt marks the previous daemon's copy as current, or creates an empty one. A daemon calls it before the tools can see
// that it runs.
func (b *Board) Adopt() error {
	if atomicfile.IsMissing(b.path) {
		return writeSections(b.path, nil)
	}
	return touch(b.path)
}

// publish brings shown up to date, and passes a change on. The caller holds b.mu.
func (b *Board) publish() {
	present := b.sections()
	if slices.EqualFunc(present, b.shown, section.equal) {
		return
	}
	b.logChanges(flatten(b.shown), flatten(present))
	b.shown = present
	_ = writeSections(b.path, present) // Review tries again, and reports the error.
	if b.Changed != nil {
		b.Changed()
	}
}

// sections returns what each watcher contributes now, and last the conditions of the duties.
func (b *Board) sections() (list []section) {
	now := b.now()
	var duties []condition.Condition
	for _, w := range b.watchers {
		said := w.said
		if isOverdue(w.awaited, now) {
			said = Outdated(said)
		}
		if len(said) > 0 {
			list = append(list, section{Watcher: w.name, Conditions: said})
		}
		if isOverdue(w.checking, now) {
			duties = append(duties, hangingDuty(w))
		}
	}
	for _, f := range b.failures {
		if f.lasts(now) {
			duties = append(duties, f.condition())
		}
	}
	if duties != nil {
		list = append(list, section{Watcher: dutySection, Conditions: duties})
	}
	return list
}

func isOverdue(began, now time.Time) bool { return !began.IsZero() && wait.Ago(began, now) >= Patience }

func hangingDuty(w *watcher) condition.Condition {
	return condition.Condition{
		Kind: condition.KindDuty, Item: w.name, State: "hangs", Severity: condition.Unknown, Since: w.checking,
		Detail: "a check has taken longer than " + human.Age(Patience), Hint: dutyHint,
	}
}

// unknown is the state of a condition that nobody keeps up to date.
const unknown = "unknown"

// Outdated returns what is left of a silent watcher's conditions. A problem may or may not have ended, and a note is dropped.
func Outdated(list []condition.Condition) (outdated []condition.Condition) {
	for _, c := range list {
		if c.Severity == condition.OK {
			continue
		}
		if c.State != unknown {
			c.Detail = lastSeen(c)
		}
		c.State, c.Severity, c.Headline = unknown, condition.Unknown, ""
		outdated = append(outdated, c)
	}
	return outdated
}

func lastSeen(c condition.Condition) string {
	if c.Detail == "" {
		return "the last check found: " + c.State
	}
	return "the last check found: " + c.State + ": " + c.Detail
}

// logChanges logs the problems that have begun or ended.
func (b *Board) logChanges(before, after []condition.Condition) {
	type subject struct{ kind, item, node string }
	lasting := map[subject]bool{}
	for _, c := range condition.NeedingAttention(before) {
		lasting[subject{c.Kind, c.Item, c.Node}] = false
	}
	for _, c := range condition.NeedingAttention(after) {
		about := subject{c.Kind, c.Item, c.Node}
		if _, isKnown := lasting[about]; !isKnown {
			b.log.Warn("a problem has begun", "kind", c.Kind, "item", c.Item, "state", c.State, "detail", c.Detail)
		}
		lasting[about] = true
	}
	for about, lasts := range lasting {
		if !lasts {
			b.log.Info("a problem is over", "kind", about.kind, "item", about.item)
		}
	}
}
