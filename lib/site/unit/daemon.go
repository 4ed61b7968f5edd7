package unit

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"iwx/lib/site/running"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// loadLimit is how long the daemon may take to load units: thousands of sites on a busy server.
const loadLimit = 3 * time.Minute

// load has the daemon load the units of the domains, and starts it if needed.
func (u Units) load(ctx context.Context, domains []string) error {
	ctx, cancel := fault.WithTimeout(ctx, loadLimit, "waiting for "+running.Daemon)
	defer cancel()
	// The queue ends all processes of a command with it. So where systemd cannot start the daemon, iwx-queued does.
	if took := wait.Stopwatch(); !u.HasSystemd() && daemon.Alive(u.Reloads) {
		daemon.Poke(u.Reloads)
		_ = wait.Soon(ctx, 50*time.Millisecond, func() (bool, error) { return u.WhyStopped() == "" || took() > 30*time.Second, nil })
	}
	var answer string
	err := wait.Until(ctx, wait.Every(100*time.Millisecond), func() (bool, error) {
		if !u.DaemonRuns() && u.Domains() == nil {
			return true, nil // nothing needs it
		}
		if err := u.StartDaemon(ctx); err != nil {
			return false, err
		}
		err := ask(ctx, u.ControlSocket(), domains, &answer, loadLimit)
		return err == nil, nil // It closes the connection if it restarts meanwhile.
	})
	if err == nil && answer != "" {
		err = fault.New(fault.Failed, "%s: %s", running.Daemon, answer)
	}
	return fault.ExplainTimeout(ctx, err)
}

// StartDaemon starts the daemon unless it runs, and waits until it listens. With systemd, it also enables it.
func (u Units) StartDaemon(ctx context.Context) error {
	if u.DaemonRuns() {
		return nil
	}
	if u.HasSystemd() {
		return systemd.KeepRunning(ctx, running.Daemon+".service")
	}
	libexec, err := host.LibexecDir()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(u.SiteLog), 0o755); err != nil {
		return err
	}
	log, err := os.OpenFile(u.SiteLog, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(filepath.Join(libexec, running.Daemon), "--root", filepath.Join("/", u.Root))
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = "/", log, log, &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := panics.Start(cmd.Wait)
	return wait.Soon(ctx, 100*time.Millisecond, func() (bool, error) {
		select {
		case err := <-exited:
			if cmd.ProcessState.ExitCode() == int(fault.Busy) { // another one was faster
				return true, nil
			}
			return false, fault.Hint(fault.New(fault.Failed, "%s exited: %v", running.Daemon, err), "tail %s", u.SiteLog)
		default:
			return u.DaemonRuns(), nil
		}
	})
}
