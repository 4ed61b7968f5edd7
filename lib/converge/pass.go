package converge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// pass is one run through a document.
type pass struct {
	converger *Converger
	scope     scope
	version   string // of the document
	items     []Item
	begun     []Item // as the journal has them
	old       Status
	removals  []Result
	results   []Result

	// giveWay cancels the pass because an applier is busy. It is nil in the last attempt, where that item fails instead.
	giveWay context.CancelCauseFunc
}

// run removes the items that are no longer desired, the last begun first, and then applies the desired ones,
// in order. It collects the results in p.removals and p.results.
func (p *pass) run(ctx context.Context) {
	for _, item := range slices.Backward(p.begun) {
		if indexOf(p.items, item) >= 0 {
			continue
		}
		// The item has to wait for a failed removal below its path.
		waitsFor := ""
		if i := slices.IndexFunc(p.removals, func(r Result) bool { return beneath(r.Name, item.Name) }); i >= 0 {
			waitsFor = p.removals[i].String() + ", which has not been undone yet"
		}
		r := p.try(ctx, item, toRemove, waitsFor)
		if ctx.Err() != nil {
			return
		}
		if r.State != "" {
			p.removals = append(p.removals, r)
		}
	}
	if ctx.Err() != nil || p.scope == onlyRemovals {
		return
	}
	for _, item := range p.items {
		// The item has to wait for an unapplied item above its path, and for a failed removal above or
		// below it.
		waitsFor := ""
		for _, r := range slices.Concat(p.removals, p.results) {
			if r.State != StateOK && (beneath(item.Name, r.Name) || r.Removal && beneath(r.Name, item.Name)) {
				waitsFor = r.String()
				break
			}
		}
		r := p.try(ctx, item, toApply, waitsFor)
		if ctx.Err() != nil {
			return
		}
		p.results = append(p.results, r)
	}
}

// change removes an item, or applies it if its applier finds a difference. It returns the item's new state,
// "" after a removal.
func (p *pass) change(ctx context.Context, item Item, removal bool) (state string, err error) {
	applier := p.converger.Appliers[item.Kind]
	if applier == nil {
		return StateNeedsUpgrade, unknownKind(item)
	}
	if removal {
		err = p.converger.call(ctx, item, func(ctx context.Context) error { return applier.Remove(ctx, item) })
		if err == nil {
			err = p.converger.Journal.End(ctx, item)
		}
		if err != nil {
			return StateFailed, err
		}
		p.converger.Log.Info("a profile item was undone", "item", item.String())
		return "", nil
	}
	change, err := p.converger.check(ctx, item)
	// Record the item in the journal before applying it, so that it can be removed after a crash. Do so also
	// if there is nothing to apply: only its applier can tell whether iwx made what is there.
	if i := indexOf(p.begun, item); err == nil && (i < 0 || !p.begun[i].equal(item)) {
		err = p.converger.Journal.Begin(ctx, item)
	}
	if err == nil && change != "" {
		err = p.converger.call(ctx, item, func(ctx context.Context) error { return applier.Apply(ctx, item) })
	}
	if err != nil {
		return StateFailed, err
	}
	if change != "" {
		p.converger.Log.Info("a profile item was applied", "item", item.String(), "change", change)
	}
	return StateOK, nil
}

// callGrace is how long a call may take to notice that its deadline has passed.
const callGrace = 2 * time.Second

// Finisher is an Applier that completes a change once it has begun, even if it is cancelled. The lock is held until then.
type Finisher interface{ Finishes() }

// check returns what the item's applier would change, "" for nothing.
func (c *Converger) check(ctx context.Context, item Item) (change string, err error) {
	applier := c.Appliers[item.Kind]
	if applier == nil {
		return "", unknownKind(item)
	}
	found := make(chan string, 1) // a call that hangs may write later
	err = c.call(ctx, item, func(ctx context.Context) error {
		text, err := applier.Check(ctx, item)
		found <- text
		return err
	})
	if err != nil {
		return "", err
	}
	return <-found, nil
}

