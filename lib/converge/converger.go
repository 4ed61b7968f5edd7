package converge

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"iwx/lib/sys/wait"
)

// Applier applies the items of one kind to this server. Its methods are called
// for one item at a time, with a deadline, by one process at a time.
type Applier interface {
	// Check returns what Apply would do, and changes nothing. change is "" if the item is
	// as it should be; otherwise it is in the imperative:
	// "mount 192.0.2.1:/srv/iwx at /srv/iwx".
	Check(ctx context.Context, item Item) (change string, err error)

	// Apply applies the item, also in place of an earlier spec of it. It is idempotent.
	// After an error, a part may be done.
	Apply(ctx context.Context, item Item) error

	// Remove takes back what Apply did for the item, under earlier specs too. It keeps
	// what was there before. It is idempotent, and may be called without Apply before.
	// The item has the spec that was applied last, or begun.
	Remove(ctx context.Context, item Item) error
}

// ErrBusy means that an applier needs a lock that another process has. That process may be waiting for the converger's
// own lock, so the converger releases it for a moment, and then begins again.
var ErrBusy = errors.New("busy")

// These limit how long a converger gives way to other processes before a busy item counts as failed.
const (
	busyAttempts = 140
	busyPause    = 100 * time.Millisecond
)

// Journal stores what converging needs after a crash. Each method returns when its data is
// on the disk.
type Journal interface {
	// Load returns everything. An empty journal is a zero Saved.
	Load(ctx context.Context) (*Saved, error)
	// Receive replaces the document that is desired.
	Receive(ctx context.Context, rev Revision) error
	// Begin notes that the item is about to be applied, in place of what was
	// noted of it before, keeping its place in the order.
	Begin(ctx context.Context, item Item) error
	// End forgets an item: what was applied of it is taken back.
	End(ctx context.Context, item Item) error
	// Report replaces the results.
	Report(ctx context.Context, status Status) error
}

// Saved is the content of a journal.
type Saved struct {
	Desired Revision // received last; its Version is "" if there was none
	Begun   []Item   // in the order in which they were first begun
	Status  Status   // as last reported
}

// Latest returns the last status, with the version of the document that is desired now.
func (s *Saved) Latest() Status {
	now := s.Status
	now.Desired = s.Desired.Version
	return now
}

// The states of an item.
const (
	StateOK           = "applied"       // in messages and in the state, as earlier versions have it; pages show "ok"
	StateFailed       = "failed"        // it is tried again
	StatePending      = "pending"       // its turn has not come, or it waits for another
	StateNeedsUpgrade = "needs upgrade" // this version of iwx does not know its kind
)

// Result is the state of one item.
type Result struct {
	Kind    string `json:"kind"`
	Name    string `json:"name"`
	Digest  string `json:"digest,omitempty"` // of the item that was tried; "": a removal, or from an older version of iwx
	State   string `json:"word"`
	Removal bool   `json:"removal,omitempty"` // it is no longer desired, and still to be taken back
	Error   string `json:"error,omitempty"`   // one line
	Since   int64  `json:"since"`             // since when it is in this state, unix milliseconds
}

func (r *Result) item() Item { return Item{Kind: r.Kind, Name: r.Name} }

// String returns the item for sentences.
func (r *Result) String() string { return r.item().String() }

// Status is the state of a server's profile. It is zero for a server without a profile.
type Status struct {
	Desired     string   `json:"desired"`           // the version received last
	LastApplied string   `json:"reached,omitempty"` // the version that was last applied in all its items
	Items       []Result `json:"items,omitempty"`   // in the order of the document, then items to remove
	Error       string   `json:"error,omitempty"`   // why the items could not be checked, one line
}

// Current reports whether there is a document, and all its items are applied.
func (s Status) Current() bool { return s.State() == StateOK }

func (s *Status) equal(t *Status) bool {
	return s.Desired == t.Desired && s.LastApplied == t.LastApplied && s.Error == t.Error && slices.Equal(s.Items, t.Items)
}

// State returns the state of the whole profile, or "" for a server without one.
func (s Status) State() string {
	trouble := s.FirstProblem()
	switch {
	case s.Error != "":
		return StateFailed
	case trouble != nil:
		return trouble.State
	case s.Desired == "":
		return ""
	case s.Desired != s.LastApplied:
		return StatePending
	}
	return StateOK
}

