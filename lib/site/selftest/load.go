package selftest

import (
	"fmt"
	"os"
)

// load has the times in the first line of /proc/stat.
type load struct{ idle, all int64 }

func readLoad() load {
	text, _ := os.ReadFile("/proc/stat") // Without it, the server never counts as overloaded.
	var user, nice, system, idle, iowait, irq, softirq, steal int64
	_, _ = fmt.Sscanf(string(text), "cpu %d %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal)
	return load{idle + iowait, user + nice + system + idle + iowait + irq + softirq + steal}
}

// overloaded reports whether the processors have hardly been idle between before and now, or processes wait for memory.
// A server whose requests hang has little to do.
func (before load) overloaded(now load) bool {
	return 10*(now.idle-before.idle) < now.all-before.all || pressure("memory") >= 10
}

// pressure returns the percentage of the last ten seconds in which processes have waited for a resource, or 0 if the
// kernel does not tell.
func pressure(resource string) (percent float64) {
	text, _ := os.ReadFile("/proc/pressure/" + resource)
	_, _ = fmt.Sscanf(string(text), "some avg10=%f", &percent)
	return percent
}
