package failover

import (
	"errors"
	"path/filepath"
)

// ErrDenied is the reply to Boot and Tell once a failover has begun, and to Begin if the witness cannot record that.
var ErrDenied = errors.New("the request was denied")

// Caller sends a request to the standby or the witness, as Spec.Call does.
type Caller func(Role, Request) (*Testimony, error)

// LockFile returns the file below /run that the standby locks from the fence until it is the manager.
func LockFile(run string) string { return filepath.Join(run, "failover.lock") }

// AskToServe returns why a manager that has just booted must wait, or "" if it may serve. The standby's answer comes
// first, because only the standby knows whether it has abandoned a failover that the witness has recorded.
func AskToServe(call Caller) (reason string) {
	if _, err := call(Standby, Boot); err == nil {
		return ""
	} else if errors.Is(err, ErrDenied) {
		return "the standby is taking over"
	}
	if _, err := call(Witness, Boot); err == nil {
		return ""
	} else if errors.Is(err, ErrDenied) {
		return "the witness has recorded a failover, and the standby does not answer"
	}
	return "neither the standby nor the witness has confirmed that there was no failover"
}

// Commit is Decide, but returns Promote only after the witness has recorded the failover. It then decides again,
// because the witness may have just cleared the manager.
func Commit(m Memory, f Facts, call Caller) (Memory, Decision) {
	if _, d := Decide(m, f); d.State == Promote {
		f.Witness, _ = call(Witness, Begin)
	}
	return Decide(m, f)
}