// FirstProblem returns the first item that failed or needs an upgrade, else the first pending one; nil if all are
// applied.
func (s Status) FirstProblem() *Result {
	var first *Result
	for i := range s.Items {
		switch r := &s.Items[i]; {
		case r.State == StateOK:
		case r.State != StatePending:
			return r
		case first == nil:
			first = r
		}
	}
	return first
}

// Unapplied compares items, the present profile, with this status, the server's last report. It returns a
// result for each item that is not applied, and for each that the server has yet to remove. An item that has
// changed since the report is pending. A result without a digest matches by kind and name. Only kinds for
// which counts returns true are included.
func (s Status) Unapplied(items []Item, counts func(kind string) bool) (list []Result) {
	for _, item := range items {
		if !counts(item.Kind) {
			continue
		}
		result := Result{Kind: item.Kind, Name: item.Name, Digest: item.Digest(), State: StatePending}
		for _, r := range s.Items {
			if !r.Removal && r.item().same(item) && (r.Digest == "" || r.Digest == result.Digest) {
				result = r
			}
		}
		if result.State != StateOK {
			list = append(list, result)
		}
	}
	for _, r := range s.Items {
		switch {
		case !counts(r.Kind) || indexOf(items, r.item()) >= 0:
		case r.Removal:
			list = append(list, r)
		default: // the server does not know yet that it has to remove the item
			list = append(list, Result{Kind: r.Kind, Name: r.Name, State: StatePending, Removal: true})
		}
	}
	return list
}

// Change describes what converging would do to one item.
type Change struct {
	Item
	Text string // in the imperative
	Err  error  // why that is unknown
}

// callLimit is the default limit for one call of an applier. mount.nfs(8) retries for two
// minutes: an applier has to shorten that.
const callLimit = 45 * time.Second

// Converger applies documents to a server. It is safe for concurrent use. Lock keeps apart
// the processes that converge.
type Converger struct {
	Appliers map[string]Applier // by kind
	Journal  Journal
	Lock     func(ctx context.Context) (unlock func(), err error) // may be nil
	Limits   map[string]time.Duration                             // of one call, by kind; the default is callLimit
	Now      func() time.Time
	Log      *slog.Logger

	calls    wait.Calls // of appliers, by item
	mu       sync.Mutex
	failures map[string]*failedItem // by item
}

// Plan returns what Converge would do, and does nothing.
func (c *Converger) Plan(ctx context.Context, doc Document) ([]Change, error) {
	if err := doc.Check(); err != nil {
		return nil, err
	}
	saved, err := c.Journal.Load(ctx)
	if err != nil {
		return nil, err
	}
	var list []Change
	for _, item := range slices.Backward(saved.Begun) {
		if indexOf(doc.Items, item) < 0 {
			list = append(list, Change{Item: item, Text: "undo " + item.String()})
		}
	}
	for _, item := range doc.Items {
		text, err := c.check(ctx, item)
		if text != "" || err != nil {
			list = append(list, Change{Item: item, Text: text, Err: err})
		}
	}
	return list, ctx.Err()
}

// Converge makes the document the desired one, applies it, and returns the state of each
// item. The status has the errors of items that fail; they hold up only the items below the
// same path. The error of Converge is that of the journal, of the lock, or of a document
// that Check refuses.
//
// After an interruption, converging again, to this document or another, continues there.
func (c *Converger) Converge(ctx context.Context, rev Revision) (Status, error) {
	return c.converge(ctx, &rev, allItems)
}

// Withdraw removes the applied items that are not in kept, and leaves the others as they are until the next document
// comes. It is Converge otherwise.
func (c *Converger) Withdraw(ctx context.Context, kept []Item) (Status, error) {
	return c.converge(ctx, new(Document{Items: kept}.Revision()), onlyRemovals)
}

