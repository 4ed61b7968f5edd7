package maildns

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// Times between the lookups of one domain. After a change, they grow from shortestPause to the one that applies.
const (
	usualPause    = time.Hour
	movingPause   = time.Minute // while it is arriving or its mail is refused, and for settlesAfter once it has moved
	leavingPause  = 10 * time.Second
	shortestPause = 2 * time.Second

	settlesAfter = 48 * time.Hour
)

const (
	firstGap    = time.Second            // between the first lookups of two domains, unless they are too many for usualPause
	shortestGap = 100 * time.Millisecond // between any two lookups
	retryAfter  = 10 * time.Second       // while the state cannot be read or changed
	doubtAfter  = 30 * time.Minute       // Lookups without a clear answer are stored, and reported, if they last so long.
)

// Watcher is the manager's duty that keeps looking up the MX record of every mail domain, one at a time. It sleeps until
// the next lookup is due, and without mail domains until Notice wakes it.
type Watcher struct {
	server    *local.Server
	log       *slog.Logger
	cluster   func() *desired.Cluster // nil while unknown
	switching func() bool
	find      func(ctx context.Context, cluster *desired.Cluster, domain string) Answer

	wake     wait.Signal
	revision string // of the mail, when Notice was last called

	domains map[string]*watched
	names   []string
}

// watched is the schedule of one domain.
type watched struct {
	mail.Routing
	due     time.Time
	changed time.Time // when its route or its answer last changed; zero if not while this daemon ran
	unclear time.Time // since when the lookups have given no clear answer; zero after a clear one
}

// NewWatcher returns a watcher that changes nothing while switching returns true.
func NewWatcher(server *local.Server, log *slog.Logger, cluster func() *desired.Cluster, switching func() bool) *Watcher {
	w := &Watcher{server: server, log: log, cluster: cluster, switching: switching, wake: wait.NewSignal()}
	w.find = func(ctx context.Context, cluster *desired.Cluster, domain string) Answer {
		return NewFinder(server, cluster, w.names).Find(ctx, domain)
	}
	return w
}

// Notice wakes the watcher if the mail has changed. One goroutine calls it after each change of the state.
func (w *Watcher) Notice() {
	cluster := w.cluster()
	if cluster != nil && cluster.Mail.Revision != w.revision {
		w.revision = cluster.Mail.Revision
		w.wake.Set()
	}
}

// Run looks up the domains until ctx ends.
func (w *Watcher) Run(ctx context.Context) error {
	for stale := true; ; {
		if stale {
			stale = daemon.Round(ctx, w.log, "cannot read the mail domains", w.load) != nil
		}
		next, pause := w.next(), wait.Long
		if stale {
			pause = retryAfter
		} else if next != nil {
			pause = max(next.due.Sub(w.server.Now()), shortestGap)
		}
		woken, err := wait.For(ctx, w.wake, pause)
		if err != nil {
			return nil
		}
		stale = stale || woken
		if next == nil || next.due.After(w.server.Now()) {
			continue
		}
		next.due = w.server.Now().Add(retryAfter)
		_ = daemon.Round(ctx, w.log, "cannot record where a domain's mail goes", func(ctx context.Context) error { return w.lookUp(ctx, next) })
	}
}

// load reads the domains. New ones are due one after the other, and those whose route has changed very soon.
func (w *Watcher) load(ctx context.Context) error {
	routings, err := w.server.Store.MailRoutings(ctx)
	if err != nil {
		return err
	}
	now := w.server.Now()
	due, gap := now, min(firstGap, usualPause/time.Duration(len(routings)+1))
	if w.domains != nil { // The command that adds a domain may not have written its records yet, and resolvers cache.
		due = now.Add(retryAfter)
	}
	domains := make(map[string]*watched, len(routings))
	for _, r := range routings {
		d := w.domains[r.Domain]
		if d == nil {
			d = &watched{Routing: r, due: due}
			if r.Arriving && w.domains != nil { // The record often changes right after the import.
				d.changed = now
			}
			if d.pause(now) < usualPause {
				d.due = now.Add(shortestPause)
			} else {
				due = due.Add(gap)
			}
		} else if d.update(r, now) {
			d.due = now.Add(shortestPause)
		}
		domains[r.Domain] = d
	}
	w.domains, w.names = domains, slices.Collect(maps.Keys(domains))
	return nil
}

// next returns the domain that is due first, or nil if there is none.
func (w *Watcher) next() (first *watched) {
	for _, d := range w.domains {
		if first == nil || d.due.Before(first.due) {
			first = d
		}
	}
	return first
}

// lookUp looks up one domain, records the result, and sets the time of its next lookup.
func (w *Watcher) lookUp(ctx context.Context, d *watched) error {
	cluster := w.cluster()
	if cluster == nil || w.switching() || w.server.Store.MayAppend(ctx) != nil {
		return nil
	}
	answer := w.find(ctx, cluster, d.Domain)
	if ctx.Err() != nil || w.switching() {
		return nil
	}
	now := w.server.Now()
	doubt := d.doubt(answer, now)
	r, err := change(ctx, w.server, d.Domain, func(r *mail.Routing, hasAddresses bool) {
		follow(w.server, r, answer, hasAddresses)
		if doubt.Reason != "" && (r.Last.Doubt.Reason == "" || r.Last.Doubt.Missing != doubt.Missing) {
			r.Last.Doubt = doubt
		}
	})
	if err != nil {
		return err
	}
	if r.Leaving != d.Leaving && r.Moved && d.Moved || r.Arriving != d.Arriving {
		w.log.Info("a domain's mail follows its MX record", "domain", r.Domain, "mx", r.Last.Hosts, "delivered_here", r.Leaving || !r.SendOnly)
	}
	d.update(*r, now)
	d.due = now.Add(wait.Jitter(d.pause(now)))
	return nil
}

// doubt notes whether an answer is clear. It returns the zero Doubt unless there has been no clear one for doubtAfter.
func (d *watched) doubt(a Answer, now time.Time) mail.Doubt {
	if a.MX != nil {
		d.unclear = time.Time{}
		return mail.Doubt{}
	}
	d.unclear = cmp.Or(d.unclear, now)
	switch {
	case now.Sub(d.unclear) < doubtAfter:
		return mail.Doubt{}
	case a.Err != nil:
		return mail.Doubt{Reason: fault.Message(a.Err)}
	}
	return mail.Doubt{Reason: a.Missing, Missing: true}
}

// update takes the domain's present routing, and reports whether its route or its answer has changed. The first answer
// is no change, or the first hour would have many lookups for every domain.
func (d *watched) update(r mail.Routing, now time.Time) bool {
	changed := r.SendOnly != d.SendOnly || r.Filtered != d.Filtered || r.Leaving != d.Leaving || r.Refuses() != d.Refuses() ||
		!d.Last.Since.IsZero() && !r.Last.Since.Equal(d.Last.Since)
	if changed {
		d.changed = now
	}
	d.Routing = r
	return changed
}

// pause returns the time until the domain's next lookup.
func (d *watched) pause(now time.Time) time.Duration {
	longest := usualPause
	switch {
	case d.Leaving:
		longest = leavingPause
	case d.Arriving, d.Refuses(), d.Moved && wait.Since(d.Last.Since, now) < settlesAfter:
		longest = movingPause
	}
	if d.changed.IsZero() {
		return longest
	}
	return min(max(now.Sub(d.changed)/10, shortestPause), longest)
}
