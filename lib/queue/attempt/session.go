package attempt

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"iwx/lib/queue/attempt/record"
	"iwx/lib/sys/process"
)

// endSession kills the processes that a killed shim has left in its session, whose id is the pid of the
// shim.
//
// Pids are reused, so it checks two things first: a live session leader has the start time in page.Mark,
// and a member has an output pipe of this attempt open. One such member is proof for all, since the kernel
// does not reuse the id of a session that has members.
func endSession(page record.Page) {
	for range sessionRounds {
		table, err := process.List()
		if err != nil {
			return
		}
		var members []process.Process
		for _, p := range table {
			if p.PID == page.Mark.PID && p.StartTicks != page.Mark.StartTicks {
				return // another process has the pid now
			}
			if p.Session == page.Mark.PID && p.StartTicks >= page.Mark.StartTicks && p.PID != os.Getpid() {
				members = append(members, p)
			}
		}
		if !anyHolds(members, page.Pipes) {
			return
		}
		for _, p := range members {
			unix.Kill(p.PID, unix.SIGKILL)
		}
	}
}

// sessionRounds limits how often endSession tries again: processes can fork while
// they are killed.
const sessionRounds = 10

// anyHolds reports whether one of the processes has one of the pipes open.
func anyHolds(members []process.Process, pipes record.Pipes) bool {
	for _, p := range members {
		// No error means that the pattern is well formed, which it is.
		fds, _ := filepath.Glob("/proc/" + strconv.Itoa(p.PID) + "/fd/*")
		for _, fd := range fds {
			target, err := os.Readlink(fd)
			for _, inode := range pipes {
				if err == nil && inode != 0 && target == fmt.Sprintf("pipe:[%d]", inode) {
					return true
				}
			}
		}
	}
	return false
}
