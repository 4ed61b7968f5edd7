package converge

import (
	"cmp"
	"context"
	"sync"
	"time"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

const (
	checkEvery = 30 * time.Second // between checks; failed items have their own waits
	checkPause = 10 * time.Second // between two checks without a reason
)

// Keeper keeps a server converged to its profile while its daemon runs. It is safe for
// concurrent use.
type Keeper struct {
	// OnChange is called when Desired has changed, and after each check. It must neither block nor call the keeper.
	OnChange func()

	converger *Converger
	wake      wait.Signal // starts a check
	changed   wait.Signal

	mu        sync.Mutex
	received  *Revision // not converged to yet
	version   string    // received last
	desired   []Item    // those of the document that was received last
	status    Status
	checkedAt time.Time          // the last check
	asked     bool               // try all items, also those that have just failed
	failures  wait.Backoff       // of checks, because of the journal or the lock
	cancel    context.CancelFunc // of the running check
}

// NewKeeper returns a keeper that continues from the journal.
func NewKeeper(ctx context.Context, c *Converger) (*Keeper, error) {
	saved, err := c.Journal.Load(ctx)
	if err != nil {
		return nil, err
	}
	return &Keeper{OnChange: func() {}, converger: c, wake: wait.NewSignal(), changed: wait.NewSignal(), failures: retryWaits(),
		status: saved.Latest(), version: cmp.Or(saved.Desired.Version, None), desired: saved.Desired.Items}, nil
}

// Version returns the version of the desired document, or None.
func (k *Keeper) Version() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.version
}

// Desired returns the items of the document that was received last. The caller must
// not change them.
func (k *Keeper) Desired() []Item {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.desired
}

// Status returns the state of the server's profile.
func (k *Keeper) Status() Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.status
}

// Changed receives when Status has changed.
func (k *Keeper) Changed() <-chan struct{} { return k.changed }

// Receive takes a document from the manager, and returns at once. If its version is new, the running check is
// cancelled, and Run converges to it. Otherwise, or if rev is nil, Run checks the present document again, at
// most once in checkPause.
func (k *Keeper) Receive(rev *Revision) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case rev != nil && rev.Version != k.version:
		k.received, k.version, k.desired, k.status.Desired = rev, rev.Version, rev.Items, rev.Version
		k.changed.Set()
		k.OnChange()
		if k.cancel != nil {
			k.cancel()
		}
	case k.converger.Now().Sub(k.checkedAt) < checkPause:
		return
	}
	k.wake.Set()
}

// CheckNow starts a check at once, for example after a change by someone else. Items
// that have just failed keep their wait.
func (k *Keeper) CheckNow() { k.wake.Set() }

// Retry tries all items at once, also those that have just failed. An administrator
// requests it.
func (k *Keeper) Retry() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.asked = true
	k.wake.Set()
}

// Run converges at once, when a document is received, and periodically, until ctx is done.
// It retries what fails; Status has the errors.
func (k *Keeper) Run(ctx context.Context) error {
	scope := allItems
	for {
		began := k.converger.Now()
		err := k.check(ctx, scope)
		now := k.converger.Now()
		if _, ended := wait.For(ctx, k.wake, k.next(err, now.Sub(began)).Sub(now)); ended != nil {
			return nil
		}
		scope = dueItems
	}
}

// next returns when to check the items again: after about checkEvery, or earlier if the retry of a failed
// item is due. If the last check failed as a whole (err), it backs off. took is the duration of that check.
func (k *Keeper) next(err error, took time.Duration) time.Time {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err != nil {
		return k.converger.Now().Add(k.failures.Failed(took))
	}
	k.failures.Reset()
	next := k.checkedAt.Add(wait.Jitter(checkEvery))
	k.converger.mu.Lock()
	defer k.converger.mu.Unlock()
	for _, f := range k.converger.failures {
		if f.retry.Before(next) {
			next = f.retry
		}
	}
	return next
}

// Once converges to the document that was received last, and returns the status.
func (k *Keeper) Once(ctx context.Context) Status {
	_ = k.check(ctx, allItems) // the status holds the error
	return k.Status()
}

// check converges the items in scope to the document that was received last, and updates the status, which
// also has the returned error. It returns nil if it is cancelled.
func (k *Keeper) check(ctx context.Context, scope scope) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	k.mu.Lock()
	rev := k.received
	k.cancel = cancel
	if k.asked {
		k.asked, scope = false, allItems
	}
	k.mu.Unlock()
	var status Status
	err := panics.Try(k.converger.Log, "profile check", func() (err error) {
		status, err = k.converger.converge(ctx, rev, scope)
		return err
	})
	if ctx.Err() != nil {
		return nil // the daemon ends, or there is a newer document
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.checkedAt = k.converger.Now()
	if err != nil {
		if firstLine(err) != k.status.Error {
			k.converger.Log.Error("cannot check the profile", "error", err)
		}
		status = k.status
		status.Error = firstLine(err)
	} else if k.received == rev {
		k.received = nil
	}

	// The desired document may have changed meanwhile.
	if status.Desired = k.version; status.Desired == None {
		status.Desired = ""
	}
	if !status.equal(&k.status) {
		k.status = status
		k.changed.Set()
	}
	k.OnChange() // After a boot, a check restores files without changing the status.
	return err
}
