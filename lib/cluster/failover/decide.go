// Package failover decides when the standby replaces a lost or broken manager without an administrator.
//
// corosync(8) runs on the manager, the standby and a third server, the witness, and says who is gone. The
// administrator's fence command powers the manager off, and package takeover does the rest. There is no election here.
// The manager never stops for lack of quorum, and nothing fences the standby, so a fault of this package's programs
// or links costs the protection but causes no outage.
//
// Diagnose and Decide are pure, and have all the rules. The manager's daemon calls the first, and the standby's the second.
package failover

import (
	"cmp"
	"fmt"
	"time"

	"iwx/lib/sys/human"
)

// Facts is what the standby sees at one moment.
type Facts struct {
	Now   time.Duration // since its boot, so that setting the clock has no effect
	Delay time.Duration

	Answers bool          // the manager has just answered the standby
	Away    time.Duration // the rest of a shutdown that the manager has announced
	Paused  bool
	Trying  bool          // a failover is under way
	Unseen  time.Duration // for that long, the standby has seen no test write of the manager pass
	Health  Health        // the zero value unless failover is armed for a broken manager
	Members Members
	Witness *Testimony // nil: it does not answer
	Unfit   Problem    // why this server cannot replace the manager: its fence, backup, mirror or replica
}

// Members is corosync's view.
type Members struct {
	Quorum, Manager, Witness bool
	Error                    string // why it has none
}

// Testimony is the witness's view of the manager.
type Testimony struct {
	Answers bool          `json:"answers"`
	Silence time.Duration `json:"silence"` // since its last answer
	Away    time.Duration `json:"away"`

	Unwritten time.Duration `json:"unwritten,omitempty"` // since a test write last passed; 0 if none is expected
}

// Problem is a reason and the next command. The zero value is none.
type Problem struct {
	Reason string `json:"reason,omitempty"`
	Hint   string `json:"hint,omitempty"`
}

// Memory is what Decide keeps between calls, for one manager and one boot of the standby. Times are as Facts.Now, and 0 is never.
type Memory struct {
	Looked time.Duration `json:"looked"` // the last call
	Heard  time.Duration `json:"heard"`  // the manager's last answer
	Gone   time.Duration `json:"gone"`   // since then there has been a quorum without it, and no sign of life
	Tried  time.Duration `json:"tried"`  // when a failover was last under way, if that was after its last answer
}

// State is the outcome of a decision.
type State string

// The states. Only Promote calls for an action.
const (
	Ready    State = "armed"     // the manager is alive, and a failover would work
	NotReady State = "not ready" // it would not
	Paused   State = "paused"
	Waiting  State = "waiting" // the manager is silent or broken, but may recover
	Refused  State = "refused" // it is lost or broken, but the standby cannot take over by itself
	Promote  State = "starting"
	Running  State = "running"
)

// Decision is a state with its reason.
type Decision struct {
	State State `json:"state"`
	Problem
	Cause string `json:"cause,omitempty"` // what is wrong with a manager that still answers
}

const (
	// blind is the longest time between two calls after which the manager still counts as gone all along.
	blind = 30 * time.Second

	// outOfTouch is how much longer than the standby the witness may have reached the manager. After more, the
	// replica lacks confirmed writes.
	outOfTouch = 10 * time.Second

	// retryAfter is the pause after a failover has failed, in which an administrator can run promote.
	retryAfter = time.Minute
)

// ByHand is the hint for a manager that has to be replaced by an administrator.
const ByHand = "power the manager off, then on the standby: iwx-standby promote --fenced"

// byForce is the hint for a standby that may lack data.
const byForce = ByHand + "\nif that refuses, and you accept the loss, add --force"

