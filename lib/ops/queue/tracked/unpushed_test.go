package tracked

import (
	"testing"
	"time"

	"iwx/lib/condition"
)

func TestEditNeedsAttentionAfterAnHour(t *testing.T) {
	found := []condition.Condition{{State: notPushed, Detail: "changed", Hint: "push"}}
	began := time.Unix(1_800_000_000, 0)
	var last []condition.Condition
	for _, minutes := range []time.Duration{0, 59, 61, 600} {
		last = withGrace(found, last, began.Add(minutes*time.Minute))
		if isDue := minutes > 60; last[0].Advice == isDue || (last[0].Severity == condition.Warning) != isDue {
			t.Errorf("after %d minutes: %+v", minutes, last[0])
		}
	}
}
