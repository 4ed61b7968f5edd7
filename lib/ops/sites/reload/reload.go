// Package reload reloads the web servers after changes of their configuration: at most once in an interval, on
// one server of the cluster at a time, and only while earlier reloads have not left too many old processes.
// Tools request reloads with a Limiter, and the daemon's Reloader carries them out.
package reload

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/wait"
)

// Limiter reloads programs of this server, each at most once in the interval of its kind. A
// tool requests a reload together with the change of the configuration. iwx-queued reloads the
// program, and saves the result for tools that wait. Without a daemon, a tool that waits does this
// itself. The request is in the state before the change is made, so none is lost when a process is
// killed. Web servers reload one after the other: the daemon asks the manager for the server's turn
// (cluster.Manager.Reload).
type Limiter struct {
	Server *local.Server // with the settings in force
	Now    func() time.Time

	Turn AskTurn
}

// AskTurn asks for this server's turn to reload, or reports the result: one server of the cluster
// reloads at a time. If it is nil, the server does not wait for others, as in a tool without a
// daemon.
type AskTurn func(ctx context.Context, req cluster.ReloadRequest) state.ReloadWait

// Whether a reload is urgent, for Change and Finish.
const (
	Urgent        = true
	AfterInterval = false
)

// Change requests a reload of a program, makes the change, and returns the number of the
// request. Nothing reloads meanwhile. An urgent request does not wait for the interval.
func (l Limiter) Change(ctx context.Context, kind, name string, urgent bool, change func() error) (request uint64, err error) {
	unlock, err := l.lock(ctx)
	if err != nil {
		return 0, err
	}
	defer unlock()
	if request, err = l.Server.Store.RequestReload(ctx, kind, name, urgent); err != nil {
		return 0, err
	}
	defer daemon.Poke(l.Server.Reloads)
	return request, change()
}

// lock keeps reloads apart from changes of the configuration. Take SiteLock first if both are
// needed.
func (l Limiter) lock(ctx context.Context) (unlock func(), err error) {
	f, err := daemon.WaitLock(ctx, l.Server.ReloadLock, desired.LockWait, "changing or reloading a program")
	if err != nil {
		return nil, err
	}
	return func() { f.Close() }, nil
}

// LockSitesForApplier takes the lock of the sites for an applier, whose converger holds the lock of the profile. Commands
// take the two in the opposite order, so it soon gives up with converge.ErrBusy instead of waiting for one of them.
func LockSitesForApplier(ctx context.Context, server *local.Server) (*os.File, error) {
	lock, err := daemon.WaitLock(ctx, server.SiteLock, 2*time.Second, "changing sites")
	if fault.CodeOf(err) == fault.Busy {
		return nil, fmt.Errorf("%w: another process is changing sites", converge.ErrBusy)
	}
	return lock, err
}

// lockSites gets the lock of the sites and this server's turn to reload. The caller closes sites and calls
// end. It never waits for one while it has the other: a turn can come after minutes, and changes of sites
// wait for reloads.
func (l Limiter) lockSites(ctx context.Context) (sites *os.File, end func(), err error) {
	for {
		// Wait until the lock is free, but do not hold it while waiting for the turn.
		sites, err = LockSitesForApplier(ctx, l.Server)
		if err != nil {
			return nil, nil, err
		}
		if err := flock.Unlock(sites); err != nil {
			sites.Close()
			return nil, nil, err
		}
		// If another process has taken the lock meanwhile, end the turn and start again.
		if end, err = l.awaitTurn(ctx); err == nil {
			if err = flock.TryLock(sites); err == nil {
				return sites, end, nil
			}
			end()
		}
		sites.Close()
		if !errors.Is(err, flock.ErrTaken) {
			return nil, nil, err
		}
	}
}

// Exclude keeps others from reloading programs and from changing sites, so that they cannot load a configuration that
// the caller has not tested yet. It waits for this server's turn. The caller ends all of that with release.
func (l Limiter) Exclude(ctx context.Context) (release func(), err error) {
	sites, endTurn, err := l.lockSites(ctx)
	if err != nil {
		return nil, err
	}
	unlock, err := l.lock(ctx)
	if err != nil {
		endTurn()
		sites.Close()
		return nil, err
	}
	return func() {
		unlock()
		endTurn()
		sites.Close()
	}, nil
}

