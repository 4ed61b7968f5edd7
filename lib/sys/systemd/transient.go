package systemd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	godbus "github.com/godbus/dbus/v5"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

const (
	callLimit = time.Minute      // for an answer: an overloaded systemd is slow; see patience
	stopLimit = 10 * time.Second // between SIGTERM and SIGKILL, by systemctl(1) or at shutdown
	goneLimit = 5 * time.Second  // for killed processes to end; those that take longer hang in the kernel
)

// Transient starts transient services, each of which runs one program once. It connects
// when it is first used, and again when the connection was lost: systemd and the bus may
// restart at any time, and the services go on. It is safe for concurrent use.
type Transient struct {
	dial   func(context.Context) (transientBus, error)
	groups string // where the control groups are mounted
	mu     sync.Mutex
	bus    transientBus // nil: not connected
}

// transientBus is the part of go-systemd's connection that is used here.
type transientBus interface {
	StartTransientUnitContext(ctx context.Context, name, mode string, properties []dbus.Property, ch chan<- string) (int, error)
	ResetFailedUnitContext(ctx context.Context, name string) error
	KillUnitWithTarget(ctx context.Context, name string, target dbus.Who, signal int32) error
	GetUnitPropertyContext(ctx context.Context, unit, property string) (*dbus.Property, error)
	SetUnitPropertiesContext(ctx context.Context, name string, runtime bool, properties ...dbus.Property) error
	Connected() bool
	Close()
}

// NewTransient returns a Transient that is not connected yet.
func NewTransient() *Transient {
	return &Transient{dial: dialTransient, groups: "/sys/fs/cgroup"}
}

// dialTransient connects to systemd over D-Bus. ctx limits only the connecting; the connection outlives
// it. It subscribes to no signals, since those of every unit would arrive.
func dialTransient(ctx context.Context) (transientBus, error) {
	lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, cancel)
	bus, err := connect(lasting)
	if err != nil {
		return nil, err
	}
	if !stop() { // ctx has ended meanwhile, which closes the connection
		bus.Close()
		return nil, ctx.Err()
	}
	return bus, nil
}

// Close ends the connection. The services go on.
func (t *Transient) Close() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.bus != nil {
		t.bus.Close()
		t.bus = nil
	}
	return nil
}

// Start starts a service that runs argv once. It does not wait until the program runs. If a
// service of that name has not ended, Start does nothing and returns false; if it has
// failed, Start resets it, and the next call starts it. argv must not contain '$', which
// systemd expands, nor secrets, which all users can see. An error has the code fault.Busy if
// systemd shuts the server down, cannot be reached, or does not answer: the service may
// have been started or not.
func (t *Transient) Start(ctx context.Context, name, description string, argv []string) (bool, error) {
	started := false
	err := t.call(ctx, func(ctx context.Context, bus transientBus) error {
		_, err := bus.StartTransientUnitContext(ctx, name, "fail", properties(description, argv), nil)
		if started = err == nil; errorName(err) != "org.freedesktop.systemd1.UnitExists" {
			return err
		}
		// The unit exists. If it has failed, reset it for the next call; otherwise this call fails, which is fine.
		_ = bus.ResetFailedUnitContext(ctx, name)
		return nil
	})
	switch errorName(err) {
	case "org.freedesktop.systemd1.TransactionIsDestructive", "org.freedesktop.systemd1.ShuttingDown":
		// The server is about to shut down, which stops the daemon in a moment or is called off.
		err = fault.WithCode(err, fault.Busy)
	}
	return started, fault.Wrap(err, "start %s", name)
}

// properties returns the settings of a service that runs one command of the queue; see
// systemd.exec(5), systemd.service(5) and systemd.kill(5). By default, a service is not
// restarted, all its processes are killed with it, and shutdown ends it.
func properties(description string, argv []string) []dbus.Property {
	return []dbus.Property{
		dbus.PropDescription(description),
		dbus.PropExecStart(argv, false),
		dbus.PropType("exec"),
		property("Environment", []string{"GOGC=off", "GOMEMLIMIT=64MiB", "GOMAXPROCS=1"}), // the shim needs hardly any CPU
		property("CollectMode", "inactive-or-failed"),                                     // the attempt's file records failures
		property("TimeoutStopUSec", uint64(stopLimit/time.Microsecond)),
		property("OOMPolicy", "continue"),     // the process that was killed may not be the command
		property("IgnoreSIGPIPE", false),      // or the shim has to start itself again, with a clean table
		property("StandardOutput", "null"),    // the shim writes files
		property("LogLevelMax", int32(5)),     // notice: no lines for every start and end
		dbus.PropBefore("iwx-queued.service"), // at shutdown the daemon goes first, and takes no result of a command cut short by it
	}
}

func property(name string, value any) dbus.Property {
	return dbus.Property{Name: name, Value: godbus.MakeVariant(value)}
}

