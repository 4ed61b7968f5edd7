package attempt

import (
	"context"
	"fmt"
	"os"
	"time"
)

// This file decides when a shim is kept for the next command. Starting a unit takes far longer than a short command, so
// one idle shim stays until the runner is closed or its process ends. No timer ends it, and it may wait for months.

// memoryLimit is the most memory that an idle shim may occupy. A new one needs about 2 MiB, but a shim does not return
// what it has allocated for a large input.
const memoryLimit = 12 << 20

// askLimit is how long a result waits for the service manager to say whether its unit may stay.
const askLimit = 5 * time.Second

// mayStay reports whether a shim that has just ended an attempt may wait for the next one.
func (r *Shims) mayStay(ctx context.Context, p *shimProcess, result Result) bool {
	if residentBytes(p.pid) > memoryLimit {
		return false
	}
	if p.unit == "" {
		return true
	}
	if result.Outcome != Exited || result.Note != "" || !r.units.Alone(p.unit) {
		return false
	}
	if p.reused {
		return true
	}
	// A unit that the administrator has configured ends with its command, and so do its mounts and its limits.
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	return r.units.Reusable(ctx, p.unit)
}

// residentBytes returns the memory that a process occupies, or 0 if that is unknown.
func residentBytes(pid int) int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		return 0
	}
	var size, resident int
	_, _ = fmt.Sscan(string(text), &size, &resident) // After an error, resident is 0.
	return resident * os.Getpagesize()
}

// keepIdle keeps a shim for the next attempt, or ends it if there is one.
func (r *Shims) keepIdle(p *shimProcess) {
	r.mu.Lock()
	keep := r.idle == nil && !r.closed
	if keep {
		r.idle = p
	}
	r.mu.Unlock()
	if !keep {
		p.dismiss()
	}
}

// takeIdle returns the idle shim, or nil if there is none. It ends a shim whose program has been replaced.
func (r *Shims) takeIdle() *shimProcess {
	r.mu.Lock()
	p := r.idle
	r.idle = nil
	r.mu.Unlock()
	if p == nil {
		return nil
	}
	installed, err := os.Stat(r.shim)
	if err != nil || !os.SameFile(installed, p.program) {
		p.dismiss()
		return nil
	}
	p.reused = true
	return p
}
