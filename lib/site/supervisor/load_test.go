package supervisor

import (
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/unit"
)

func TestOnlyFrequentEvictionsAreReported(t *testing.T) {
	for every, want := range map[time.Duration]bool{time.Minute: false, time.Second: true} {
		var now time.Time
		s := &Supervisor{Units: unit.On(t.TempDir(), nil), Now: func() time.Time { return now }}
		for range crowdedStops {
			now = now.Add(every)
			s.countEviction()
		}
		var r site.Report
		if s.IsEvicting() != want || s.Notices() != nil {
			t.Errorf("with a stop every %v, the report is %+v", every, r)
		}
	}
}
