package failover

import (
	"cmp"
	"time"

	"iwx/lib/sys/human"
)

// The standby and the witness judge a running manager by the outcome of its test writes. The manager makes one to its
// database and to each of its disks every few seconds, and reports the result to both. Each of them counts on its own
// clock how long none has passed. A report that never arrives is thus the same as a write that hangs, and no fault needs
// to be recognized for what it is.

const (
	// WriteLimit is how long the standby and the witness must both have seen no test write pass.
	WriteLimit = time.Minute

	// WriteSuspect is the time after which the standby stops calling the manager healthy. Shorter stalls are normal
	// during backups and snapshots.
	WriteSuspect = 30 * time.Second
)

// Writes is the part of the manager's report that describes its test writes.
type Writes struct {
	// Regular promises further reports. A daemon that stops on purpose withdraws it.
	Regular bool `json:"regular,omitempty"`

	Failure string `json:"failure,omitempty"` // the test write that fails or hangs; "" if all have passed
	Disk    bool   `json:"disk,omitempty"`    // that one is to a disk, and the disk is not merely full
	Commits bool   `json:"commits,omitempty"` // the one to the database has passed
	Held    bool   `json:"held,omitempty"`    // the failure has a reason that calls for no failover; each report must renew this
	Lasting bool   `json:"lasting,omitempty"` // it has lasted for WriteSuspect without a hold
}

// noteReport stores a report of the manager. A hold counts like a write that has passed, so it expires by itself.
func (o *Observed) noteReport(h Health, now time.Duration) {
	o.Health, o.Told = h, now
	switch {
	case !h.Writes.Regular:
		o.Wrote = 0
	case o.Wrote == 0, h.Writes.Failure == "", h.Writes.Held:
		o.Wrote = now
	}
}

// Unwritten returns how long no test write has passed on a manager that is running. It is 0 if none is expected, or if
// the observations are too old.
func (o Observed) Unwritten(now time.Duration) time.Duration {
	if o.Wrote == 0 || now-o.Probed > blind {
		return 0
	}
	return now - o.Wrote
}

// Unwritten returns how long both the standby and the witness have seen no test write pass.
func (f Facts) Unwritten() time.Duration {
	if f.Witness == nil {
		return 0
	}
	return min(f.Unseen, f.Witness.Unwritten)
}

// Works reports whether the manager answers, and the standby sees nothing wrong with it.
func (f Facts) Works() bool { return f.Answers && f.cause() == "" }

// cause says what is wrong with a manager that answers, or returns "".
func (f Facts) cause() string {
	if f.Health.Fault != "" || f.Unseen >= WriteSuspect || f.Health.Veto.Reason != "" {
		return f.Health.Cause()
	}
	return ""
}

// Cause says what is wrong with a manager whose test writes do not pass.
func (h Health) Cause() string {
	if h.Writes.Disk && !h.ReadOnly { // Whatever is wrong with MariaDB follows from that.
		return h.Writes.Failure
	}
	return cmp.Or(h.Fault, h.Writes.Failure, "the manager is running, but has stopped reporting its test writes")
}

// Comparable reports whether the manager has examined its binary log, if it has one, so that the standby can compare
// the replica with it. Otherwise the rules for a lost manager apply to the replica.
func (h Health) Comparable() bool {
	return (h.Lasting || h.Writes.Lasting) && h.Veto.Reason == "" && !h.Log.unreadable()
}

func (e LogEnd) unreadable() bool { return e.Error != "" && e.Confirmed == "" }

// whileUnwritten decides on a manager that answers by its test writes alone.
func whileUnwritten(f Facts) Decision {
	cause, limit := f.cause(), human.Duration(WriteLimit)
	switch {
	case f.Unseen < WriteLimit:
		return decision(Waiting, "", "%s; the standby takes over if that lasts for %s", cause, limit)
	case f.Witness == nil:
		return decision(Refused, ByHand, "%s, but the witness does not answer, so it cannot confirm that", cause)
	case f.Witness.Unwritten == 0:
		return decision(Waiting, "if the sites are down, "+ByHand,
			"%s, but the witness does not see that, or its version is too old to; the standby does not take over without it", cause)
	case f.Unwritten() < WriteLimit:
		return decision(Waiting, "", "%s; the standby takes over once the witness has seen that for %s too", cause, limit)
	case !f.Members.Quorum:
		return decision(Refused, ByHand, "%s, but corosync on the standby has no quorum", cause)
	case f.Unfit.Reason != "" && f.Health.Comparable():
		return decision(Refused, f.Unfit.Hint+"\nor "+ByHand, "%s, but %s", cause, f.Unfit.Reason)
	case f.Unfit.Reason != "":
		return decision(Refused, byForce, "%s, but %s", cause, f.Unfit.Reason)
	}
	return decision(Promote, "", "%s, and for %s neither the standby nor the witness has seen a test write pass", cause, limit)
}
