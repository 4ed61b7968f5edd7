package haproxy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"iwx/lib/lb"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// launcher starts and ends the instance. All methods can be repeated.
type launcher interface {
	prepare() error                           // makes the directory of the sockets
	start(ctx context.Context) error          // starts it, also at boot
	stopGracefully(ctx context.Context) error // has it end after its last connection, and not start at boot
	end(ctx context.Context) error            // ends it with all its connections
	hint() string                             // the command that shows its errors
}

// unitName is packaging/systemd/iwx-haproxy.service.
const unitName = "iwx-haproxy.service"

// unitLauncher runs the instance as a unit of systemd, which makes the directory.
type unitLauncher struct {
	master master
	calls  *wait.Calls
}

// unitLimit is how long a pass of the reconciler waits for systemd, which needs minutes on an overloaded server.
// The call goes on meanwhile, and later passes look for its end.
const unitLimit = 5 * time.Second

// do runs a systemctl call for the unit; verb names it in errors. If the call takes longer than unitLimit, or
// an earlier one still runs, do returns lb.ErrSystemd. A call that has begun goes on in the background.
func (u unitLauncher) do(ctx context.Context, verb string, call func(ctx context.Context, units ...string) error) error {
	limited, cancel := context.WithTimeout(ctx, unitLimit)
	defer cancel()
	_, err := u.calls.Do(limited, unitName, time.Time{}, 0, func(context.Context) error {
		return call(context.WithoutCancel(ctx), unitName)
	})
	if errors.Is(err, wait.ErrHangs) {
		return fmt.Errorf("%w: systemctl %s %s", lb.ErrSystemd, verb, unitName)
	}
	return err
}

func (unitLauncher) prepare() error { return nil }

func (unitLauncher) hint() string { return "journalctl -u " + unitName }

func (u unitLauncher) start(ctx context.Context) error {
	return u.do(ctx, "enable --now", systemd.EnableNow)
}

func (u unitLauncher) stopGracefully(ctx context.Context) error {
	err := u.do(ctx, "disable", func(ctx context.Context, units ...string) error { return systemd.Do(ctx, "disable", units...) })
	return errors.Join(err, u.master.signal(ctx, syscall.SIGUSR1))
}

func (u unitLauncher) end(ctx context.Context) error {
	if _, err := u.master.status(ctx); errors.Is(err, errNotRunning) {
		return nil
	}
	return u.do(ctx, "disable --now", systemd.DisableNow)
}

// backgroundLauncher runs the instance as a process in a session of its own.
type backgroundLauncher struct {
	layout layout
	master master
}

func (b backgroundLauncher) prepare() error { return atomicfile.MkdirAll(b.layout.run, 0o700) }

func (b backgroundLauncher) hint() string { return "haproxy -c -f " + b.layout.config }

// start returns when the worker listens: with -D, HAProxy detaches itself then. The benchmarks read its pid file.
func (b backgroundLauncher) start(ctx context.Context) error {
	program, err := b.layout.program()
	if err != nil {
		return err
	}
	ctx, cancel := fault.WithTimeout(ctx, checkLimit, "haproxy")
	defer cancel()
	return runProgram(ctx, program, "-W", "-D", "-f", b.layout.config, "-S", b.layout.master+",mode,600", "-p", filepath.Join(b.layout.run, "pid"))
}

func (b backgroundLauncher) stopGracefully(ctx context.Context) error {
	return b.master.signal(ctx, syscall.SIGUSR1)
}

// end terminates the instance with all its connections, and waits until its master no longer answers.
func (b backgroundLauncher) end(ctx context.Context) error {
	if err := b.master.signal(ctx, syscall.SIGTERM); err != nil {
		return err
	}
	return pollUntil(ctx, endLimit, "haproxy did not exit", b.hint(), func(ctx context.Context) (bool, error) {
		_, err := b.master.status(ctx)
		return errors.Is(err, errNotRunning), nil
	})
}

// signal sends a signal to the master, if HAProxy runs. SIGUSR1 has it close its listeners, and end after its last
// connection (management guide §4).
func (m master) signal(ctx context.Context, sig syscall.Signal) error {
	s, err := m.status(ctx)
	if errors.Is(err, errNotRunning) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := syscall.Kill(s.pid, sig); err != syscall.ESRCH {
		return os.NewSyscallError("kill", err)
	}
	return nil
}
