package database

import (
	"testing"

	"iwx/lib/cluster/failover"
)

// TestOutageHeadline checks that MariaDB "cannot start" only once a start has failed.
func TestOutageHeadline(t *testing.T) {
	absent := func(start string, pid int) failover.Vitals {
		return failover.Vitals{Silent: true, Absent: true, Start: start, PID: pid}
	}
	var watch Watch
	for i, step := range []struct {
		vitals failover.Vitals
		want   string
	}{
		{absent("a", 0), "is not running"},
		{absent("b", 7), "is starting"},
		{absent("b", 0), "cannot start"},
		{absent("c", 8), "cannot start"},
		{failover.Vitals{Silent: true, Absent: true, Stopped: true}, "is stopped"},
		{failover.Vitals{}, "does not accept writes"},
		{failover.Vitals{Silent: true, Start: "d", PID: 9}, "does not answer"},
	} {
		var outage Outage
		outage.Condition.Hint = "the client's guess"
		watch.describe(&outage, "web1", step.vitals)
		if got := outage.Condition.Headline; got != "MariaDB on web1 "+step.want {
			t.Errorf("step %d: %q, want %q", i, got, step.want)
		}
		if kept := outage.Condition.Hint == "the client's guess"; kept == step.vitals.Silent {
			t.Errorf("step %d: hint %q", i, outage.Condition.Hint)
		}
	}
}
