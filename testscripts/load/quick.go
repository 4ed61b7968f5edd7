package load

import (
	"os"
	"time"
)

// Quick reports whether a benchmark only has to show that it works, as in `make bench-quick`: then QUICK
// is set, it does everything once and with few of each, and its figures mean nothing.
func Quick() bool { return os.Getenv("QUICK") != "" }

// Count returns how many of n things, or rounds, a benchmark needs: a quick one needs a hundredth.
func Count(n int) int {
	if Quick() {
		return n/100 + 1
	}
	return n
}

// Pause returns the time for which a benchmark measures, or waits: a quick one a twentieth.
func Pause(d time.Duration) time.Duration {
	if Quick() {
		return d / 20
	}
	return d
}

// Seconds returns Pause for what takes whole seconds, and at least one.
func Seconds(d time.Duration) int { return max(1, int(Pause(d).Seconds())) }

// Few returns the list with which a benchmark repeats something: a quick one has the first alone.
func Few[T any](list []T) []T {
	if Quick() {
		return list[:1]
	}
	return list
}
