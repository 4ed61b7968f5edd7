package wait

import (
	"testing"
	"time"
)

func TestBeat(t *testing.T) {
	const ms = time.Millisecond
	for _, tt := range []struct{ now, interval, wantEnd time.Duration }{
		{1003 * ms, time.Second, 2000 * ms},
		{1003 * ms, 200 * ms, 1200 * ms},
		{1003 * ms, 5 * time.Second, 6000 * ms},
		{1400 * ms, time.Second, 2000 * ms},
		{1900 * ms, time.Second, 3000 * ms}, // Slow work is not repeated at once.
		{1003 * ms, 0, 1003 * ms},
		{-time.Hour - ms, time.Second, -time.Hour + 999*ms},
	} {
		if end := tt.now + beatAt(tt.now, tt.interval); end != tt.wantEnd {
			t.Errorf("a pause of %v at %v ends at %v, want %v", tt.interval, tt.now, end, tt.wantEnd)
		}
	}
}
