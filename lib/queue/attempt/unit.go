package attempt

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Units is a runner's interface to the service manager, PID 1.
type Units interface {
	// Start starts a transient service that runs argv once. It returns when the
	// start has been taken on, before the program runs. started is false, and
	// nothing was done, if there is a service of that name. After an error of
	// code fault.Busy the service may have been started or not.
	Start(ctx context.Context, name, description string, argv []string) (started bool, err error)

	// Ended reports whether there is no service of that name, or none any more,
	// nor one about to be started.
	Ended(ctx context.Context, name string) (bool, error)

	// Kill ends a service and all its processes at once, and waits until they
	// are gone. A missing service is success.
	Kill(ctx context.Context, name string) error

	// Close releases the connection.
	Close() error
}

// startLimit is the limit for starting a unit. systemd restarts within seconds when it is
// upgraded, and a service of an earlier attempt ends within its stop timeout.
const startLimit = 3 * time.Minute

// unitCheck is the interval at which the service manager is asked for the state of a service
// whose shim has not locked the attempt's file. Usually the shim could not be executed.
const unitCheck = 50 * time.Millisecond

// Unit is the runner whose shims are transient services, named
// iwx-replay-<epoch>-<seq>.service: the service manager keeps together and ends
// what belongs to a command, and nothing of it depends on the daemon.
//
// The name leaves out the number of the attempt, so that two attempts of one
// entry cannot run at a time. That no attempt runs twice does not rest on it:
// the shim runs nothing without the lock of a file that has no mark yet, and an
// attempt that is given up, whatever was asked of the service manager, is
// withdrawn under the same lock.
type Unit struct {
	attemptDirs
	shim  string
	units Units
}

var _ Runner = (*Unit)(nil)

// NewUnit returns a runner that keeps its attempts under dir, which is made if
// it is missing, and has units run the program shim, iwx-attempt.
func NewUnit(dir, shim string, units Units) (*Unit, error) {
	f, err := openFiles(dir)
	if err != nil {
		return nil, err
	}
	if err := checkShim(shim); err != nil {
		return nil, err
	}
	return &Unit{attemptDirs: f, shim: shim, units: units}, nil
}

// Close releases what the runner holds. Commands that it started go on.
func (u *Unit) Close() error { return u.units.Close() }

// UnitName returns the name of the service in which an entry is replayed.
func UnitName(epoch, seq uint64) string {
	return fmt.Sprintf("iwx-replay-%d-%d.service", epoch, seq)
}

func (id ID) unit() string { return UnitName(id.Epoch, id.Seq) }

// Mode implements Runner.
func (u *Unit) Mode() string { return "unit" }

// Start implements Runner. It writes the spec file, and has the service manager start the shim in the
// background. If ctx ends, the command goes on, and Find can adopt it. If the service manager cannot start
// it, the result says why.
func (u *Unit) Start(ctx context.Context, id ID, spec Spec) (Running, error) {
	file, err := u.create(ctx, id, &spec)
	if err != nil {
		return nil, err
	}
	file.Close() // releases the lock, which the shim takes itself
	s := &started{ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		s.err = panics.Catch(func() (err error) { s.result, err = u.follow(ctx, id); return err })
	}()
	return s, nil
}

// Find implements Runner. It returns the state of an attempt: with a handle to wait on while its shim
// runs, and with the result after that.
func (u *Unit) Find(ctx context.Context, id ID) (Found, error) {
	if err := ctx.Err(); err != nil {
		return Found{}, err
	}
	state, result, err := u.conclude(ctx, id)
	if err == nil && state == Alive {
		return Found{State: Alive, Running: adopted(func(ctx context.Context) (Result, error) { return u.awaitResult(ctx, id) })}, nil
	}
	return Found{State: state, Result: result}, err
}

