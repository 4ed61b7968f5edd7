package pulse

import (
	"os"
	"time"

	"iwx/lib/lb/health"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// The self-test runs in iwx-queued. Its result, and the manager's verdict on it, reach the other programs in files.

// resultLasts is how long a saved result counts. It bridges a restart of iwx-queued.
const resultLasts = 30 * time.Second

// SavedSelfTest returns the latest result of this server's self-test, or nil if there is no recent one.
func SavedSelfTest(p host.Paths) (result *health.SelfTest) {
	readRecent(p.SelfTest, &result)
	return result
}

// SaveVerdict saves the manager's verdict, cluster.PulseAnswer.Out, for the health endpoint.
func SaveVerdict(p host.Paths, out map[string]string) {
	if len(out) == 0 {
		_ = os.Remove(p.SelfTestOut) // It is usually missing.
		return
	}
	_ = atomicfile.WriteJSON(p.SelfTestOut, out) // The next pulse tries again.
}

// SavedVerdict returns the saved verdict. It expires when the manager falls silent, since the other servers may then be no better.
func SavedVerdict(p host.Paths) (out map[string]string) {
	readRecent(p.SelfTestOut, &out)
	return out
}

func readRecent(path string, into any) {
	if info, err := os.Stat(path); err == nil && wait.FileAge(info.ModTime()) <= resultLasts {
		_ = atomicfile.ReadJSON(path, into) // A damaged file counts as a missing one.
	}
}
