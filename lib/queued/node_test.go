package queued

import (
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
)

func TestVerdict(t *testing.T) {
	halted := cluster.Status{State: cluster.StateHalted, Done: 3, Head: 5, Blocked: &cluster.Blocked{Seq: 4, Error: "no space"}}
	for _, c := range []struct {
		status cluster.Status
		code   fault.Code
		text   string
	}{
		{cluster.Status{State: cluster.StateCurrent}, fault.OK, ""},
		{cluster.Status{State: cluster.StatePaused, Done: 3, Head: 5}, fault.Unhealthy, "the queue is paused at entry 3 of 5"},
		{halted, fault.Unhealthy, "the queue is halted at entry 4: no space"},
	} {
		err := queueError(c.status)
		if fault.CodeOf(err) != c.code || err != nil && err.Error() != c.text {
			t.Errorf("%+v: %v", c.status, err)
		}
	}
}
