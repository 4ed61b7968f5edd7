// Package systemd enables, starts, stops and reloads units with systemctl(1), and runs commands
// in transient ones through systemd's D-Bus interface, org.freedesktop.systemd1(5), as
// systemd-run(1) does.
//
// It does not abstract from init systems: where systemd is not PID 1 (host.SystemdRunning), systemctl says so.
package systemd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// patience limits a call of systemctl(1), repetitions included. An overloaded systemd answers after
// minutes, for example while it reads all units again, and does what it was asked to. A job ends within
// the unit's own time limit, which is 90 s by default (DefaultTimeoutStartSec=, systemd-system.conf(5)).
const patience = 10 * time.Minute

// Do runs systemctl(1) with a verb for units: "start", "stop", "restart", "reload", "enable", "disable",
// "is-active", or "daemon-reload" without units. "enable" and "disable" also have systemd read all unit files
// again. To stop a unit that does not exist is success. Options may follow the verb: with "start --no-block", Do does
// not wait until the units run.
//
// Do blocks until systemd has done the work, patience is over or ctx ends. To repeat it is safe. If ctx is that of a
// tool (cli.Context), the tool prints what a slow call waits for. A caller whose ctx ends earlier gives up on an
// overloaded server.
func Do(ctx context.Context, verb string, units ...string) error {
	_, code, err := systemctl(ctx, verb, units...)
	if strings.HasPrefix(verb, "stop") && code == notLoaded {
		return nil
	}
	return err
}

// notLoaded is the exit code of systemctl for a unit that does not exist.
const notLoaded = 5

// EnableNow makes units start at boot, and starts them.
func EnableNow(ctx context.Context, units ...string) error { return Do(ctx, "enable --now", units...) }

// KeepRunning is EnableNow for units whose files iwx does not write. It only starts them if they are enabled: to enable
// a service that also has a script in /etc/init.d, systemd reads all unit files three times.
func KeepRunning(ctx context.Context, units ...string) error {
	if enabled, err := allAre(ctx, "UnitFileState", "enabled", units); err == nil && enabled {
		return Do(ctx, "start", units...)
	}
	return EnableNow(ctx, units...)
}

// DisableNow stops units and keeps them from starting at boot. It tries all of them, also
// after a failure, and skips units that do not exist.
func DisableNow(ctx context.Context, units ...string) error {
	var failed []error
	var present []string
	for _, unit := range units {
		if _, code, err := systemctl(ctx, "stop", unit); code != notLoaded {
			failed = append(failed, err)
			present = append(present, unit)
		}
	}
	if present != nil {
		failed = append(failed, Do(ctx, "disable", present...))
	}
	return errors.Join(failed...)
}

// Show returns a property of a unit, such as "MainPID". A unit that does not exist has the defaults.
func Show(ctx context.Context, unit, property string) (string, error) {
	value, _, err := systemctl(ctx, "show --value --property="+property, unit)
	return value, err
}

// Properties returns several properties of a unit, as of one moment.
func Properties(ctx context.Context, unit string, names ...string) (map[string]string, error) {
	out, _, err := systemctl(ctx, "show --property="+strings.Join(names, ","), unit)
	values := map[string]string{}
	for line := range strings.Lines(out) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		values[name] = value
	}
	return values, err
}

// IsActive reports whether all of the units run.
func IsActive(ctx context.Context, units ...string) (bool, error) {
	return allAre(ctx, "ActiveState", "active", units)
}

// Failed returns those of the units that have crashed or could not start. One that was stopped cleanly is not among them.
func Failed(ctx context.Context, units ...string) (failed []string) {
	states, err := activeStates(ctx, units)
	if err != nil {
		out, _, _ := systemctl(ctx, "show --value --property=ActiveState", units...)
		states = strings.Fields(out)
	}
	for i, unit := range units {
		if i < len(states) && states[i] == "failed" {
			failed = append(failed, unit)
		}
	}
	return failed
}

// allAre reports whether a property of all units has a value.
func allAre(ctx context.Context, property, value string, units []string) (bool, error) {
	if property == "ActiveState" {
		states, err := activeStates(ctx, units)
		if err == nil {
			return slices.Equal(states, slices.Repeat([]string{value}, len(units))), nil
		}
	}
	values, _, err := systemctl(ctx, "show --value --property="+property, units...)
	return err == nil && slices.Equal(strings.Fields(values), slices.Repeat([]string{value}, len(units))), err
}

// unanswered matches the messages of systemctl for a systemd that does not answer, because it is overloaded or
// is just being upgraded.
var unanswered = input.Pattern(`(?i)connection timed out|connection reset|connection refused|not connected|disconnected|broken pipe|did not receive a reply`)

// progress matches the lines in which systemctl says what enable and disable have done.
var progress = input.Pattern(`(?m)^(Synchronizing state of |Executing: |Created symlink |Removed ).*\n`)

// systemctl runs systemctl(1) with a verb for the units, and returns its output and exit code. verb may
// include options: "start --no-block". It retries while systemd does not answer, for at most patience.
func systemctl(ctx context.Context, verb string, units ...string) (out string, code int, err error) {
	what := strings.Join(append([]string{"systemctl", verb}, units...), " ")
	args := slices.Concat([]string{"--no-ask-password"}, strings.Fields(verb), []string{"--"}, units) // there is a unit -.mount
	defer wait.AnnounceIfSlow(ctx, what)()
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var stdout, stderr bytes.Buffer
	var runErr error
	tries := wait.Backoff{First: time.Second, Max: 10 * time.Second}
	waitErr := wait.Until(limited, tries.Failed, func() (bool, error) {
		stdout.Reset()
		stderr.Reset()
		cmd := command.New(limited, "systemctl", args...)
		// Have systemctl wait for systemd until our deadline, not the default of 25 s.
		end, _ := limited.Deadline()
		cmd.Env = append(cmd.Env, fmt.Sprintf("SYSTEMD_BUS_TIMEOUT=%.0f", max(1, time.Until(end).Seconds())))
		cmd.Stdout, cmd.Stderr = &stdout, &stderr
		runErr = command.Execute(cmd)
		code = cmd.ProcessState.ExitCode()
		return runErr == nil || !unanswered().MatchString(stderr.String()), nil
	})
	hint := strings.Join(units, " ")
	message, _, _ := strings.Cut(strings.TrimSpace(progress().ReplaceAllString(stderr.String(), "")), "\n")
	switch {
	case ctx.Err() != nil:
		return "", code, fmt.Errorf("%s: %w", what, ctx.Err())
	case waitErr != nil || limited.Err() != nil:
		err = fault.New(fault.TimedOut, "%s: systemd did not finish within %s and is still working on it", what, patience)
		return "", code, fault.Hint(err, "systemctl status %s", hint)
	case runErr == nil:
		return strings.TrimSpace(stdout.String()), code, nil
	case strings.HasPrefix(message, "Job for "):
		return "", code, fault.Hint(fault.New(fault.Failed, "%s: %s", what, message), "journalctl -u %s", strings.Join(units, " -u "))
	}
	return "", code, fault.New(fault.Failed, "%s: %s", what, cmp.Or(message, runErr.Error()))
}
