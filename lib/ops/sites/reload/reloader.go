package reload

import (
	"context"
	"hash/fnv"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/wait"
)

// Reloader reloads this server's programs, such as the web server, when tools request it.
type Reloader struct {
	Server *local.Server
	Log    *slog.Logger
	Keeper *converge.Keeper
	Turns  *Turns

	Requested func() // is called when a tool has changed a configuration

	knowsWeb atomic.Bool // iwx has reloaded a web server, or is about to
	workers  workerWatch
}

// Run serves requests until ctx ends. When a reload starts or stops failing, the profile is checked again to report that.
func (r *Reloader) Run(ctx context.Context) error {
	if err := atomicfile.MkdirAll(r.Server.Reloads, 0o700); err != nil {
		return err
	}
	requests, err := daemon.Listen(r.Server.Reloads) // from here on, the tools leave reloads to this loop
	if err != nil {
		return err
	}
	defer requests.Close()
	failed := map[string]bool{}
	tries := wait.Backoff{First: time.Second, Max: 20 * time.Second}
	ended := r.Limiter().EndOfTurn(ctx)
	r.Turns.mu.Lock()
	r.Turns.ended = &ended // an earlier daemon may have been killed during its turn
	r.Turns.mu.Unlock()
	for {
		took := wait.Stopwatch()
		if !r.knowsWeb.Load() {
			reloads, _ := r.Server.Store.Reloads(ctx) // ReloadDue reports the error.
			r.knowsWeb.Store(slices.ContainsFunc(reloads, func(one state.Reload) bool { return one.Kind == cluster.KindWeb }))
		}
		r.Requested()
		if ended := r.Turns.unreported(); ended != nil {
			r.Turns.Take(ctx, *ended)
		}
		var next time.Duration
		err := daemon.Round(ctx, r.Log, "cannot perform the requested reloads", func(ctx context.Context) (err error) {
			next, err = r.Limiter().ReloadDue(ctx, func(done state.Reload) {
				if done.Error != "" {
					r.Log.Error("a reload failed", "program", done.Name, "error", done.Error)
				} else {
					r.Log.Info("reloaded", "program", done.Name)
				}
				if fails := done.Error != ""; fails != failed[done.Name] {
					failed[done.Name] = fails
					r.Keeper.Retry()
				}
			})
			return err
		})
		if r.Turns.unreported() != nil {
			next = min(next, maxPause)
		}
		if next = wait.PollInterval(next, took()); err != nil {
			next = tries.Failed(took())
		} else {
			tries.Reset()
		}
		if _, err := wait.For(ctx, requests.C, next); err != nil {
			return nil
		}
	}
}

// Limiter returns the limiter of reloads, with the present settings.
func (r *Reloader) Limiter() Limiter {
	return Limiter{Server: r.Server.Latest(), Now: r.Server.Now, Turn: r.Turns.Take}
}

// Turns asks the manager for this server's turn to reload, so that the servers do not all reload at once.
type Turns struct {
	Ask    func(context.Context, *cluster.ReloadRequest) (*cluster.ReloadAnswer, error)
	NodeID string
	Now    func() time.Time

	mu     sync.Mutex
	has    bool                   // this server has the turn
	silent time.Time              // since when the manager has not answered; zero while it does
	ended  *cluster.ReloadRequest // a report that the manager has not answered
}

// unreported returns the report that the manager has not answered, or nil.
func (t *Turns) unreported() *cluster.ReloadRequest {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ended
}

// Take asks the manager for this server's turn to reload, and returns whether the reload has to wait. With
// req.Done it reports the end of the turn instead, and keeps the report for another try if that fails. It
// implements AskTurn.
func (t *Turns) Take(ctx context.Context, req cluster.ReloadRequest) state.ReloadWait {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case req.Done:
		t.has, t.ended = false, nil
		if _, err := t.Ask(ctx, &req); err != nil {
			t.ended = &req
		}
		return state.NoWait
	case t.has: // another reload of this server is running
		return state.WaitTurn
	}
	answer, err := t.Ask(ctx, &req)
	verdict := t.waits(answer, err, t.Now(), t.NodeID)
	t.has = verdict == state.NoWait
	return verdict
}

// waits turns the manager's answer, or err, into whether the reload has to wait. If the manager does not answer,
// it waits for one to two minutes, by a hash of node, so that the nodes do not reload together.
func (t *Turns) waits(answer *cluster.ReloadAnswer, err error, now time.Time, node string) state.ReloadWait {
	if err != nil {
		if t.silent.IsZero() {
			t.silent = now
		}
		hash := fnv.New32a()
		hash.Write([]byte(node))
		limit := time.Minute + time.Duration(hash.Sum32()%60000)*time.Millisecond
		if now.Sub(t.silent) < limit {
			return state.WaitTurn
		}
		return state.NoWait
	}
	t.silent = time.Time{}
	switch {
	case answer.Begin:
		return state.NoWait
	case answer.Stopped:
		return state.WaitStopped
	}
	return state.WaitTurn
}