// Decide returns the next memory, and what to do. It repeats Promote only after retryAfter.
func Decide(m Memory, f Facts) (Memory, Decision) {
	// An announcement counts as a sign of life: a manager that has rebooted withdraws it before its API answers.
	announced := f.Away > 0 || f.Witness != nil && f.Witness.Away > 0
	alive := announced || f.Answers || f.Witness != nil && f.Witness.Answers
	if alive || !f.Members.Quorum || f.Members.Manager || f.Now-m.Looked > blind {
		m.Gone = 0
	}
	if !alive && f.Members.Quorum && !f.Members.Manager {
		m.Gone = cmp.Or(m.Gone, f.Now)
	}
	if m.Looked = f.Now; f.Answers {
		m.Heard = f.Now
	}
	var d Decision
	switch {
	case f.Works():
		m.Tried = 0
		return m, readiness(f)
	case m.started(f):
		d = decision(Running, "", "a failover has been started")
	case f.Paused:
		d = readiness(f)
	case announced:
		d = decision(Waiting, "", "the manager has announced a shutdown")
	case f.Answers:
		d = whileBroken(f)
	default:
		d = whileSilent(m, f)
	}
	if f.Answers {
		d.Cause = f.cause()
	}
	if f.Trying || d.State == Promote {
		m.Tried = f.Now
	}
	return m, d
}

// started reports whether a failover is under way, or has failed less than retryAfter ago.
func (m Memory) started(f Facts) bool { return f.Trying || m.Tried != 0 && f.Now-m.Tried < retryAfter }

func decision(state State, hint, format string, args ...any) Decision {
	return Decision{State: state, Problem: Problem{fmt.Sprintf(format, args...), hint}}
}

// readiness says whether a failover would work if the manager were lost now.
func readiness(f Facts) Decision {
	const ports = "; between the three servers, UDP port 5405 must be open"
	switch {
	case f.Paused:
		return decision(Paused, "", "an administrator has paused it")
	case f.Members.Error != "":
		return decision(NotReady, "on the standby: systemctl status corosync", "corosync does not answer on the standby: %s", f.Members.Error)
	case !f.Members.Witness:
		return decision(NotReady, "on the witness: systemctl status corosync"+ports, "corosync on the standby does not see the witness")
	case !f.Members.Manager:
		return decision(NotReady, "on the manager: systemctl status corosync"+ports, "corosync on the standby does not see the manager")
	case f.Witness == nil:
		return decision(NotReady, "on the witness: iwx-cluster-setup status; its firewall must accept standby.failover_port", "the witness does not answer the standby")
	case !f.Witness.Answers:
		return decision(NotReady, "on the witness: iwx-cluster-setup status", "the witness cannot reach the manager")
	case f.Unfit.Reason != "":
		return Decision{State: NotReady, Problem: f.Unfit}
	}
	return decision(Ready, "", "the standby would take over %s after the manager is lost", human.Duration(f.Delay))
}

// whileSilent decides while the manager does not answer the standby.
func whileSilent(m Memory, f Facts) Decision {
	switch {
	case f.Witness != nil && f.Witness.Answers:
		return decision(Waiting, "", "the manager still answers the witness")
	case !f.Members.Quorum:
		return decision(Waiting, "", "the standby has no quorum, so it may be cut off itself")
	case f.Members.Manager:
		return decision(Waiting, "", "corosync still sees the manager")
	case f.Witness == nil:
		return decision(Waiting, "", "the witness does not answer")
	case f.Now-m.Gone < f.Delay || f.Witness.Silence < f.Delay:
		return decision(Waiting, "", "the manager is gone; the standby takes over if it stays away for %s", human.Duration(f.Delay))
	case m.Heard == 0 || f.Now-m.Heard > f.Witness.Silence+outOfTouch:
		return decision(Refused, ByHand, "the standby was out of touch before the manager was lost, so it may lack confirmed writes")
	case f.Unfit.Reason != "":
		return decision(Refused, byForce, "%s", f.Unfit.Reason)
	}
	return decision(Promote, "", "for %s, corosync has had a quorum without the manager, which has answered neither the standby nor the witness", human.Duration(f.Delay))
}
