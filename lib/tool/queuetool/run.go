package queuetool

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/queue/lint"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/process"
)

type runVerb struct {
	targetFlags
	commandFlags
	await.Flags
	cli.Yes
	Command cli.Argv `arg:"" passthrough:"partial" complete:"command" help:"The command and its arguments."`
}

// Run runs the command on this server as the shell would, and queues it for the nodes if it
// succeeds. The exit code is that of the command; 125 if iwx failed, and 126 or 127 if the command
// cannot run or does not exist, as with env(1).
func (v *runVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, readOnly)
	if err != nil {
		return fault.WithCode(err, fault.Internal)
	}
	if err := keepOrForget(&v.targetFlags, &v.commandFlags); err != nil {
		return err
	}
	if err := server.Store.MayAppend(c); err != nil {
		return err // before anything runs
	}
	batch, err := newBatch(c, server, &v.targetFlags)
	if err != nil {
		return err
	}
	stdin, err := v.input(c)
	if err != nil {
		return err
	}
	if err := lint.CheckWords(v.Command, true, hasProgram); err != nil {
		return err
	}
	command, err := v.command(c, server, v.Command, stdin)
	if err != nil {
		return err
	}
	if err := refuseUnread(c, command); err != nil {
		return err
	}
	command.Umask = uint32(c.Umask)
	if err := lintCommands(c, server, v.Yes, []*queue.Command{command}, func(int) string { return "" }, misplacedFlags(c, v.Command)...); err != nil {
		return err
	}

	// Hold the command while it runs here, so that it is not lost in a crash.
	body, err := command.Encode()
	if err != nil {
		return err
	}
	id, err := server.Store.Hold(c, state.Held{Targets: batch.targets, Body: body, PID: os.Getpid(), Boot: processKey(os.Getpid()), At: c.Now()})
	if err != nil {
		return fault.WithCode(err, fault.Internal)
	}
	status, err := v.perform(c, server, id, stdin)

	// Save the outcome also if a signal has ended the command.
	detached := *c
	detached.Context = context.WithoutCancel(c.Context)
	batch.ctx = &detached

	// If the held command is gone, iwx-queue stop has ended it: queue nothing, whatever its exit code.
	if _, findErr := findHeld(batch.ctx, server, id); fault.CodeOf(findErr) == fault.Failed && err == nil {
		c.Notef("%s: the command was stopped on this server, so nothing was queued", c.Tool)
		return cli.Exit(cmp.Or(status, 128+fault.Code(syscall.SIGTERM)))
	}

	// After a failure, forget the held command.
	if err != nil || status != 0 {
		if err := server.Store.Cancel(batch.ctx, id); err != nil {
			c.Warnf("cannot cancel %s: %v", heldName(id), err)
		}
		if err != nil {
			return err
		}
		c.Notef("%s: the command failed on this server (exit %d), so nothing was queued", c.Tool, status)
		return cli.Exit(status)
	}

	// After a success, it gets its number in the queue.
	op, err := server.Store.Release(batch.ctx, id, v.Sensitive)
	if err != nil {
		return fault.Hint(fault.New(fault.Internal, "the command succeeded here but could not be queued for the nodes: %w", err),
			"once that is fixed: iwx-queue release %s", heldName(id))
	}
	server.Poke()
	batch.announce(fmt.Sprintf("queued as %d", op.Seq))
	return v.Wait(c, server, op.Seq, batch.targets)
}

// perform runs the command, which is held under the id, on this server. It returns the exit code that
// a shell would show.
func (v *runVerb) perform(c *cli.Context, server *local.Server, id int64, stdin []byte) (fault.Code, error) {
	cmd := exec.Command(v.Command[0], v.Command[1:]...)
	cmd.Dir = v.Cwd
	cmd.Env = append(os.Environ(), v.Env...)
	in, out, messages := c.Streams()
	cmd.Stdout, cmd.Stderr = out, messages
	switch {
	case stdin != nil:
		cmd.Stdin = bytes.NewReader(stdin)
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
	signal.Notify(forward, syscall.SIGTERM, syscall.SIGHUP)
	signal.Notify(keyboard, syscall.SIGINT, syscall.SIGQUIT)
	defer signal.Stop(forward)
	defer signal.Stop(ignored)
	orphans := make(chan os.Signal, 1)
	signal.Notify(orphans, syscall.SIGCHLD)
	defer signal.Stop(orphans)

	// Adopt the orphans of the command, so that iwx-queue stop finds them below this process.
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
	umask := syscall.Umask(c.Umask)
	err := cmd.Start()
	syscall.Umask(umask)
	if err != nil {
		code := fault.Code(126)
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
			code = 127
		}
		return 0, fault.New(code, "nothing was queued: %s cannot be run here: %w", queue.Quote(v.Command[0]), err)
	}
	ended := make(chan struct{})
	go func() {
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

	// The command can outlive this process. Save its process, so that nobody releases it before it
	// ends.
	pid := cmd.Process.Pid
	if err := server.Store.Started(context.WithoutCancel(c), id, pid, processKey(pid)); err != nil {
		c.Warnf("cannot record the process ID of %s: %v", heldName(id), err)
	}
	err = cmd.Wait()
	close(ended)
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

// processKey identifies a process by the boot id and its start time, proc(5), since another one can get
// the same number. It returns "" for a process that has ended, also for a zombie.
func processKey(pid int) string {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	p, err := process.Get(pid)
	if err != nil || p.State == 'Z' || p.State == 'X' {
		return ""
	}
	return fmt.Sprintf("%s/%d", strings.TrimSpace(string(boot)), p.StartTicks)
}

// isRunning reports whether a held command, or the iwx-queue that runs it, still runs.
func isRunning(h *state.Held) bool {
	return isSupervised(h) || h.Child != "" && h.Child == processKey(h.ChildPID)
}

// isSupervised reports whether the iwx-queue that runs a held command still runs.
func isSupervised(h *state.Held) bool { return h.Boot != "" && h.Boot == processKey(h.PID) }