// call calls a method of an applier, with a deadline. If the call hangs in the kernel, for
// example on a dead file server, only its item has to wait for it.
func (c *Converger) call(ctx context.Context, item Item, method func(context.Context) error) error {
	limit := cmp.Or(c.Limits[item.Kind], callLimit)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	grace := callGrace
	if _, finishes := c.Appliers[item.Kind].(Finisher); finishes {
		grace = limit
	}
	since, err := c.calls.Do(ctx, item.String(), c.Now(), grace, func(ctx context.Context) error {
		return panics.Try(c.Log, "item "+item.String()+" of the profile", func() error { return method(ctx) })
	})
	switch {
	case errors.Is(err, wait.ErrHangs) && !since.IsZero():
		return fmt.Errorf("the operation that started at %s is still hung", since.UTC().Format(time.RFC3339))
	case errors.Is(err, wait.ErrHangs):
		return fmt.Errorf("no response within %s; it may still be hung", limit)
	case errors.Is(err, context.DeadlineExceeded):
		doing := strings.TrimSuffix(fault.Message(err), fault.Message(context.DeadlineExceeded))
		return errors.New(strings.TrimSuffix(fmt.Sprintf("did not finish within %s: %s", limit, doing), ": "))
	}
	return err
}

// indexOf returns the index of the item among items, or -1.
func indexOf(items []Item, item Item) int { return slices.IndexFunc(items, item.same) }

// beneath reports whether both names are paths and the first is the second, or
// below it.
func beneath(name, above string) bool {
	return strings.HasPrefix(above, "/") && host.Within(name, above)
}

func unknownKind(item Item) error {
	return fmt.Errorf("this version of iwx does not support the kind %q: upgrade iwx", item.Kind)
}

// maxError limits the error of a result, in bytes.
const maxError = 300

// firstLine returns an error as a result has it.
func firstLine(err error) string {
	text, _, _ := strings.Cut(strings.TrimSpace(fault.Message(err)), "\n")
	return fault.Shorten(text, maxError)
}

// retryWaits are the waits before a failed item is tried again. They are short enough
// that an overloaded server recovers within a minute.
func retryWaits() wait.Backoff {
	return wait.Backoff{First: 10 * time.Second, Max: 40 * time.Second}
}

// failedItem is an item that failed the last time.
type failedItem struct {
	wait.Backoff
	item    Item
	removal bool
	retry   time.Time
}

// scope selects the items that a pass tries. The other items keep their results.
type scope int

const (
	allItems scope = iota
	dueItems       // all except failed items whose retry is not due
	onlyRemovals
)

// Whether try removes the item.
const (
	toApply  = false
	toRemove = true
)

// try applies or removes an item, and returns the result. If waitsFor names another item, this one is only
// marked as pending. An item whose retry is not due keeps its last result.
func (p *pass) try(ctx context.Context, item Item, removal bool, waitsFor string) Result {
	r := Result{Kind: item.Kind, Name: item.Name, Removal: removal}
	if !removal {
		r.Digest = item.Digest()
	}
	if waitsFor != "" {
		r.State, r.Error = StatePending, "waiting for "+waitsFor
		p.note(item, removal, r.State, 0)
		return r
	}
	if last := p.skipped(item, removal); last != nil {
		return *last
	}
	began := p.converger.Now()
	state, err := p.change(ctx, item, removal)
	r.State = state
	if err != nil {
		r.Error = firstLine(err)
	}
	if errors.Is(err, ErrBusy) && p.giveWay != nil {
		p.giveWay(ErrBusy)
	}
	if ctx.Err() == nil {
		p.note(item, removal, state, p.converger.Now().Sub(began))
	}
	return r
}

// skipped returns the last result of a failed item whose retry is not due yet. It returns nil if the pass has
// to try the item.
func (p *pass) skipped(item Item, removal bool) *Result {
	i := slices.IndexFunc(p.old.Items, func(r Result) bool { return r.item().same(item) && r.Removal == removal })
	if i < 0 || p.scope != dueItems {
		return nil
	}
	last := &p.old.Items[i]
	p.converger.mu.Lock()
	defer p.converger.mu.Unlock()
	if f := p.converger.failures[item.String()]; f != nil && f.removal == removal && f.item.equal(item) && p.converger.Now().Before(f.retry) {
		return last
	}
	return nil
}

// note records whether an item failed, and when to retry it.
func (p *pass) note(item Item, removal bool, state string, took time.Duration) {
	p.converger.mu.Lock()
	defer p.converger.mu.Unlock()
	key := item.String()
	if state != StateFailed {
		delete(p.converger.failures, key)
		return
	}
	f := p.converger.failures[key]
	if f == nil || f.removal != removal || !f.item.equal(item) {
		f = &failedItem{Backoff: retryWaits(), item: item, removal: removal}
	}
	f.retry = p.converger.Now().Add(f.Failed(took))
	if p.converger.failures == nil {
		p.converger.failures = map[string]*failedItem{}
	}
	p.converger.failures[key] = f
}
