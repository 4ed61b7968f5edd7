// Package packages installs and upgrades the distribution's packages with apt-get(8) or dnf(8), without asking questions.
// It never removes a package, and never replaces a configuration file that was edited.
package packages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// Manager is a server's package manager. Its programs are looked up in PATH.
type Manager struct {
	Family   *host.Family
	Root     string        // of dpkg's files; "" except in tests
	LockWait time.Duration // how long to wait for another apt; 0 means lockWait
}

// lockWait is long enough for the automatic upgrades with which a new server often starts.
const lockWait = 2 * time.Minute

// Missing returns the packages that are not completely installed.
func (m Manager) Missing(ctx context.Context, names []string) ([]string, error) {
	query := []string{"dpkg-query", "-W", "-f", "${Package} ${db:Status-Status}\n"}
	if m.Family.RPM {
		query = []string{"rpm", "-q", "--qf", "%{NAME} installed\n"}
	}
	out, err := command.New(ctx, query[0], append(query[1:], names...)...).Output()
	if exit := (*exec.ExitError)(nil); ctx.Err() != nil {
		return nil, ctx.Err()
	} else if err != nil && !errors.As(err, &exit) { // both fail if they do not know a package
		return nil, fault.Hint(fmt.Errorf("cannot list the installed packages: %w", err), "install the equivalents of these by hand: %s", strings.Join(names, " "))
	}
	lines := strings.Split(string(out), "\n")
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(lines, name+" installed") }), nil
}

// Install installs packages, and passes the package manager's output to wait.Report. When ctx ends, it lets the
// package manager stop at a safe point. It first completes an installation that was cut short.
func (m Manager) Install(ctx context.Context, names ...string) error {
	err := m.install(ctx, names)
	if err == nil || ctx.Err() != nil || fault.HintOf(err) != "" {
		return err
	}
	return fault.Hint(fmt.Errorf("cannot install %s: %w", strings.Join(names, " "), err),
		"fix the cause and run this again; for the full output: %s", m.Family.InstallPackages(names...))
}

func (m Manager) install(ctx context.Context, names []string) error {
	if m.Family.RPM {
		return run(ctx, "dnf", append([]string{"-y", "install"}, names...)...)
	}
	if err := m.prepare(ctx, "--force-confold"); err != nil {
		return err
	}
	// One broken repository fails the update, but the others may still have the packages.
	stale := run(ctx, "apt-get", "-q", "update")
	err := run(ctx, "apt-get", append([]string{
		"-q", "-y", "--fix-broken", "--no-remove", "--no-upgrade", "--no-install-recommends",
		"-o", "DPkg::Lock::Timeout=60", "-o", "Dpkg::Use-Pty=0", "-o", "Dpkg::Options::=--force-confold", "install",
	}, names...)...)
	if err != nil && stale != nil && ctx.Err() == nil {
		return fmt.Errorf("%w (apt-get update also failed: %w)", err, stale)
	}
	return err
}

// prepare waits for other package managers, and lets dpkg, with these options, complete work that was cut short.
func (m Manager) prepare(ctx context.Context, options ...string) error {
	if err := m.awaitLock(ctx); err != nil {
		return err
	}
	if journal, _ := os.ReadDir(m.path("var/lib/dpkg/updates")); len(journal) > 0 {
		_ = run(ctx, "dpkg", append(options, "--configure", "--pending")...) // apt-get completes or reports the rest
	}
	return nil
}

// awaitLock waits until no other program uses apt or dpkg. apt-get can wait too, but not when it updates its lists.
func (m Manager) awaitLock(ctx context.Context) error {
	limit := cmp.Or(m.LockWait, lockWait)
	for waited := wait.Stopwatch(); ; {
		holder := cmp.Or(lockHolder(m.path("var/lib/dpkg/lock-frontend")), lockHolder(m.path("var/lib/apt/lists/lock")), lockHolder(m.path("var/cache/apt/archives/lock")))
		switch {
		case holder == "":
			return nil
		case waited() >= limit:
			return fault.Hint(fault.New(fault.Busy, "apt is locked by %s", holder), "wait for that process to finish, then run this again")
		}
		wait.Report(ctx, "waiting for %s to unlock apt", holder)
		if err := wait.Sleep(ctx, min(limit, time.Second)); err != nil {
			return err
		}
	}
}

