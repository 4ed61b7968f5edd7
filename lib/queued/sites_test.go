package queued

import (
	"testing"
	"time"

	"iwx/lib/site"
)

// TestLookAgain: sites that have drifted are checked again after the next entry, and sites that
// could not be checked a little later.
func TestLookAgain(t *testing.T) {
	drifted := site.Report{Done: 7, Drifts: []site.Drift{{Description: "user ann is missing"}}}
	vain := site.Report{Done: 7, Error: "checking the sites took longer than 20s"}
	for _, tt := range []struct {
		report site.Report
		done   uint64
		ago    time.Duration
		want   bool
	}{
		{site.Report{Done: 7}, 8, time.Hour, false},
		{drifted, 7, time.Hour, false},
		{drifted, 8, 0, true},
		{vain, 8, inspectRetry - 1, false},
		{vain, 7, inspectRetry, true},
	} {
		if got := isCheckDue(&tt.report, tt.done, tt.ago); got != tt.want {
			t.Errorf("%+v, entry %d, %s later: %t", tt.report, tt.done, tt.ago, got)
		}
	}
}
