package attempt

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
)

// Shims is the Runner. Its shims are children of this process (NewChild) or services (NewUnit). They finish their
// commands after this process has ended, and the next process finds them.
type Shims struct {
	attemptDirs
	shim  string
	units Units // nil: shims are children of this process

	mu     sync.Mutex
	idle   *shimProcess // has ended its attempt; nil: none
	closed bool
}

var _ Runner = (*Shims)(nil)

// NewChild returns a runner that stores its attempts in dir, which it creates if it is missing,
// and runs the program shim, iwx-attempt.
func NewChild(dir, shim string) (*Shims, error) {
	if err := checkShim(shim); err != nil {
		return nil, err
	}
	f, err := openFiles(dir)
	if err != nil {
		return nil, err
	}
	return &Shims{attemptDirs: f, shim: shim}, nil
}

// Close ends the idle shim. Commands that the runner has started go on.
func (r *Shims) Close() error {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.takeIdle().dismiss()
	if r.units != nil {
		return r.units.Close()
	}
	return nil
}

// Mode implements Runner.
func (r *Shims) Mode() string {
	if r.units != nil {
		return "unit"
	}
	return "process group"
}

// Start implements Runner. It writes the spec to a locked file, and passes that to a shim. A unit is started in the
// background, since a busy service manager can take minutes; if that fails, the result says why.
func (r *Shims) Start(ctx context.Context, id ID, spec Spec) (Running, error) {
	file, err := r.create(ctx, id, &spec)
	if err != nil {
		return nil, err
	}
	if r.units == nil {
		p, err := r.begin(ctx, id, file)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("attempt %s: %w", id, err), r.Remove(id))
		}
		return inBackground(func() (Result, error) { return r.follow(id, p) }), nil
	}
	return inBackground(func() (Result, error) {
		p, err := r.begin(ctx, id, file)
		if err != nil {
			return notStarted(err.Error()), ctx.Err()
		}
		return r.follow(id, p)
	}), nil
}

// begin passes the attempt to a shim. It closes the file, or the lock would outlast the attempt.
func (r *Shims) begin(ctx context.Context, id ID, locked *os.File) (*shimProcess, error) {
	defer locked.Close()
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	// A server that is shutting down starts no new unit, which keeps the next entry from being cut short.
	idle := r.takeIdle()
	if idle != nil && idle.unit != "" && !r.units.Reusable(ctx, idle.unit) {
		idle.dismiss()
		idle = nil
	}
	return r.handOver(ctx, idle, id.unit(), id, locked)
}

// Find implements Runner. It returns the state of an attempt: with a handle to wait on while its shim
// runs, and with the result after that.
func (r *Shims) Find(ctx context.Context, id ID) (Found, error) {
	if err := ctx.Err(); err != nil {
		return Found{}, err
	}
	state, result, err := r.inspect(id)
	if err == nil && state == Alive {
		return Found{State: Alive, Running: waitFunc(func(ctx context.Context) (Result, error) { return r.outcome(ctx, id) })}, nil
	}
	return Found{State: state, Result: result}, err
}

// outcome waits for the end of an attempt whose shim was running. If the shim ended before it
// started the command, the attempt has failed, as if the command did not exist.
func (r *Shims) outcome(ctx context.Context, id ID) (Result, error) {
	for {
		state, result, err := r.inspect(id)
		if err == nil && state == Alive {
			if err = r.awaitEnd(ctx, id); err == nil {
				continue
			}
		}
		if err == nil && state == NeverStarted {
			result = r.notBegun(id, "the shim "+r.shim+" exited before starting the command")
		}
		return result, err
	}
}

// hasNUL reports whether s would be cut short by a C string.
func hasNUL(s string) bool { return strings.IndexByte(s, 0) >= 0 }

// checkSpec returns a usage error for a spec that cannot be executed. It sets spec.KillAfter to the
// default if it is not positive.
func checkSpec(spec *Spec) error {
	if len(spec.Argv) == 0 || spec.Argv[0] == "" {
		return fault.New(fault.Usage, "the command is empty")
	}
	for i, arg := range spec.Argv {
		if hasNUL(arg) {
			return fault.New(fault.Usage, "argument %d contains a NUL byte", i)
		}
	}
	for _, v := range spec.Env {
		if hasNUL(v) {
			return fault.New(fault.Usage, "environment %q contains a NUL byte", v)
		}
	}
	if hasNUL(spec.Dir) {
		return fault.New(fault.Usage, "working directory %q contains a NUL byte", spec.Dir)
	}
	if spec.Timeout < 0 {
		return fault.New(fault.Usage, "timeout %s is negative", spec.Timeout)
	}
	if spec.KillAfter <= 0 {
		spec.KillAfter = KillAfter
	}
	return nil
}

// inBackground follows an attempt that this process has begun.
func inBackground(run func() (Result, error)) Running {
	var result Result
	var err error
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err = panics.Catch(func() (err error) { result, err = run(); return err })
	}()
	return waitFunc(func(ctx context.Context) (Result, error) {
		select {
		case <-ended:
			return result, err
		case <-ctx.Done():
			return Result{}, ctx.Err()
		}
	})
}

// follow waits for the shim, and reads the result from the attempt's file.
func (r *Shims) follow(id ID, p *shimProcess) (Result, error) {
	ctx := context.Background()
	isIdle := p.awaitIdle()
	result, err := r.outcome(ctx, id)
	if isIdle && r.mayStay(ctx, p, result) {
		r.keepIdle(p)
		return result, err
	}
	// A unit also contains the processes that are out of the shim's reach, and ends them when the shim exits.
	p.dismiss()
	if !isIdle && p.unit != "" {
		_ = r.units.Kill(ctx, p.unit) // An error does not change the outcome.
	}
	return result, err
}

// waitFunc is a function that waits for the end of an attempt.
type waitFunc func(ctx context.Context) (Result, error)

// Wait implements Running.
func (wait waitFunc) Wait(ctx context.Context) (Result, error) { return wait(ctx) }
