package attempt

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
)

// Child is the runner whose shims are children of this process. They continue after it ends,
// and the next process finds them.
type Child struct {
	attemptDirs
	shim string

	mu     sync.Mutex
	idle   *childShim // has ended its attempt; nil: none
	closed bool
}

var _ Runner = (*Child)(nil)

// NewChild returns a runner that stores its attempts in dir, which it creates if it is missing,
// and runs the program shim, iwx-attempt.
func NewChild(dir, shim string) (*Child, error) {
	if err := checkShim(shim); err != nil {
		return nil, err
	}
	f, err := openFiles(dir)
	if err != nil {
		return nil, err
	}
	return &Child{attemptDirs: f, shim: shim}, nil
}

// Close ends the idle shim. Commands that the runner has started go on.
func (c *Child) Close() error {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	if p := c.takeIdle(); p != nil {
		p.dismiss()
	}
	return nil
}

func (c *Child) takeIdle() (p *childShim) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p, c.idle = c.idle, nil
	return p
}

// keepIdle keeps a shim for the next attempt, or ends it if there is one.
func (c *Child) keepIdle(p *childShim) {
	c.mu.Lock()
	keep := c.idle == nil && !c.closed
	if keep {
		c.idle = p
	}
	c.mu.Unlock()
	if !keep {
		p.dismiss()
	}
}

// Mode implements Runner.
func (c *Child) Mode() string { return "process group" }

// Start implements Runner. It writes the spec to a locked file, and passes that to the idle shim or
// to a new one. It does not wait for the command.
func (c *Child) Start(ctx context.Context, id ID, spec Spec) (Running, error) {
	file, err := c.create(ctx, id, &spec)
	if err != nil {
		return nil, err
	}
	// Close our descriptor, or the lock would last longer than the attempt.
	defer file.Close()
	p := c.takeIdle()
	if p != nil && p.pass(c.dir(id), file) != nil { // it was killed
		p.dismiss()
		p = nil
	}
	if p == nil {
		if p, err = startShim(c.shim, c.dir(id), file); err != nil {
			c.Remove(id)
			return nil, fmt.Errorf("attempt %s: %w", id, err)
		}
	}
	s := &started{ended: make(chan struct{})}
	go s.follow(c, id, p)
	return s, nil
}

// Find implements Runner. It returns the state of an attempt: with a handle to wait on while its shim
// runs, and with the result after that.
func (c *Child) Find(ctx context.Context, id ID) (Found, error) {
	if err := ctx.Err(); err != nil {
		return Found{}, err
	}
	state, result, err := c.conclude(id)
	if err == nil && state == Alive {
		return Found{State: Alive, Running: adopted(func(ctx context.Context) (Result, error) { return c.outcome(ctx, id) })}, nil
	}
	return Found{State: state, Result: result}, err
}

// conclude returns the state of an attempt. If its shim has ended, it ends the processes that
// the shim may have left.
func (c *Child) conclude(id ID) (State, Result, error) {
	state, page, result, err := c.inspect(id)
	if err == nil && state == CutShort {
		endSession(page)
	}
	return state, result, err
}

// outcome waits for the end of an attempt whose shim was running. If the shim ended before it
// started the command, the attempt has failed, as if the command did not exist.
func (c *Child) outcome(ctx context.Context, id ID) (Result, error) {
	for {
		state, result, err := c.conclude(id)
		if err == nil && state == Alive {
			err = awaitEnd(ctx, func() (bool, error) {
				held, err := c.shimRuns(id)
				return !held, err
			})
			if err == nil {
				continue
			}
		}
		if err == nil && state == NeverStarted {
			result = c.notBegun(id, "the shim "+c.shim+" exited before starting the command")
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

// started is an attempt that this process began.
type started struct {
	ended  chan struct{} // closed when result and err are set
	result Result
	err    error
}

// follow waits for the shim, and reads the result from the attempt's file.
func (s *started) follow(c *Child, id ID, p *childShim) {
	defer close(s.ended)
	s.err = panics.Catch(func() (err error) {
		if p.awaitIdle() {
			c.keepIdle(p)
		} else {
			p.dismiss()
		}
		s.result, err = c.outcome(context.Background(), id)
		return err
	})
}

// Wait implements Running.
func (s *started) Wait(ctx context.Context) (Result, error) {
	select {
	case <-s.ended:
		return s.result, s.err
	case <-ctx.Done():
		return Result{}, ctx.Err()
	}
}

// adopted is an attempt that another process began. The function waits for its end.
type adopted func(ctx context.Context) (Result, error)

// Wait implements Running.
func (wait adopted) Wait(ctx context.Context) (Result, error) { return wait(ctx) }
