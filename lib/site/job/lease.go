// Package job is the program iwx-job(8), the shell to which cron(8) gives the jobs of sites. It
// starts them only while this server has the manager's lease, which iwx-queued writes to a file.
//
// The manager decides which server has the lease (cluster.Jobs), and renews it with the answers to
// that server's polls. A job locks a file in the home of its user, so that it does not run twice,
// and looks at the lease just before it starts.
package job

import (
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
)

// Clock returns the time since the boot. It goes on while the server is suspended, and nobody can
// set it.
func Clock() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // Linux has it since 2.6.39
	return time.Duration(now.Nano())
}

// Lease is a lease of a server.
type Lease struct {
	Server string        // id; "" in the file of a server's own lease
	Until  time.Duration // its end, by Clock
}

// Write saves the lease for all users to read. The boot is in the file too: Clock begins again.
func (l Lease) Write(path string) error {
	return atomicfile.WriteWithDir(path, fmt.Appendf(nil, "%s %d %s\n", boot(), l.Until.Milliseconds(), l.Server), 0o644)
}

// ReadLease returns the lease in a file. It returns the zero Lease if there is none, if it has ended, or if
// it was written before the last boot.
func ReadLease(path string) Lease {
	text, err := os.ReadFile(path)
	if err != nil {
		return Lease{}
	}
	var l Lease
	var bootID string
	var untilMillis int64
	if n, _ := fmt.Sscan(string(text), &bootID, &untilMillis, &l.Server); n < 2 || bootID != boot() {
		return Lease{}
	}
	if l.Until = time.Duration(untilMillis) * time.Millisecond; l.Until <= Clock() {
		return Lease{}
	}
	return l
}

// boot identifies the present boot of the server.
func boot() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id))
}
