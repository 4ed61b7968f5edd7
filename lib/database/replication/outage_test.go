package replication

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/database"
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

// A slow manager is not one whose sites are down, and waiting for it must not delay the checks during a real outage.
func TestSlowTrialWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var watch Watch
		for i, step := range []struct {
			takes  time.Duration
			alive  bool
			hung   bool
			waited time.Duration
		}{
			{takes: 20 * time.Second, alive: true, hung: false, waited: writeLimit + 20*time.Second},
			{takes: time.Hour, alive: true, hung: true, waited: writeLimit + database.AskLimit},
			{takes: time.Hour, alive: true, hung: true, waited: writeLimit},
			{takes: time.Second, alive: true, hung: false, waited: time.Second},
			{takes: time.Hour, alive: false, hung: true, waited: writeLimit},
		} {
			write := func(ctx context.Context) error {
				select {
				case <-time.After(step.takes):
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			began := time.Now()
			err := watch.tryWrite(t.Context(), write, func() bool { return step.alive })
			waited := time.Since(began)
			if (err != nil) != step.hung || watch.hung != step.hung || waited != step.waited {
				t.Errorf("step %d: error %v and hung %t after %v; want %+v", i, err, watch.hung, waited, step)
			}
		}
	})
}
