package ownphp

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"iwx/lib/site/locks"
	"iwx/lib/site/sandbox"
	"iwx/lib/sys/atomicfile"
)

// recordDir has a record for each unit that was started behind the filter. The packages' scripts know it too.
const recordDir = "/run/iwx-filtered"

// record identifies a run of a unit.
type record struct {
	Invocation string `json:"invocation"` // see INVOCATION_ID in systemd.exec(5)
}

// Exec replaces this process with a unit's command, behind the filter. If that is impossible, it writes the reason to
// log and runs the command unfiltered, because an outage would be worse. It returns only if the command cannot be run.
func Exec(root, unit string, argv []string, log io.Writer) error {
	signal.Ignore(syscall.SIGPIPE) // That is how systemd starts a service.

	socket := filepath.Join("/", root, locks.Socket)

	// The filter cannot be removed, but it ends with its thread.
	err := sandbox.OnOwnThread(func() error {
		if err := locks.Intercept(socket); err != nil {
			return err
		}
		if err := os.WriteFile(locks.Mark(socket, unit), nil, 0o600); err != nil {
			return err
		}
		data, err := json.Marshal(record{Invocation: os.Getenv("INVOCATION_ID")})
		if err != nil {
			return err
		}
		if err := atomicfile.WriteWithDir(filepath.Join("/", root, recordDir, unit), data, 0o600); err != nil {
			return err
		}
		return syscall.Exec(argv[0], argv, os.Environ())
	})
	fmt.Fprintf(log, "iwx: the nodes will not see the file locks of %s: %v\n", unit, err)
	err = syscall.Exec(argv[0], argv, os.Environ())
	return fmt.Errorf("run %s: %w", argv[0], err)
}

// state is how a unit runs.
type state int

const (
	stopped state = iota
	unfiltered
	filtered
	orphaned // The service for locks has dropped its filter, so flock(2) fails.
)

// invocationLink returns the symlink that systemd keeps while the unit runs. Its target is the invocation ID.
func (u Unit) invocationLink() string {
	return filepath.Join("/", u.root, "run/systemd/units", "invocation:"+u.service())
}

func (u Unit) state() state {
	invocation, err := os.Readlink(u.invocationLink())
	if err != nil {
		return stopped
	}
	var started record
	err = atomicfile.ReadJSON(filepath.Join("/", u.root, recordDir, u.service()), &started)
	if err != nil || started.Invocation != invocation {
		return unfiltered
	}
	socket := filepath.Join("/", u.root, locks.Socket)
	if atomicfile.IsMissing(socket) || atomicfile.IsMissing(locks.Mark(socket, u.service())) {
		return orphaned
	}
	return filtered
}
