package local

import (
	"strings"

	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
)

// The daemons' units, under systemd.
const (
	DaemonUnit  = "iwx-queued.service"
	APIUnit     = "iwx-api.service" // iwx-queued starts it on the manager
	BalanceUnit = "iwx-lb.service"
)

// Daemon is a daemon of iwx on this server.
type Daemon struct {
	dir   string // its run directory
	name  string // "iwx-lb daemon"
	Start string // the command that starts it
}

// newDaemon returns the daemon with the run directory dir and the command name. booted is the command that
// starts it under systemd.
func newDaemon(paths host.Paths, dir, name, booted string) Daemon {
	d := Daemon{dir: dir, name: name, Start: name}
	if program, args, _ := strings.Cut(name, " "); paths.Sandboxed() {
		d.Start = strings.TrimSpace(program + " --root " + paths.Root + " " + args)
	} else if host.SystemdRunning() {
		d.Start = booted
	}
	return d
}

// Runs reports whether the daemon runs.
func (d Daemon) Runs() bool { return daemon.Alive(d.dir) }

// Hint returns the hint to start the daemon.
func (d Daemon) Hint() string { return "start it: " + d.Start }

// Hangs reports whether the daemon runs and does not answer. That takes 3 s.
func (d Daemon) Hangs() bool { return daemon.Hangs(d.dir) }

// HungHint returns the hint for a daemon that hangs.
func (d Daemon) HungHint() string {
	if unit, booted := strings.CutPrefix(d.Start, "systemctl start "); booted {
		return "systemctl restart " + unit
	}
	return "kill its process, then " + d.Hint()
}

// WarnIfDown prints a warning and returns true if the daemon does not run, or hangs. so is the consequence,
// which ends the warning.
func (d Daemon) WarnIfDown(ui UI, so string) bool {
	switch {
	case !d.Runs():
		ui.Warnf("%s is not running here: %s", d.name, so)
		ui.Hint(d.Hint())
	case d.Hangs():
		ui.Warnf("%s is not responding here: %s", d.name, so)
		ui.Hint(d.HungHint())
	default:
		return false
	}
	return true
}
