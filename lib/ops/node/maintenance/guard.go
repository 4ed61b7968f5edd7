package maintenance

import (
	"context"
	"io"
	"log/slog"
	"path/filepath"
	"time"

	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Times of a Guard.
const (
	handoverLimit = 3 * time.Minute  // how long the manager delays its shutdown
	leaveLimit    = 30 * time.Second // how long a node does
	guardEvery    = 5 * time.Second
)

// guardState is what a Guard tells the other programs of its server. It is gone after a boot.
type guardState struct {
	Stopping bool   `json:"stopping,omitempty"` // the server is shutting down
	Problem  string `json:"problem,omitempty"`  // why the guard cannot delay a shutdown
	Hint     string `json:"hint,omitempty"`
}

func guardFile(paths host.Paths) string { return filepath.Join(paths.Run, "shutdown.json") }

func readGuard(paths host.Paths) (state guardState) {
	_ = atomicfile.ReadJSON(guardFile(paths), &state) // There is no file while all is well.
	return state
}

// Pools is a node's membership in the balancer's pools; see balancer.Exit.
type Pools interface {
	Leave(context.Context) error
	Return()
}

// Guard runs in the daemon, and delays a shutdown until a node has left the pools, or the manager has handed over.
type Guard struct {
	Server    *local.Server
	Log       *slog.Logger
	Pools     Pools       // only on a node
	Changed   func()      // only on a node: its report has changed
	Switching func() bool // only on the manager: a switchover is under way, or has ended its role

	logind    *systemd.Logind
	inhibitor io.Closer
	state     guardState
}

// Run watches for a shutdown until ctx ends. The shutdown keeps waiting until Close: a manager that has handed over
// still has to give up its services after its duties have ended.
func (g *Guard) Run(ctx context.Context) error {
	defer g.disconnect()
	g.state = readGuard(g.Server.Paths)
	for {
		err := panics.Try(g.Log, "shutdown guard", func() error { return g.check(ctx) })
		if ctx.Err() != nil {
			return nil
		}
		g.noteProblem(err)
		if g.logind != nil {
			g.logind.AwaitChange(ctx, wait.Beat(guardEvery))
		} else if wait.Sleep(ctx, wait.Beat(guardEvery)) != nil {
			return nil
		}
	}
}

// Close lets a shutdown continue. Repeating it is safe.
func (g *Guard) Close() {
	if g.inhibitor != nil {
		g.inhibitor.Close()
		g.inhibitor = nil
	}
}

func (g *Guard) disconnect() {
	if g.logind != nil {
		g.logind.Close()
		g.logind = nil
	}
}

// task returns what this server does before a shutdown, and how long that may take. Both are zero if there is nothing.
func (g *Guard) task() (what string, limit time.Duration) {
	switch {
	case g.Server.IsManager() && handsOver(g.Server.LatestConfig()):
		return "Hand over to the standby", handoverLimit
	case g.Server.IsManager() || !g.Server.HasSystemd():
		return "", 0
	}
	return "Leave the load balancer's pools", leaveLimit
}

// check reacts if a shutdown has begun or was cancelled, and otherwise makes sure that the next one will wait.
func (g *Guard) check(ctx context.Context) error {
	what, limit := g.task()
	switch {
	case limit == 0 && !g.Server.HasSystemd():
		return nil
	case limit == 0:
		g.Close()
		g.disconnect()
		return systemd.RestoreDelay(ctx)
	case !g.Server.HasSystemd():
		return fault.Hint(fault.New(fault.Failed, "it needs systemd, and does not work with --root"), turnOff)
	}
	stopping, err := g.askLogind(ctx)
	if err != nil {
		return err
	}
	switch {
	case stopping && !g.state.Stopping:
		g.setStopping(true)
		g.prepare(ctx, limit)
		return nil
	case stopping:
		return nil
	case g.state.Stopping:
		g.setStopping(false)
		g.resume(ctx)
	}
	if g.inhibitor == nil {
		g.inhibitor, err = g.logind.DelayShutdown(what)
		if err != nil {
			return err
		}
	}
	return g.logind.AllowDelay(ctx, limit)
}

// askLogind reports whether this server is shutting down.
func (g *Guard) askLogind(ctx context.Context) (stopping bool, err error) {
	if g.logind == nil {
		g.logind, err = systemd.ConnectLogind(ctx)
		if err != nil {
			return false, err
		}
	}
	stopping, err = g.logind.ShuttingDown(ctx)
	if err != nil && ctx.Err() == nil {
		g.Close()
		g.disconnect()
	}
	return stopping, err
}

// prepare does this server's task, and then lets the shutdown continue.
func (g *Guard) prepare(ctx context.Context, limit time.Duration) {
	if g.inhibitor == nil { // The shutdown began before this daemon did, and does not wait for it.
		return
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if g.Server.IsManager() {
		if err := g.handOver(limited); err != nil && ctx.Err() == nil {
			g.Log.Warn("shutting down without a switchover", "reason", fault.Message(err))
		}
	} else {
		g.leave(limited)
	}
	if ctx.Err() == nil {
		g.Close()
	}
}

// leave takes this node out of the pools. If it has just begun to take over from a manager that is shutting down too, it
// stops that: its daemon still runs, so nothing is lost.
func (g *Guard) leave(ctx context.Context) {
	if plan := Read(g.Server.Paths); plan.Current() != "" && plan.AtShutdown && plan.Accepted {
		if err := systemd.Do(ctx, "stop --no-block", unit); err != nil {
			g.Log.Warn("cannot stop the switchover", "error", err)
		}
	}
	if err := g.Pools.Leave(ctx); err != nil {
		g.Log.Warn("shutting down without having left the pools", "reason", fault.Message(err))
		return
	}
	g.Log.Info("left the pools for the shutdown")
}

// resume undoes prepare after a shutdown that was cancelled.
func (g *Guard) resume(ctx context.Context) {
	if !g.Server.IsManager() {
		g.Pools.Return()
	} else if err := systemd.Do(ctx, "start --no-block", unit); err != nil {
		g.Log.Warn("cannot clean up after the cancelled shutdown", "error", err)
	}
}

func (g *Guard) setStopping(stopping bool) {
	g.state.Stopping = stopping
	g.save()
	if g.Changed != nil {
		g.Changed()
	}
}

// noteProblem records the result of a check for the status. During a shutdown, logind is expected to go away.
func (g *Guard) noteProblem(err error) {
	problem := ""
	if err != nil {
		problem = fault.Message(err)
	}
	if problem == g.state.Problem || g.state.Stopping {
		return
	}
	g.state.Problem, g.state.Hint = problem, ""
	if err != nil {
		g.state.Hint = fault.HintOf(err)
		g.Log.Info("cannot delay a shutdown", "reason", problem)
	}
	g.save()
}

func (g *Guard) save() {
	var err error
	if g.state == (guardState{}) {
		err = atomicfile.Remove(guardFile(g.Server.Paths))
	} else {
		err = atomicfile.WriteJSON(guardFile(g.Server.Paths), g.state)
	}
	if err != nil {
		g.Log.Warn("cannot record the state of the shutdown guard", "error", err)
	}
}
