// Package attempt runs one command of the queue, once. A daemon that is killed, restarted or
// upgraded while the command runs still gets the result.
//
// The command is a child of a small program, the shim (see lib/queue/attempt/shim), and not of
// the daemon. Daemon and shim share a directory per attempt:
//
//	<dir>/<epoch>-<seq>-<attempt>/spec    what to run, then the mark, then the result
//	<dir>/<epoch>-<seq>-<attempt>/stdout
//	<dir>/<epoch>-<seq>-<attempt>/stderr
//
// The daemon locks the spec file (flock(2)), and passes the descriptor to the shim: the file
// is locked exactly while the shim runs the attempt. The shim reads the command's output
// from pipes, and writes its beginning and its end to the two files. State finds out the
// state of an attempt from the lock, the mark and the result.
//
// The package does not decide whether a command may run again, and keeps no journal. It syncs
// nothing to disk: the caller's journal compares boot ids, and ignores attempts of an earlier
// boot.
package attempt

import (
	"context"
	"fmt"
	"time"

	"iwx/lib/queue/attempt/record"
)

// KillAfter is the default time between SIGTERM and SIGKILL for a command that timed out or was stopped.
const KillAfter = 10 * time.Second

// Spec describes a command and its whole environment. The command inherits nothing.
type Spec = record.Spec

// Outcome is how a command ended.
type Outcome = record.Outcome

// The outcomes. Unknown means that no result was written.
const (
	Unknown    = record.Unknown
	Exited     = record.Exited
	Signalled  = record.Signalled
	TimedOut   = record.TimedOut
	NotStarted = record.NotStarted
	Stopped    = record.Stopped
)

// ID names an attempt: the entry's epoch and sequence number, and the number of the attempt,
// from 1.
type ID struct {
	Epoch   uint64
	Seq     uint64
	Attempt int
}

// String returns the id as in "1-42-3", which is also the directory's name.
func (id ID) String() string { return fmt.Sprintf("%d-%d-%d", id.Epoch, id.Seq, id.Attempt) }

// ParseID reads the form that ID.String returns.
func ParseID(s string) (ID, error) {
	var id ID
	_, err := fmt.Sscanf(s, "%d-%d-%d", &id.Epoch, &id.Seq, &id.Attempt)
	if err != nil || id.String() != s {
		return ID{}, fmt.Errorf("attempt %q is not <epoch>-<seq>-<attempt>", s)
	}
	return id, nil
}

// Result is the result of a command.
type Result struct {
	Outcome  Outcome
	Code     int           // exit code; 126 and 127 as in sh(1) if not started; -1 if there is none
	Signal   int           // number of the signal that ended the command, or 0
	Error    string        // why it was not started, not ended, or is unknown; or ""
	Ended    time.Time     // zero if unknown
	Duration time.Duration // from the monotonic clock
	Note     string        // added to the result: "ended 1 process that was left: pid 7 sleep"
	Stdout   Output
	Stderr   Output
}

// Runner runs commands. Its methods may be called from several goroutines, for
// different attempts.
type Runner interface {
	// Start starts the shim, and does not wait for the command. It fails for an id that has
	// files, and so never runs anything twice. After an error nothing runs, and there are
	// no files.
	Start(ctx context.Context, id ID, spec Spec) (Running, error)

	// Find returns the state of an attempt that this process or an earlier one began. It
	// ends the processes that a killed shim left. Repeating it is safe.
	Find(ctx context.Context, id ID) (Found, error)

	// Hung returns the processes of a running attempt that should have ended
	// and cannot be killed, or nil if there are none or nothing runs. It
	// changes nothing.
	Hung(id ID) (*Hung, error)

	// Stop has a running command ended, with all that it started: by SIGTERM, and by SIGKILL after
	// Spec.KillAfter. It does not wait for that. The outcome is Stopped then, and the reason is the
	// error. Repeating it is safe, also when the command has ended.
	Stop(id ID, reason string) error

	// List returns the attempts that have files, in no order.
	List() ([]ID, error)

	// Remove deletes the files of an attempt that is not running. Repeating it is safe.
	Remove(id ID) error

	// Mode returns what keeps the processes of a command together: "process group" or "unit".
	Mode() string
}

// Hung describes the remains of a command that should have ended: processes
// that hang in the kernel, usually in a file system that does not answer.
type Hung struct {
	Since     time.Time // when it timed out, or when it ended
	TimedOut  bool      // it timed out; else it ended and left the processes
	Processes string    // "pid 7 touch cannot be killed, state D"
}

// HungProcesses is Runner.Hung for an attempt whose runner is another process and has its
// files under dir.
func HungProcesses(dir string, id ID) (*Hung, error) { return attemptDirs(dir).Hung(id) }

// Running is a command that was started.
type Running interface {
	// Wait returns the result once the command and all processes that it left have
	// ended. If ctx ends first, Wait returns its error, the command continues, and Wait can be
	// called again.
	Wait(ctx context.Context) (Result, error)
}

// State is the state of an attempt.
type State int

// The states, which follow from the lock, the mark and the result.
const (
	// NeverStarted: no files, or not locked and not marked. The command had no
	// effect. A journal that knows the attempt, in the same boot, can run it.
	NeverStarted State = iota
	// Alive: locked; the shim runs. Found.Running adopts it.
	Alive
	// Finished: not locked, and there is a whole result.
	Finished
	// CutShort: not locked, marked, no result. The command may have had any
	// effect or none; the outcome is Unknown.
	CutShort
)

var stateNames = [...]string{"never started", "running", "finished", "cut short"}

// String returns the state in lower case words.
func (s State) String() string { return stateNames[s] }

// Found is the answer of Find.
type Found struct {
	State   State
	Running Running // set if Alive
	Result  Result  // set if Finished or CutShort
}