// Pauses of Wait and ReloadDue.
const (
	duePause  = 20 * time.Millisecond  // when the reload is due
	maxPause  = time.Second            // at most, until then
	turnPause = 250 * time.Millisecond // while another server has its turn
)

// slowReload is longer than a reload takes on a busy server. After that, the user is told what a tool waits for.
const slowReload = 5 * time.Second

// Whether Wait is patient.
const (
	UntilLoaded = true
	OnlyIfDue   = false
)

// Wait blocks until the reload with the number request is done, and returns its error. Request 0 is none.
// Without a daemon, it reloads the program itself. If patient is false, it does not wait for the interval,
// other servers or old processes: the daemon reloads in time. It returns nil without a reload if that of another
// server has failed.
func (l Limiter) Wait(ctx context.Context, kind, name string, request uint64, patient bool) error {
	pause, took := duePause, wait.Stopwatch()
	var endNotice func()
	defer func() {
		if endNotice != nil {
			endNotice()
		}
	}()
	return wait.Until(ctx, func(time.Duration) time.Duration { return pause }, func() (done bool, err error) {
		r, err := l.Server.Store.Reload(ctx, kind, name)
		switch {
		case err != nil || r.Loaded >= request:
			return true, err
		case r.Tried >= request:
			return true, fault.New(fault.Failed, "%s", r.Error)
		case r.Waits == state.WaitStopped || r.Waits != state.NoWait && !patient:
			return true, nil
		}
		left, err := l.untilDue(ctx, &r)
		if err != nil || left > 0 && !patient {
			return true, err
		}
		pause = min(max(left, duePause, took()/10), maxPause)
		if endNotice == nil && took() > slowReload {
			endNotice = wait.AnnounceIfSlow(ctx, "reload "+name)
		}
		if left > 0 || daemon.Alive(l.Server.Reloads) {
			return false, nil
		}
		return false, l.reloadAlone(ctx, &r)
	})
}

// ReloadDue reloads the programs whose reload is due, and returns the time until the daemon has to call it
// again. It calls tried with the result of each reload.
func (l Limiter) ReloadDue(ctx context.Context, tried func(state.Reload)) (next time.Duration, err error) {
	list, err := l.Server.Store.Reloads(ctx)
	next = wait.Beat(daemon.SafetyNet)
	for i := range list {
		r := &list[i]
		if !r.Pending() {
			continue
		}
		left, failed := l.untilDue(ctx, r)
		if failed == nil && left == 0 {
			var did bool
			if did, failed = l.inTurn(ctx, r); did && failed == nil {
				tried(*r)
			} else if failed == nil {
				left = turnPause
			}
		}
		next, err = min(next, max(left, duePause), maxPause), errors.Join(err, failed)
	}
	return next, err
}

// inTurn reloads the program if it has room and the manager gives this server its turn, and reports the end of the
// turn. Otherwise it saves why the reload waits. did reports whether a reload was tried.
func (l Limiter) inTurn(ctx context.Context, r *state.Reload) (did bool, err error) {
	if crowded, err := l.lacksRoom(ctx, r); crowded {
		return false, err
	}
	if l.Turn == nil {
		return l.reload(ctx, r)
	}
	if held := l.Turn(ctx, cluster.ReloadRequest{Urgent: r.Urgent}); held != state.NoWait {
		if held != r.Waits {
			err = l.Server.Store.SaveReloadWait(ctx, r, held)
		}
		return false, err
	}
	did, err = l.reload(ctx, r)
	l.Turn(ctx, l.EndOfTurn(ctx))
	return did, err
}

// EndOfTurn returns the report that ends this server's turn, with the information whether a reload
// fails. It works also after ctx has ended.
func (l Limiter) EndOfTurn(ctx context.Context) cluster.ReloadRequest {
	list, _ := l.Server.Store.Reloads(context.WithoutCancel(ctx)) // without the state, do not stop other servers
	return cluster.ReloadRequest{Done: true, Failed: slices.ContainsFunc(list, func(r state.Reload) bool {
		return r.Pending() && r.Error != ""
	})}
}

