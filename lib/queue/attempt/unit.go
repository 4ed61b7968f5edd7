package attempt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/fault"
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

	// Reusable reports whether a running service may take another command. It may not if it is about to be stopped,
	// as during a shutdown, or if the administrator has configured it.
	Reusable(ctx context.Context, name string) bool

	// Alone reports whether a running service is known to have no process besides its main one.
	Alone(name string) bool

	// Kill ends a service and all its processes at once, and waits until they
	// are gone. A missing service is success.
	Kill(ctx context.Context, name string) error

	// Close releases the connection.
	Close() error
}

// startLimit is the limit for starting a unit. systemd restarts within seconds when it is
// upgraded, and a service of an earlier attempt ends within its stop timeout.
const startLimit = 3 * time.Minute

// unitCheck is how often the service manager is asked about a service whose shim has not connected yet.
const unitCheck = 250 * time.Millisecond

// NewUnit returns a runner whose shims are transient services. The service manager then keeps the processes of a
// command together, and none of them depends on the daemon. A shim only runs what this runner passes to it, so a unit
// that starts late or twice does no harm.
func NewUnit(dir, shim string, units Units) (*Shims, error) {
	r, err := NewChild(dir, shim)
	if err == nil {
		r.units = units
	}
	return r, err
}

// UnitName returns the name of the service that is started for an entry. Later entries may run in it too.
func UnitName(epoch, seq uint64) string {
	return fmt.Sprintf("iwx-replay-%d-%d.service", epoch, seq)
}

func (id ID) unit() string { return UnitName(id.Epoch, id.Seq) }

// startUnit has the service manager run argv, and returns the connection that the shim makes to l. It keeps trying
// while the service manager is busy, or an earlier unit of that name still exists.
func (r *Shims) startUnit(ctx context.Context, l *net.UnixListener, name string, argv []string) (*net.UnixConn, error) {
	var busy error
	for started := false; ctx.Err() == nil; {
		if !started {
			started, busy = r.units.Start(ctx, name, "iwx commands", argv)
			if busy != nil && fault.CodeOf(busy) != fault.Busy {
				return nil, busy
			}
			if busy == nil && !started {
				busy = fmt.Errorf("unit %[1]s already exists; see systemctl status %[1]s", name)
			}
		} else if ended, err := r.units.Ended(ctx, name); ended && err == nil {
			return nil, fmt.Errorf("the unit %s exited before starting the command", name)
		}
		// The service manager may have carried out a request that it has not answered.
		if conn, err := accept(ctx, l, unitCheck); !errors.Is(err, os.ErrDeadlineExceeded) {
			return conn, err
		}
	}
	return nil, cmp.Or(busy, fmt.Errorf("the unit %s has not responded", name))
}

// accept returns the next connection, or os.ErrDeadlineExceeded after the limit or when ctx ends.
func accept(ctx context.Context, l *net.UnixListener, limit time.Duration) (*net.UnixConn, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_ = l.SetDeadline(time.Time{}) // If it fails, so does AcceptUnix.
	defer context.AfterFunc(ctx, func() { _ = l.SetDeadline(time.Unix(1, 0)) })()
	return l.AcceptUnix()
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
