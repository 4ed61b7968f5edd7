package failover

import "time"

// A replica that is not connected may lack confirmed writes, unless there are none because the manager's MariaDB is not
// running. The replica cannot tell that from a firewall, so the manager reports it to the standby every few seconds.

// Outage is what the standby has heard about the manager's MariaDB. Times are as Facts.Now, and 0 is never.
type Outage struct {
	First time.Duration `json:"first"` // of an unbroken series of DatabaseDown; 0 while MariaDB runs
	Last  time.Duration `json:"last"`
	Ended time.Duration `json:"ended"` // the previous outage
}

func (o *Outage) note(down bool, now time.Duration) {
	if o.First != 0 && (!down || now-o.Last > blind) {
		*o = Outage{Ended: now}
	}
	if down && o.First == 0 {
		o.First = now
	}
	o.Last = now
}

// Covers reports whether MariaDB has been down from the replica's last good check until the manager's last answer,
// give or take the intervals of checks and reports.
func (o Outage) Covers(checked, heard time.Duration) bool {
	return o.First != 0 && checked > o.Ended && o.First-checked <= blind && heard-o.Last <= blind
}
