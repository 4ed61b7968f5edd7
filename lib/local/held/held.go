// Package held runs, finds and stops the process of a held command, which iwx-queue run runs on the manager
// before it queues it.
package held

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"iwx/lib/queue/attempt"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"

	"golang.org/x/sys/unix"

	"iwx/lib/cli"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/process"
)

// Run runs the manager's half of a command in the foreground, in dir or else the current directory. It gets the
// caller's environment with the defaults of a replay. started is called with its process ID. Run returns the exit code
// that a shell would show.
func Run(c *cli.Context, command *queue.Command, dir string, stdout, stderr io.Writer, started func(pid int)) (fault.Code, error) {
	tool, _ := os.Executable() // If it is unknown, the tools are only found in the usual places.
	env := queue.Environment(tool, os.Environ(), command.Env...)
	if c.Root != "" {
		env = append(env, "IWX_ROOT="+c.Root)
	}
	in, _, _ := c.Streams()
	cmd := &exec.Cmd{Path: queue.LookPath(command.Argv[0], env), Args: command.Argv, Env: env, Dir: dir, Stdout: stdout, Stderr: stderr}
	if cmd.Path == "" {
		cmd.Err = exec.ErrNotFound
	}
	switch {
	case command.Stdin != nil:
		cmd.Stdin = bytes.NewReader(command.Stdin)
	case c.IsTerminal(in):
		cmd.Stdin = in
	} // otherwise it gets /dev/null, as on the nodes

	// Signals for the command must not end iwx-queue, which passes them on. The command gets those
	// of the terminal (^C, ^\) by itself, since it is in the same process group.
	forward, ignored := make(chan os.Signal, 4), make(chan os.Signal, 1)
	keyboard := forward
	if c.IsTerminal(in) {
		keyboard = ignored
	}
	signal.Notify(forward, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // Under nohup(1), the command must inherit that it is ignored.
		signal.Notify(forward, syscall.SIGHUP)
	}
	signal.Notify(keyboard, syscall.SIGINT, syscall.SIGQUIT)
	defer signal.Stop(forward)
	defer signal.Stop(ignored)
	orphans := make(chan os.Signal, 1)
	signal.Notify(orphans, syscall.SIGCHLD)
	defer signal.Stop(orphans)

	// Adopt the orphans of the command, so that iwx-queue stop finds them below this process.
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
	umask := syscall.Umask(int(command.Umask))
	err := cmd.Start()
	syscall.Umask(umask)
	if err != nil {
		code := fault.Code(126)
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
			code = 127
		}
		return 0, fault.New(code, "nothing was queued: %s cannot be run here: %w", queue.Quote(command.Argv[0]), err)
	}
	ended, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case s := <-forward:
				_ = cmd.Process.Signal(s) // it may have ended just now
			case <-orphans:
				reap(cmd.Process.Pid)
			case <-ended:
				return
			}
		}
	}()

	started(cmd.Process.Pid)
	err = cmd.Wait()
	close(ended)
	<-stopped // A late reap would take the caller's next child for an orphan.
	return exitStatus(cmd.ProcessState, err)
}

// reap collects the zombies among the adopted children of this process, as init does: the command may wait
// until one is gone. It leaves commandPID to exec.Cmd, which needs its status.
func reap(commandPID int) {
	table, _ := process.List() // after an error, the next signal tries again
	for _, p := range table {
		if p.Parent == os.Getpid() && p.PID != commandPID && p.State == 'Z' {
			_, _ = syscall.Wait4(p.PID, nil, syscall.WNOHANG, nil)
		}
	}
}

// exitStatus returns the exit code that a shell shows for a process that has ended.
func exitStatus(state *os.ProcessState, err error) (fault.Code, error) {
	if state == nil {
		return 0, fault.New(fault.Internal, "wait for the command: %w", err)
	}
	if status, ok := state.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return fault.Code(128 + int(status.Signal())), nil
	}
	return fault.Code(state.ExitCode()), nil
}

// ProcessKey identifies a process by the boot id and its start time, proc(5), since another one can get
// the same number. It returns "" for a process that has ended, also for a zombie.
func ProcessKey(pid int) string {
	p, err := process.Get(pid)
	if err != nil || p.State == 'Z' || p.State == 'X' {
		return ""
	}
	return fmt.Sprintf("%s/%d", host.BootID(), p.StartTicks)
}

// IsRunning reports whether a held command, or the iwx-queue that runs it, still runs.
func IsRunning(h *state.Held) bool {
	return IsSupervised(h) || h.Child != "" && h.Child == ProcessKey(h.ChildPID)
}

// Hint returns the commands for a held command whose run was cut short.
func Hint(h *state.Held) string {
	return fmt.Sprintf("queue it with iwx-queue release h%[1]d or discard it with iwx-queue cancel h%[1]d", h.ID)
}

// IsSupervised reports whether the iwx-queue that runs a held command still runs.
func IsSupervised(h *state.Held) bool { return h.Boot != "" && h.Boot == ProcessKey(h.PID) }

// End ends child, the process of a held command, and all its descendants: by SIGTERM, and by SIGKILL
// after attempt.KillAfter. It finds orphans below the iwx-queue that runs the command, which has adopted
// them.
func End(c context.Context, h *state.Held, child process.Process, limit time.Duration) error {
	// Ignore an interrupt: the command is no longer held, so the user could not stop it again.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c), limit)
	defer cancel()
	known := map[int]uint64{child.PID: child.StartTicks} // the start of each process, since numbers are used again
	gotSIGTERM := map[int]bool{}
	took := wait.Stopwatch()
	var left []process.Process
	err := wait.Until(ctx, wait.Every(20*time.Millisecond), func() (bool, error) {
		table, err := process.List()
		if err != nil {
			return false, err
		}
		left = slices.DeleteFunc(slices.Clone(table), func(p process.Process) bool { return known[p.PID] != p.StartTicks })
		found := slices.Clone(left)
		for _, p := range left {
			found = append(found, process.Descendants(table, p.PID)...)
		}
		if IsSupervised(h) {
			found = append(found, process.Descendants(table, h.PID)...)
		}
		left = slices.DeleteFunc(found, func(p process.Process) bool { return p.State == 'Z' || p.State == 'X' })
		for _, p := range left {
			known[p.PID] = p.StartTicks
			var err error
			switch {
			case took() >= attempt.KillAfter:
				err = unix.Kill(p.PID, unix.SIGKILL)
			case !gotSIGTERM[p.PID]:
				gotSIGTERM[p.PID] = true
				err = cmp.Or(unix.Kill(p.PID, unix.SIGTERM), unix.Kill(p.PID, unix.SIGCONT)) // a stopped process would not notice
			}
			if err != nil && err != unix.ESRCH {
				return false, fmt.Errorf("kill process %d (%s): %w", p.PID, p.Name, err)
			}
		}
		return len(left) == 0, nil
	})
	if ctx.Err() != nil && len(left) > 0 {
		return fault.New(fault.TimedOut, "process %d (%s) cannot be killed", left[0].PID, left[0].Name)
	}
	return err
}
