package queued

import (
	"context"
	"hash/fnv"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/desired"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/wait"
)

// reloads reloads the programs of this server, such as the web server, when tools request it, until ctx ends.
// When a reload begins or ceases to fail, it has the profile checked again, which reports that.
func (d *daemonBase) reloads(ctx context.Context) error {
	if err := atomicfile.MkdirAll(d.Reloads, 0o700); err != nil {
		return err
	}
	requests, err := daemon.Listen(d.Reloads) // from here on, the tools leave reloads to this loop
	if err != nil {
		return err
	}
	defer requests.Close()
	failed := map[string]bool{}
	tries := retryWaits()
	ended := d.limiter().EndOfTurn(ctx)
	d.turns.ended = &ended // an earlier daemon may have been killed during its turn
	for {
		took := wait.Stopwatch()
		if ended := d.turns.unreported(); ended != nil {
			d.turn(ctx, *ended)
		}
		var next time.Duration
		err := d.tryLogged(ctx, "cannot perform the requested reloads", func(ctx context.Context) (err error) {
			next, err = d.limiter().ReloadDue(ctx, func(r state.Reload) {
				if r.Error != "" {
					d.log.Error("a reload failed", "program", r.Name, "error", r.Error)
				} else {
					d.log.Info("reloaded", "program", r.Name)
				}
				if fails := r.Error != ""; fails != failed[r.Name] {
					failed[r.Name] = fails
					d.keeper.Retry()
				}
			})
			return err
		})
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

// limiter returns the limiter of reloads, with the present settings.
func (d *daemonBase) limiter() desired.ReloadLimiter {
	return desired.ReloadLimiter{Server: d.current(), Now: d.ctx.Now, Turn: d.turn}
}

// turns asks the manager for this server's turn to reload.
type turns struct {
	mu     sync.Mutex
	has    bool // this server has the turn
	ask    func(ctx context.Context, req *cluster.ReloadRequest) (*cluster.ReloadAnswer, error)
	silent time.Time              // the first request that the manager has not answered; zero: it has
	ended  *cluster.ReloadRequest // a report that the manager has not answered; nil for none
}

// unreported returns the report that the manager has not answered, or nil.
func (t *turns) unreported() *cluster.ReloadRequest {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ended
}

// noTurns is the answer of a manager of an earlier version, which does not know cluster.PathReload.
const noTurns = cluster.RefusedMalformed

// turn asks the manager for this server's turn to reload, and returns whether the reload has to wait. With
// req.Done it reports the end of the turn instead, and keeps the report for another try if that fails. It
// implements desired.AskTurn.
func (d *daemonBase) turn(ctx context.Context, req cluster.ReloadRequest) state.ReloadWait {
	t := &d.turns
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case req.Done:
		t.has, t.ended = false, nil
		if _, err := t.ask(ctx, &req); err != nil && cluster.ReasonOf(err) != noTurns {
			t.ended = &req
		}
		return state.NoWait
	case t.has: // another reload of this server is running
		return state.WaitTurn
	}
	answer, err := t.ask(ctx, &req)
	verdict := t.waits(answer, err, d.ctx.Now(), d.Identity.NodeID)
	t.has = verdict == state.NoWait
	return verdict
}

// waits turns the manager's answer, or err, into whether the reload has to wait. If the manager's version has
// no turns, it does not. If the manager does not answer, it waits for one to two minutes, by a hash of node,
// so that the nodes do not reload together.
func (t *turns) waits(answer *cluster.ReloadAnswer, err error, now time.Time, node string) state.ReloadWait {
	if err != nil && cluster.ReasonOf(err) != noTurns {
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
	case err != nil || answer.Begin:
		return state.NoWait
	case answer.Stopped:
		return state.WaitStopped
	}
	return state.WaitTurn
}