// Adopt records items that were applied under another journal, unless this one knows them already. Like any other, they
// are removed when a document lacks them.
func (c *Converger) Adopt(ctx context.Context, items []Item) error {
	if len(items) == 0 {
		return nil
	}
	if c.Lock != nil {
		unlock, err := c.Lock(ctx)
		if err != nil {
			return err
		}
		defer unlock()
	}
	saved, err := c.Journal.Load(ctx)
	if err != nil {
		return err
	}
	for _, item := range items {
		if indexOf(saved.Begun, item) >= 0 {
			continue
		}
		if err := c.Journal.Begin(ctx, item); err != nil {
			return err
		}
	}
	return nil
}

// converge saves rev as the desired document and applies it; with nil, it applies the saved document, if
// there is one. scope selects the items to try.
func (c *Converger) converge(ctx context.Context, rev *Revision, scope scope) (Status, error) {
	if rev != nil {
		doc, err := rev.Document.asStored()
		if err != nil {
			return Status{}, err
		}
		rev = &Revision{Version: rev.Version, Document: doc}
	}
	for range busyAttempts {
		passing, giveWay := context.WithCancelCause(ctx)
		status, err := c.attempt(passing, rev, scope, giveWay)
		giveWay(nil)
		if !errors.Is(context.Cause(passing), ErrBusy) {
			return status, err
		}
		if err := wait.Sleep(ctx, busyPause); err != nil {
			return status, err
		}
	}
	return c.attempt(ctx, rev, scope, nil)
}

// attempt makes one pass over the items for converge. It holds c.Lock meanwhile.
func (c *Converger) attempt(ctx context.Context, rev *Revision, scope scope, giveWay context.CancelCauseFunc) (Status, error) {
	if c.Lock != nil {
		unlock, err := c.Lock(ctx)
		if err != nil {
			return Status{}, err
		}
		defer unlock()
	}
	saved, err := c.Journal.Load(ctx)
	if err != nil {
		return Status{}, err
	}
	if rev != nil && saved.Desired.Version != rev.Version {
		if err := c.Journal.Receive(ctx, *rev); err != nil {
			return saved.Status, err
		}
		saved.Desired = *rev
	}
	if saved.Desired.Version == "" {
		return saved.Status, nil
	}
	p := &pass{converger: c, scope: scope, version: saved.Desired.Version, items: saved.Desired.Items, begun: saved.Begun, old: saved.Status}
	p.giveWay = giveWay
	p.run(ctx)
	if ctx.Err() != nil {
		return saved.Status, ctx.Err()
	}
	// Drop the failures of items that are no longer desired nor to be removed.
	p.converger.mu.Lock()
	maps.DeleteFunc(p.converger.failures, func(_ string, f *failedItem) bool {
		return !slices.ContainsFunc(slices.Concat(p.results, p.removals), func(r Result) bool { return r.item().same(f.item) })
	})
	p.converger.mu.Unlock()
	return p.report(ctx)
}

// asStored returns the document without space in its specs, so that its items can be compared with stored ones. It fails
// for a document that Check refuses.
func (d Document) asStored() (stored Document, err error) {
	data, err := d.encode()
	if err == nil {
		err = json.Unmarshal(data, &stored)
	}
	if err == nil {
		err = stored.Check()
	}
	return stored, err
}

// report returns the status after a pass, and saves it if it has changed. An item whose state is unchanged
// keeps its time; a new state other than StateOK is logged.
func (p *pass) report(ctx context.Context) (Status, error) {
	s := Status{Desired: p.version, LastApplied: p.old.LastApplied, Items: append(p.results, p.removals...)}
	for i := range s.Items {
		r := &s.Items[i]
		before := slices.IndexFunc(p.old.Items, func(old Result) bool {
			return old.item().same(r.item()) && old.State == r.State && old.Removal == r.Removal
		})
		if before >= 0 {
			r.Since = p.old.Items[before].Since
			continue
		}
		r.Since = p.converger.Now().UnixMilli()
		if r.State != StateOK {
			p.converger.Log.Warn("a profile item has drifted", "item", r.String(), "word", r.State, "error", r.Error, "removal", r.Removal)
		}
	}
	if s.FirstProblem() == nil {
		s.LastApplied = p.version
	}
	if s.equal(&p.old) {
		return s, nil
	}
	return s, p.converger.Journal.Report(ctx, s)
}
