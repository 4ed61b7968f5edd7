package failover

import (
	"testing"
	"time"
)

// TestOutage plays a step every 5 seconds: the manager reports MariaDB up (u) or down (d), or reports nothing (.), or the
// replica is found connected (C). The manager is lost after the last step.
func TestOutage(t *testing.T) {
	for steps, want := range map[string]bool{
		"Cuudddddddddddddddddd": true,
		"Cdd..dd":               true,
		"CdduCdd":               true,
		"Cuu":                   false,
		"ddd":                   false,
		"Cuuuuuuudd":            false, // the replica was cut off first
		"Cdudd":                 false, // MariaDB was back, and the replica had not reconnected
		"Cd.......dd":           false,
		"Cdd.......":            false,
	} {
		var now, checked time.Duration
		o := NewObserver(func() time.Duration { return now }, Observed{})
		for _, step := range steps {
			if now += 5 * time.Second; step == 'C' {
				checked = now
			}
			o.Testify(map[rune]Request{'u': DatabaseUp, 'd': DatabaseDown}[step])
			o = NewObserver(o.Clock, o.Observed())
		}
		if got := o.Observed().Outage.Covers(checked, now); got != want {
			t.Errorf("%s: %t", steps, got)
		}
	}
}
