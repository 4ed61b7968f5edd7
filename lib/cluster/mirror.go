package cluster

import "time"

// leastLate is the least age at which a mirror is old, if the interval is short.
const leastLate = time.Minute

// MirrorIsOld reports whether a mirror of that age lacks the last three runs, which begin at this interval.
func MirrorIsOld(age, interval time.Duration) bool { return age > max(3*interval, leastLate) }

// Lack is something that the manager uses and the standby does not have.
type Lack struct {
	Name   string `json:"name"`
	Detail string `json:"detail"` // what would not work
	Hint   string `json:"hint"`
	Vital  bool   `json:"vital,omitempty"` // a takeover would take the sites or mail down

	Tolerable bool `json:"tolerable,omitempty"`  // automatic failover can be armed in spite of it
	Minor     bool `json:"minor,omitempty"`      // nor does it hold up iwx-node reboot or upgrade
	OnManager bool `json:"on_manager,omitempty"` // the hint is not about the standby
}