// Installing reports whether dpkg is at work below root. Debian's packages may keep a service stopped for as long as
// that takes, while RPM's only restart it at the end.
func Installing(root string) bool {
	m := Manager{Root: root}
	return lockHolder(m.path("var/lib/dpkg/lock-frontend")) != "" || lockHolder(m.path("var/lib/dpkg/lock")) != ""
}

// lockHolder describes the process that has an fcntl(2) lock on a file, or returns "".
func lockHolder(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock) != nil || lock.Type == unix.F_UNLCK {
		return ""
	}
	name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", lock.Pid))
	if err != nil {
		return "another process"
	}
	return fmt.Sprintf("process %d (%s)", lock.Pid, strings.TrimSpace(string(name)))
}

// run runs a package manager in a session of its own, so that Ctrl-C does not kill dpkg or a package's script
// halfway. Only the program itself gets the signal.
func run(ctx context.Context, program string, args ...string) error {
	cmd := command.New(ctx, program, args...)
	cmd.Env = slices.DeleteFunc(cmd.Env, func(v string) bool { return strings.HasPrefix(v, "DPKG_FORCE=") }) // The queue sets it.
	cmd.Env = append(cmd.Env, "DEBIAN_FRONTEND=noninteractive", "APT_LISTCHANGES_FRONTEND=none", "NEEDRESTART_SUSPEND=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	out := &output{line: func(line string) {
		if ctx.Err() != nil {
			line = "waiting for " + program + " to stop safely"
		}
		wait.Report(ctx, "%s", line)
	}}
	cmd.Stdout, cmd.Stderr = out, out
	cmd.Cancel = func() error {
		out.line("")
		return cmd.Process.Signal(os.Interrupt)
	}
	switch err := command.Execute(cmd); {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil && out.conffile != "":
		return fmt.Errorf("%w about %s: %s", ErrQuestion, out.conffile, strings.Join(out.errors, "; "))
	case err != nil && len(out.errors) > 0:
		return errors.New(strings.Join(out.errors, "; "))
	case err != nil:
		return fmt.Errorf("%s: %w: %s", program, err, out.last)
	}
	return nil
}

// ErrQuestion means that a package has a new version of a configuration file that was edited.
var ErrQuestion = errors.New("dpkg asks a question")

// Limits of what an error quotes.
const (
	maxErrors = 4
	maxLine   = 300 // bytes
)

// output splits a package manager's output into lines, and keeps the first errors.
type output struct {
	line       func(string)
	errors     []string
	last, rest string
	asked      string // the configuration file that dpkg has last mentioned
	conffile   string // the first one for which it got no answer
}

func (o *output) Write(p []byte) (int, error) {
	lines := strings.Split(strings.ReplaceAll(o.rest+string(p), "\r", "\n"), "\n")
	o.rest = fault.Shorten(lines[len(lines)-1], maxLine)
	for _, line := range lines[:len(lines)-1] {
		if line = fault.Shorten(strings.TrimSpace(line), maxLine); line == "" {
			continue
		}
		o.line(line)
		o.examine(line)
		o.last = line
	}
	return len(p), nil
}

// examine keeps a line that explains a failure.
func (o *output) examine(line string) {
	keep := func(text string) {
		if text = strings.TrimRight(text, ".:"); len(o.errors) < maxErrors && !slices.Contains(o.errors, text) {
			o.errors = append(o.errors, text)
		}
	}
	if file, is := strings.CutPrefix(line, "Configuration file "); is {
		o.asked = strings.Trim(file, "'")
	}
	if strings.HasSuffix(line, "at conffile prompt") {
		o.conffile = cmp.Or(o.conffile, o.asked)
	}
	// dpkg gives its reason in the next line. What a package's script has printed last comes before.
	if strings.Contains(o.last, "dpkg: error ") && strings.HasSuffix(o.last, ":") || strings.Contains(line, "No space left") {
		keep(line)
		return
	}
	if strings.HasPrefix(line, "dpkg: error ") && o.last != "" && !strings.HasSuffix(o.last, "...") && o.errors == nil {
		keep(o.last)
	}
	// apt calls a repository with an expired or unknown key "not signed", and gives the reason only in a warning.
	if strings.HasPrefix(line, "W: GPG error: ") || strings.HasPrefix(line, "W: OpenPGP ") {
		keep(strings.TrimPrefix(line, "W: "))
	}
	for _, prefix := range []string{"E: ", "Error: ", "dpkg: error "} {
		if text, is := strings.CutPrefix(line, prefix); is {
			keep(text)
		}
	}
}
