package systemd

import (
	"time"
)

const (
	// slowLimit is how long a unit may be down while something is at work on it.
	slowLimit = 10 * time.Minute

	// LoopMemory is how long a crash is remembered. Crashes that are further apart are not a loop.
	LoopMemory = 5 * time.Minute

	loopCrashes = 3
)

// Outage follows the states of a unit that should run, and tells a restart from a failure. The zero value is a unit of
// which nothing is known. It is pure: the caller passes in each state and its time.
type Outage struct {
	Since  time.Time // the first sign of trouble; zero if there is none
	Failed bool      // the unit has been down for longer than a restart takes, or keeps crashing

	last       Unit
	downSince  time.Time // zero while it runs
	firstCrash time.Time
	lastCrash  time.Time
	crashes    int
}

// Looping reports whether the unit keeps crashing, so that it proves little if it runs right now.
func (o *Outage) Looping() bool { return o.crashes >= loopCrashes }

// Observe records the present state. restart is the time that a restart may take. busy says that the server is booting
// or being changed, which may keep a unit down for longer.
func (o *Outage) Observe(u Unit, now time.Time, restart time.Duration, busy bool) {
	crashed := o.countCrashes(u, now)
	if u.Runs() && !crashed {
		o.recover(now, restart)
		return
	}
	if o.Since.IsZero() {
		o.Since = now
	}
	if u.Runs() {
		o.downSince = time.Time{}
	} else if o.downSince.IsZero() {
		o.downSince = now
	}

	limit := restart
	if busy || u.changing() {
		limit = max(restart, slowLimit)
	}
	staysDown := !u.Runs() && now.Sub(o.downSince) >= limit
	loops := o.Looping() && now.Sub(o.firstCrash) >= restart
	if staysDown && !o.Failed && !o.Looping() {
		o.Since = o.downSince
	}
	o.Failed = o.Failed || staysDown || loops
}

// countCrashes adds the crashes since the previous state, and reports whether there were any.
func (o *Outage) countCrashes(u Unit, now time.Time) bool {
	crashes := 0
	switch {
	case o.last.Name != u.Name:
	case u.Restarts > o.last.Restarts:
		crashes = int(u.Restarts - o.last.Restarts)
	case o.last.Runs() && u.GaveUp():
		crashes = 1
	}
	o.last = u
	if u.Stopped() || now.Sub(o.lastCrash) >= LoopMemory {
		o.crashes = 0
	}
	if crashes == 0 {
		return false
	}
	if o.crashes == 0 {
		o.firstCrash = now
	}
	o.crashes += crashes
	o.lastCrash = now
	return true
}

// recover ends the failure of a unit that runs. After several crashes, it must first outlast their usual interval.
func (o *Outage) recover(now time.Time, restart time.Duration) {
	o.downSince = time.Time{}
	if o.crashes > 1 {
		interval := o.lastCrash.Sub(o.firstCrash) / time.Duration(o.crashes-1)
		if now.Sub(o.lastCrash) < max(restart, 2*interval) {
			return
		}
	}
	if o.Failed && o.Looping() {
		o.crashes = 0 // The next crash is a new matter.
	}
	o.Failed = false
	if o.crashes == 0 {
		o.Since = time.Time{}
	}
}
