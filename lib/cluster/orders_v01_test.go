package cluster

import (
	"testing"
	"time"
)

// TestEndOfLogRequests: the manager withdraws a request when it is over, or if its clock was set back meanwhile. A node
// answers all that it is sent, whatever its own clock says.
func TestEndOfLogRequests(t *testing.T) {
	now := time.UnixMilli(1764343000123)
	request := func(id string, lasts time.Duration) LogRequest {
		return LogRequest{ID: id, Until: now.Add(lasts).UnixMilli(), Key: new([32]byte)}
	}
	order := FormatLogRequests([]LogRequest{request("over", 0), request("open", OrderLasts), request("ahead", time.Hour)})
	if open := OpenLogRequests(order, now); len(open) != 1 || open[0].ID != "open" {
		t.Errorf("open are %+v", open)
	}
	if all, err := ParseLogRequests(order); err != nil || len(all) != 3 {
		t.Errorf("a node has %+v, %v", all, err)
	}
}