// follow starts the unit of an attempt, and waits for its result. If the unit cannot be started, the
// result has the outcome NotStarted and the reason.
func (u *Unit) follow(ctx context.Context, id ID) (Result, error) {
	startErr := u.startUnit(ctx, id)
	if ctx.Err() != nil {
		return Result{}, ctx.Err()
	}
	if startErr == nil {
		return u.awaitResult(ctx, id)
	}
	// The service manager may still carry out a request that it has not answered. conclude either finds
	// the shim or withdraws the attempt.
	state, result, err := u.conclude(ctx, id)
	switch {
	case err == nil && state == Alive:
		return u.awaitResult(ctx, id)
	case err == nil && state == NeverStarted:
		result = notStarted(startErr.Error())
	}
	return result, err
}

// startUnit asks the service manager to start the shim, and returns the error of the last request. It
// retries for up to startLimit while the service manager is busy or the previous unit of the entry still
// exists, unless the shim has begun meanwhile.
func (u *Unit) startUnit(ctx context.Context, id ID) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	description := fmt.Sprintf("iwx replay of entry %d, attempt %d", id.Seq, id.Attempt)
	tries := wait.Backoff{First: 5 * time.Millisecond, Max: time.Second}
	var last error
	_ = wait.Until(ctx, tries.Failed, func() (bool, error) {
		started, err := u.units.Start(ctx, id.unit(), description, []string{u.shim, u.dir(id)})
		if err == nil && !started {
			err = fault.New(fault.Busy, "unit %[1]s already exists; see systemctl status %[1]s", id.unit())
		}
		last = err
		return err == nil || fault.CodeOf(err) != fault.Busy || u.begun(id), nil
	})
	return last
}

// begun reports whether a shim has locked or marked the attempt's file.
func (u *Unit) begun(id ID) bool {
	held, err := u.shimRuns(id)
	if err != nil || held {
		return held
	}
	page, err := u.readPage(id)
	return err == nil && (page.Mark != nil || page.Result != nil)
}

// awaitResult waits until an attempt whose unit was started has ended, and returns its result.
func (u *Unit) awaitResult(ctx context.Context, id ID) (Result, error) {
	for {
		if err := u.awaitUnit(ctx, id); err != nil {
			return Result{}, fmt.Errorf("attempt %s: %w", id, err)
		}
		state, result, err := u.conclude(ctx, id)
		if err == nil && state == Alive {
			continue // it began at the last moment
		}
		if err == nil && state == NeverStarted {
			result = u.notBegun(id, "the unit "+id.unit()+" exited before starting the command")
		}
		return result, err
	}
}

// awaitUnit blocks until the shim has ended, or until its unit has ended without running it. It polls the
// lock of the spec file. It asks the service manager only while the shim has not begun, once per
// unitCheck.
func (u *Unit) awaitUnit(ctx context.Context, id ID) error {
	begun := false
	check := time.NewTimer(unitCheck)
	defer check.Stop()
	return awaitEnd(ctx, func() (bool, error) {
		held, err := u.shimRuns(id)
		if held || err != nil {
			begun = begun || held
			return false, err
		}
		if begun = begun || u.begun(id); begun {
			return true, nil
		}
		select {
		case <-check.C:
		default:
			return false, nil
		}
		check.Reset(unitCheck)
		ended, err := u.units.Ended(ctx, id.unit())
		return ended && err == nil, nil // after an error, ask again later
	})
}

// conclude returns the state of an attempt. It withdraws an attempt that has not begun, and ends
// the processes that a killed shim left.
func (u *Unit) conclude(ctx context.Context, id ID) (State, Result, error) {
	state, page, result, err := u.inspect(id)
	if err == nil && state == CutShort {
		// systemd ends the rest of a service whose main process has died, but later. Kill it now and wait.
		// An error does not change the outcome.
		_ = u.units.Kill(ctx, id.unit())
		endSession(page)
	}
	return state, result, err
}

// checkShim returns an error if the shim program is not executable.
func checkShim(shim string) error {
	if err := unix.Access(shim, unix.X_OK); err != nil {
		return fault.Hint(fault.New(fault.Usage, "shim %s: %w", shim, err),
			"iwx-attempt is part of iwx and belongs in libexec; reinstall iwx")
	}
	return nil
}

// notStarted is the result of a command that iwx itself could not start.
func notStarted(why string) Result {
	return Result{Outcome: NotStarted, Code: int(fault.Internal), Error: why}
}
