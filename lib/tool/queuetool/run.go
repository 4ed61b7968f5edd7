package queuetool

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/queue"
	"iwx/lib/queue/lint"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/tool/launch"
)

type runVerb struct {
	targetFlags
	commandFlags
	waitFlags
	cli.Yes
	Command cli.Argv `arg:"" passthrough:"partial" complete:"command" help:"The command and its arguments, or one quoted line for the shell."`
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
	if err := lint.CheckWords(v.Command, true, launch.Installed); err != nil {
		return err
	}
	if v.Cwd != "" {
		if v.Cwd, err = filepath.Abs(v.Cwd); err != nil {
			return err
		}
	}
	command, err := v.command(server, v.Command, stdin)
	if err != nil {
		return err
	}
	if stdin == nil {
		if err := launch.GuardInput(c, command); err != nil {
			return err
		}
	}
	command.Umask = uint32(c.Umask)
	findings := misplacedFlags(c, v.Command)
	if v.Cwd == "" {
		missing, err := shareDirectory(batch, command)
		if err != nil {
			return err
		}
		findings = append(findings, missing...)
	}
	if err := lintCommands(c, server, v.Yes, []*queue.Command{command}, func(int) string { return "" }, findings...); err != nil {
		return err
	}

	// Hold the command while it runs here, so that it is not lost in a crash.
	body, err := command.Encode()
	if err != nil {
		return err
	}
	id, err := server.Store.Hold(c, state.Held{Targets: batch.targets, Body: body, PID: os.Getpid(), Boot: held.ProcessKey(os.Getpid()), At: c.Now()})
	if err != nil {
		return fault.WithCode(err, fault.Internal)
	}
	if batch.targets.Scope == queue.ScopeNodes {
		c.Notef("running on this server (%s) first, then on %s; iwx-queue add leaves out the manager", server.Identity.Name, nameList(batch.nodes))
	}
	_, stdout, stderr := c.Streams()
	status, err := held.Run(c, command, v.Cwd, stdout, stderr, func(pid int) {
		// The command can outlive this process. Save its own, so that nobody releases it before it ends.
		if err := server.Store.Started(context.WithoutCancel(c), id, pid, held.ProcessKey(pid)); err != nil {
			c.Warnf("cannot record the process ID of %s: %v", heldName(id), err)
		}
	})

	// Save the outcome also if a signal has ended the command.
	detached := *c
	detached.Context = context.WithoutCancel(c.Context)
	batch.ctx = &detached

	// If the held command is gone, iwx-queue stop has ended it: queue nothing, whatever its exit code.
	if _, findErr := findHeld(batch.ctx, server, id); fault.CodeOf(findErr) == fault.Failed && err == nil {
		c.Notef("%s: the command was stopped on this server, so nothing was queued", c.Tool)
		return cli.Exit(cmp.Or(status, 128+fault.Code(syscall.SIGTERM)))
	}

	// An interrupted command may have done part of its work, so it stays in sight. A signal from the terminal can end the
	// command before this process has noticed it.
	if signal := syscall.Signal(status - 128); status != 0 && (c.Err() != nil || signal == syscall.SIGHUP || signal == syscall.SIGINT) {
		c.Notef("%s: the command was interrupted on this server, so nothing was queued", c.Tool)
		c.Hint(held.Hint(&state.Held{ID: id}))
		return cli.Exit(status)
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
	return v.waitRun(c, server, op.Seq, op.Seq, batch.targets)
}