// awaitTurn blocks until it is this server's turn, which lasts until end is called.
func (l Limiter) awaitTurn(ctx context.Context) (end func(), err error) {
	if l.Turn == nil {
		return func() {}, nil
	}
	err = wait.Until(ctx, wait.Every(turnPause), func() (bool, error) {
		return l.Turn(ctx, cluster.ReloadRequest{Urgent: true}) == state.NoWait, nil
	})
	return func() { l.Turn(ctx, l.EndOfTurn(ctx)) }, err
}

// untilDue returns the time until the reload is due, by the manager's site.reload_interval. A node takes the
// interval from its profile.
func (l Limiter) untilDue(ctx context.Context, r *state.Reload) (time.Duration, error) {
	spec := desired.WebSpec{Interval: l.Server.Config.Site.ReloadInterval}
	if !l.Server.IsManager() {
		saved, err := l.Server.Store.Profile().Load(ctx)
		if err != nil {
			return 0, err
		}
		for _, item := range saved.Desired.Items {
			if item.Kind == cluster.KindWeb && len(item.Spec) > 0 { // the first site's entry comes before the item
				if err := item.Decode(&spec); err != nil {
					return 0, err
				}
			}
		}
	}
	return r.Left(spec.Interval, l.Now()), nil
}

// reload reloads the program if that is due, and saves the result, also in r. did reports whether it was
// tried. The error of the program is in r.Error, not in err.
func (l Limiter) reload(ctx context.Context, r *state.Reload) (did bool, err error) {
	unlock, err := l.lock(ctx)
	if err != nil {
		return false, err
	}
	defer unlock()

	// Another process may have reloaded it meanwhile.
	if *r, err = l.Server.Store.Reload(ctx, r.Kind, r.Name); err != nil {
		return false, err
	}
	if left, err := l.untilDue(ctx, r); err != nil || left > 0 {
		return false, err
	}

	// Have the program load its configuration, unless it is not installed any more.
	switch r.Kind {
	case cluster.KindWeb:
		if web := l.webServer(r); web != nil {
			err = web.Reload(ctx)
		}
	case kindPHP: // left by version 0.1; sites no longer need it
	default:
		err = fault.New(fault.Failed, "this version of iwx cannot reload a program of kind %q", r.Kind)
	}
	if ctx.Err() != nil {
		return false, ctx.Err() // it stays requested
	}
	r.Tried, r.Last, r.Error = r.Requested, l.Now(), ""
	if err != nil {
		r.Error = fault.Message(err)
	} else {
		r.Loaded = r.Requested
	}
	return true, l.Server.Store.SaveReload(ctx, r)
}

// Finish blocks until all requested reloads are done, and repeats those that have failed. An urgent
// call does not wait for the interval.
func (l Limiter) Finish(ctx context.Context, urgent bool) error {
	list, err := l.Server.Store.Reloads(ctx)
	for i := range list {
		if !list[i].Pending() {
			continue
		}
		request, failed := l.Change(ctx, list[i].Kind, list[i].Name, urgent, func() error { return nil })
		if failed == nil {
			failed = l.Wait(ctx, list[i].Kind, list[i].Name, request, UntilLoaded)
		}
		err = errors.Join(err, failed)
	}
	return err
}

// kindPHP is the kind of the shared PHP-FPM among the programs that are reloaded. That of web servers is cluster.KindWeb.
const kindPHP = "php"

// Check implements converge.Applier for cluster.KindWeb: the item fails while a reload fails.
func (l Limiter) Check(ctx context.Context, _ converge.Item) (change string, err error) {
	list, err := l.Server.Store.Reloads(ctx)
	for _, r := range list {
		if r.Pending() && r.Error != "" {
			err = errors.Join(err, fault.Errorf("the reload of %s failed: %s", r.Name, r.Error))
		}
	}
	return "", err
}

// Apply implements converge.Applier. The daemon reloads, so there is nothing to do.
func (l Limiter) Apply(context.Context, converge.Item) error { return nil }

// Remove implements converge.Applier: with the last site, no reload stays pending.
func (l Limiter) Remove(ctx context.Context, _ converge.Item) error {
	return l.Finish(ctx, Urgent)
}