// Ended reports whether a service has ended and is not about to be started, or does not
// exist.
func (t *Transient) Ended(ctx context.Context, name string) (ended bool, err error) {
	err = t.call(ctx, func(ctx context.Context, bus transientBus) error {
		if pending, err := hasJob(ctx, bus, name); pending || err != nil {
			return err
		}
		state, err := bus.GetUnitPropertyContext(ctx, name, "ActiveState")
		if err != nil {
			return err
		}
		ended = state.Value.Value() == "inactive" || state.Value.Value() == "failed"
		return nil
	})
	return ended, fault.Wrap(err, "state of %s", name)
}

// hasJob reports whether a unit is about to be started or stopped.
func hasJob(ctx context.Context, bus transientBus, name string) (bool, error) {
	job, err := bus.GetUnitPropertyContext(ctx, name, "Job")
	if err != nil {
		return false, err
	}
	id, _ := job.Value.Value().([]any)
	return len(id) > 0 && id[0] != uint32(0), nil
}

// Reusable reports whether a running service is known to stay up, and has no drop-in files of its own or of its family,
// such as iwx-replay-.service.d. Those may have settings like RuntimeMaxSec= that are meant for each command, or a limit
// that systemctl set-property has put on one command.
func (t *Transient) Reusable(ctx context.Context, name string) (reusable bool) {
	_ = t.call(ctx, func(ctx context.Context, bus transientBus) error {
		if pending, err := hasJob(ctx, bus, name); pending || err != nil {
			return err
		}
		dropIns, err := bus.GetUnitPropertyContext(ctx, name, "DropInPaths")
		if err != nil {
			return err
		}
		paths := dropIns.Value.String()
		reusable = !strings.Contains(paths, "-.service.d/") && !strings.Contains(paths, "/"+name+".d/")
		return nil
	})
	return reusable
}

// Alone reports whether a service that Start has started has exactly one process. It reads the control group, and does
// not ask systemd.
func (t *Transient) Alone(name string) bool {
	for _, hierarchy := range []string{"", "systemd"} { // of cgroup v2 and v1
		pids, err := os.ReadFile(filepath.Join(t.groups, hierarchy, "system.slice", name, "cgroup.procs"))
		if err == nil {
			return len(strings.Fields(string(pids))) == 1
		}
	}
	return false
}

// Kill sends SIGKILL to all processes of a service and waits, for a short time,
// until it has ended. A service that is not there is success.
func (t *Transient) Kill(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, goneLimit)
	defer cancel()
	err := t.call(ctx, func(ctx context.Context, bus transientBus) error {
		err := bus.KillUnitWithTarget(ctx, name, dbus.All, 9)
		if errorName(err) == "org.freedesktop.systemd1.NoSuchUnit" {
			return nil
		}
		return err
	})
	if err == nil {
		tries := wait.Backoff{First: time.Millisecond, Max: time.Second}
		err = wait.Until(ctx, tries.Failed, func() (bool, error) { return t.Ended(ctx, name) })
	}
	return fault.Wrap(err, "kill %s", name)
}

// call runs do with the connection to systemd, within callLimit; it connects first if needed. If systemd
// cannot be reached or does not answer, it drops the connection and returns an error with the code Busy.
func (t *Transient) call(ctx context.Context, do func(context.Context, transientBus) error) error {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	bus, err := t.connection(ctx)
	if err != nil {
		return fault.New(fault.Busy, "connect to systemd: %w", err)
	}
	if err = do(ctx, bus); err == nil {
		return nil
	}
	switch strings.TrimPrefix(errorName(err), "org.freedesktop.DBus.Error.") {
	case "", "NoReply", "Timeout", "TimedOut", "ServiceUnknown", "NameHasNoOwner", "Disconnected", "NoServer", "LimitsExceeded":
		// The bus answers for a systemd that is restarting.
	default:
		return err
	}
	// The call was not answered: the next one uses a new connection.
	t.mu.Lock()
	if t.bus == bus {
		t.bus = nil
	}
	t.mu.Unlock()
	bus.Close()
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.New("systemd is not responding")
	}
	return fault.WithCode(err, fault.Busy)
}

// connection returns the connection to systemd, and opens a new one if that is broken.
func (t *Transient) connection(ctx context.Context) (transientBus, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.bus != nil && t.bus.Connected() {
		return t.bus, nil
	}
	if t.bus != nil {
		t.bus.Close()
		t.bus = nil
	}
	bus, err := t.dial(ctx)
	if err == nil {
		t.bus = bus
	}
	return bus, err
}

// errorName returns the name of a D-Bus error, "" if err is none.
func errorName(err error) string {
	if e := (godbus.Error{}); errors.As(err, &e) {
		return e.Name
	}
	if e := (*godbus.Error)(nil); errors.As(err, &e) {
		return e.Name
	}
	return ""
}
