package health

import (
	"cmp"
	"time"

	"iwx/lib/sys/wait"
)

// State is a verdict in a word.
type State string

const (
	Unknown  State = "unknown"  // not checked yet: the engine keeps what it has
	Up       State = "up"       // takes traffic
	Starting State = "starting" // takes traffic, and more with time (slow start)
	Down     State = "down"     // takes none
)

// Verdict sums up the results for a target so far. The zero Verdict is Unknown. Only Step
// changes it.
type Verdict struct {
	State  State     `json:"state"`
	Since  time.Time `json:"since"`
	Last   Result    `json:"last"`           // of the last probe
	Hard   bool      `json:"hard,omitempty"` // Down: its latest failure was hard, so that no rule may keep the target in
	Late   bool      `json:"late,omitempty"` // Down: its latest failure was a timeout
	New    bool      `json:"new,omitempty"`  // Down: it has not worked yet
	Fails  int       `json:"fails,omitempty"`
	Passes int       `json:"wins,omitempty"`

	// Flapping: a target that fails again soon after it came back must wait before it may
	// come back again, longer each time. Until is the end of that wait while the target is
	// down. Afterwards it is the time at which the wait is forgotten.
	Wait  time.Duration `json:"wait,omitempty"`
	Until time.Time     `json:"until,omitzero"`

	// Relapsed is when it last failed again after a pass, while it was still down.
	Relapsed time.Time `json:"-"`
}

// Flapping: how long a target waits before it may come back, and for how long its wait is
// remembered after that.
const (
	minWait   = 5 * time.Second
	maxWait   = 5 * time.Minute
	softWait  = 30 * time.Second // the longest wait after soft failures, such as those of an overloaded server
	probation = time.Minute      // the minimum; twice the wait, if that is longer
)

// Works reports whether the target is up, or in its slow start.
func (v Verdict) Works() bool { return v.State == Up || v.State == Starting }

// WeightPercent returns how much of its weight a target gets, in percent: 0 while it is down, 10
// rising to 100 during the slow start, else 100.
func (v Verdict) WeightPercent(slow time.Duration, now time.Time) int {
	switch v.State {
	case Down:
		return 0
	case Starting:
		if since := now.Sub(v.Since); slow > 0 && since < slow {
			return min(100, 10+int(90*since/slow))
		}
	}
	return 100
}

// Step returns the verdict after one more result:
//
//   - a hard failure takes the target out at once, and so do Fall soft ones in a row;
//   - while it is out, its latest failure decides whether that is hard, or late;
//   - Rise good answers in a row bring it back, with a slow start;
//   - the first good answer ever counts at once and without a slow start: when the checker
//     restarts, the services already have their traffic;
//   - a target that fails again soon after it came back must wait: 5 s, and twice as long
//     each time, up to 5 min, or up to 30 s if the failure that takes it out is soft,
//     whatever the earlier ones were: an overload that is over is forgotten within a minute;
//   - Unprobed changes nothing.
//
// It is a pure function. The check must be a filled one.
func (v Verdict) Step(c Check, r Result, now time.Time) Verdict {
	v.State = cmp.Or(v.State, Unknown)
	if r.Outcome == Unprobed {
		return v
	}
	v.Last = r
	if r.Outcome.Up() {
		v.Fails = 0
		switch v.State {
		case Up:
		case Starting:
			if now.Sub(v.Since) >= c.Slow {
				v.State, v.Since = Up, now
			}
		case Down:
			v.Passes = min(v.Passes+1, c.Rise)
			if v.Passes < c.Rise || now.Before(v.Until) {
				return v
			}
			v.State, v.Since, v.Hard, v.Late, v.New, v.Passes = Up, now, false, false, false, 0
			if c.Slow > 0 {
				v.State = Starting
			}
			v.Until = now.Add(max(probation, 2*v.Wait))
		default:
			v.State, v.Since = Up, now
		}
		return v
	}

	hard, late := r.Outcome.Hard(), r.Outcome == TimedOut
	if v.State == Down && v.Passes > 0 {
		v.Relapsed = now
	}
	v.Passes = 0
	v.Fails = min(v.Fails+1, c.Fall)
	if v.State == Down {
		v.Hard, v.Late = hard, late
		return v
	}
	if !hard && v.Fails < c.Fall {
		return v
	}

	// It goes down. If it came back only recently, it has to wait.
	v.State, v.Since, v.Hard, v.Late, v.New = Down, now, hard, late, v.State == Unknown
	if !now.Before(v.Until) {
		v.Wait, v.Until = 0, time.Time{}
		return v
	}
	most := softWait
	if hard {
		most = maxWait
	}
	v.Wait = min(max(minWait, 2*v.Wait), most)
	v.Until = now.Add(v.Wait)
	return v
}

// restored prepares a saved verdict for use in this process. It converts the times to the monotonic clock, and
// resets those that are too far in the future, as after the clock was set back.
func (v Verdict) restored(now time.Time) Verdict {
	v.Since, v.Until = wait.Monotonic(v.Since, now), wait.Monotonic(v.Until, now)
	if v.Since.After(now) {
		v.Since = now
	}
	if v.Until.Sub(now) > 2*maxWait {
		v.Until = now
	}
	return v
}

// Doubtful reports whether the next result may change the state, so that it is needed soon:
// after a failure that is not enough to take the target out, or a good answer that is not
// enough to bring it back.
func (v Verdict) Doubtful(c Check) bool {
	if v.State == Down {
		return v.Passes > 0 && v.Passes < c.Rise
	}
	return v.Fails > 0
}
