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

// Units is what a runner needs of the service manager, PID 1.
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

// Start implements Runner. The command is followed until ctx ends; it goes on
// after that, and Find finds it. If the service manager cannot start
// it, the result says why.
func (u *Unit) Start(ctx context.Context, id ID, spec Spec) (Running, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := checkSpec(&spec); err != nil {
		return nil, fmt.Errorf("attempt %s: %w", id, err)
	}
	file, err := u.create(id, &spec)
	if err != nil {
		return nil, err
	}
	file.Close() // and unlocked: it is for the shim to lock
	s := &started{ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		s.err = panics.Catch(func() (err error) { s.result, err = u.follow(ctx, id); return err })
	}()
	return s, nil
}

// Find implements Runner.
func (u *Unit) Find(ctx context.Context, id ID) (Found, error) {
	if err := ctx.Err(); err != nil {
		return Found{}, err
	}
	state, result, err := u.conclude(ctx, id)
	if err == nil && state == Alive {
		return Found{State: Alive, Running: adopted(func(ctx context.Context) (Result, error) { return u.end(ctx, id) })}, nil
	}
	return Found{State: state, Result: result}, err
}

// follow has the attempt started and waits for its end.
func (u *Unit) follow(ctx context.Context, id ID) (Result, error) {
	refused := u.begin(ctx, id)
	if ctx.Err() != nil {
		return Result{}, ctx.Err()
	}
	if refused == nil {
		return u.end(ctx, id)
	}
	// It may have been started all the same: a request that nobody answered
	// may still be carried out. conclude makes sure that it is not.
	state, result, err := u.conclude(ctx, id)
	switch {
	case err == nil && state == Alive:
		return u.end(ctx, id)
	case err == nil && state == NeverStarted:
		result = notStarted(refused.Error())
	}
	return result, err
}

// begin asks the service manager to start the shim until it has, or refuses.
func (u *Unit) begin(ctx context.Context, id ID) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	description := fmt.Sprintf("iwx replay of entry %d, attempt %d", id.Seq, id.Attempt)
	tries := wait.Backoff{First: 5 * time.Millisecond, Max: time.Second}
	var last error
	_ = wait.Until(ctx, tries.Failed, func() (bool, error) {
		started, err := u.units.Start(ctx, id.unit(), description, []string{u.shim, u.dir(id)})
		if err == nil && !started {
			err = fault.New(fault.Busy, "there is a unit %[1]s already, see systemctl status %[1]s", id.unit())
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

// end waits for the end of an attempt that was started.
func (u *Unit) end(ctx context.Context, id ID) (Result, error) {
	for {
		if err := u.awaitUnit(ctx, id); err != nil {
			return Result{}, fmt.Errorf("attempt %s: %w", id, err)
		}
		state, result, err := u.conclude(ctx, id)
		if err == nil && state == Alive {
			continue // it began at the last moment
		}
		if err == nil && state == NeverStarted {
			result = u.notBegun(id, "the unit "+id.unit()+" ended before it started the command")
		}
		return result, err
	}
}

// awaitUnit blocks until the shim has ended, or the service has without it.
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
		return ended && err == nil, nil // asked again if it could not be asked
	})
}

// conclude returns the state of an attempt. It withdraws an attempt that has not begun, and ends
// the processes that a killed shim left.
func (u *Unit) conclude(ctx context.Context, id ID) (State, Result, error) {
	state, page, result, err := u.settled(id)
	if err == nil && state == CutShort {
		// The service manager ends what is left of a service whose main process
		// has died, in its own time. This is quicker, and waits for it; where it
		// cannot be reached the outcome stands.
		_ = u.units.Kill(ctx, id.unit())
		endSession(page)
	}
	return state, result, err
}

// checkShim reports whether the program can be run.
func checkShim(shim string) error {
	if err := unix.Access(shim, unix.X_OK); err != nil {
		return fault.Hint(fault.New(fault.Usage, "shim %s: %w", shim, err),
			"iwx-attempt is part of iwx and belongs into libexec: install iwx again")
	}
	return nil
}

// notStarted is the result of a command that iwx itself could not start.
func notStarted(why string) Result {
	return Result{Outcome: NotStarted, Code: int(fault.Internal), Error: why}
}
