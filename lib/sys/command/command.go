// Package command runs other programs, all with the same policy:
//
//   - The system's programs run in the C locale, because iwx parses their output. An administrator's own commands keep
//     the administrator's locale.
//   - The context is the only deadline. When it ends, the program is killed, or asked to stop if StopWith says so.
//   - A child that outlives the program does not block the caller by keeping its output open, and none of the
//     program's own output is lost. Callers that connect the streams themselves get this from Start and Execute.
//   - An error has the command line, the cause and what the program printed, so secrets go on standard input.
//
// Only the supervisors that testscripts/conventions lists start programs without this package.
package command

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"iwx/lib/sys/fault"
)

const (
	locale     = "LC_ALL=C"
	systemPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

// New prepares one of the system's programs, for callers that connect its streams themselves.
func New(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := Verbatim(ctx, program, args...)
	cmd.Env = append(cmd.Env, locale)
	return cmd
}

// Verbatim prepares an administrator's own command, which inherits the environment unchanged.
func Verbatim(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = os.Environ()
	return cmd
}

// Hook prepares an administrator's unattended command, with more environment variables. When ctx ends, all its
// processes are killed.
func Hook(ctx context.Context, env []string, program string, args ...string) *exec.Cmd {
	cmd := Verbatim(ctx, program, args...)
	cmd.Env, cmd.SysProcAttr = append(cmd.Env, env...), &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// Tool prepares another program of iwx for the server below root. It prefers the one beside this program, which is of
// the same version. When ctx ends, the tool gets SIGTERM, so that it can undo its work.
func Tool(ctx context.Context, root, name string, args ...string) *exec.Cmd {
	if self, err := os.Executable(); err == nil && !filepath.IsAbs(name) {
		if sibling, err := exec.LookPath(filepath.Join(filepath.Dir(self), name)); err == nil {
			name = sibling
		}
	}
	cmd := Verbatim(ctx, name, args...)
	cmd.Env = append(cmd.Env, "IWX_ROOT="+root)
	StopWith(cmd, syscall.SIGTERM, time.Minute)
	return cmd
}

// StopWith sends the program a signal when its context ends, and kills it only after the grace period.
func StopWith(cmd *exec.Cmd, signal os.Signal, grace time.Duration) {
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(signal) }, grace
}

// Output runs a program and returns its trimmed standard output.
func Output(ctx context.Context, program string, args ...string) (string, error) {
	return Filter(ctx, "", program, args...)
}

// Filter is Output with text on the program's standard input.
func Filter(ctx context.Context, input, program string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := New(ctx, program, args...)
	cmd.Stderr = &stderr
	if input != "" {
		cmd.Stdin = strings.NewReader(input)
	}
	out, err := Capture(cmd)
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), fault.ExplainTimeout(ctx, err), strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}

// Messages runs a prepared program and returns its standard output and standard error together, even if it fails. The
// caller words the error.
func Messages(cmd *exec.Cmd) (string, error) {
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	err := Execute(cmd)
	return out.String(), err
}

// Combined runs one of the system's programs and returns its standard output and standard error together. If the
// program fails, the error contains that output.
func Combined(ctx context.Context, program string, args ...string) (string, error) {
	out, err := Messages(New(ctx, program, args...))
	if err == nil {
		return out, nil
	}
	err = fault.New(fault.Failed, "%s %s: %w\n%s", program, strings.Join(args, " "), err, strings.TrimSpace(out))
	return "", fault.ExplainTimeout(ctx, err)
}

// Clean prepares one of the system's programs with nothing but the locale and the system's PATH in its environment.
func Clean(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := New(ctx, program, args...)
	cmd.Env, cmd.WaitDelay = []string{systemPath, locale}, linger
	return cmd
}

// Run runs a program as Clean prepares it, and returns its standard output as it is. fault.WithStderr words the error.
func Run(ctx context.Context, program string, args ...string) ([]byte, error) {
	return Capture(Clean(ctx, program, args...))
}

// Func is the type of Run, for code whose tests replace the programs that it runs.
type Func func(ctx context.Context, program string, args ...string) ([]byte, error)
