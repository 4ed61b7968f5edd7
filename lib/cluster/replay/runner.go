package replay

import (
	"path/filepath"

	"iwx/lib/queue/attempt"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

// NewRunner returns the runner for a server's entries, which uses transient units if systemd is PID 1, and child
// processes otherwise. A server with a root directory of its own uses children too, since other servers on the machine
// have entries with the same numbers.
func NewRunner(paths host.Paths) (*attempt.Shims, error) {
	libexec, err := host.LibexecDir()
	if err != nil {
		return nil, err
	}
	shim := filepath.Join(libexec, "iwx-attempt")
	if paths.HasSystemd() {
		return attempt.NewUnit(paths.Attempts, shim, systemd.NewTransient())
	}
	return attempt.NewChild(paths.Attempts, shim)
}
