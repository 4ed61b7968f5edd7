package queuetool

import (
	"context"
	"errors"
	"os/exec"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
)

// installVerb is the command that a push queues for the nodes. Its standard input is the content of the file.
type installVerb struct{ install.Request }

// Run installs a pushed file on a node, from standard input, and runs the commands of --check and
// --reload. Repeating it is safe, also after a crash: it records the op id of the queue entry last, and
// does nothing once that is recorded.
func (v *installVerb) Run(c *cli.Context) error {
	if c.Getenv("IWX_OP_ID") == "" {
		return fault.Hint(fault.New(fault.Usage, "install is an internal command that runs on nodes: IWX_OP_ID is not set"), "iwx-queue push FILE")
	}
	op, err := queue.ParseOpID(c.Getenv("IWX_OP_ID"))
	if err != nil {
		return err
	}
	content, err := readAll(c.Stdin, "standard input")
	if err != nil {
		return err
	}
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	digest := v.Digest(content)
	if done, err := server.Store.OpDone(c, op, digest); done || err != nil {
		return err
	}
	f, err := v.File(c, server.Root, op, content)
	if err != nil {
		return err
	}
	var check func() error
	if v.Check != "" {
		check = func() error { return shell(c, v.Check) }
	}
	if err := f.Install(check); err != nil {
		return err
	}
	if err := shell(c, v.Reload); err != nil {
		return fault.Errorf("%s was installed, but the reload failed: %w", v.Path, err)
	}
	return server.Store.RecordOp(c, op, digest, c.Now())
}

// shell runs a command line with sh(1), nothing for "". An error has the command's exit code.
func shell(c *cli.Context, line string) error {
	if line == "" {
		return nil
	}
	cmd := command.Verbatim(context.WithoutCancel(c), "/bin/sh", "-c", line)
	_, cmd.Stdout, cmd.Stderr = c.Streams()
	return runShell(cmd, line)
}

// runShell runs cmd, a shell for the command line. If it fails, the error names line and carries its exit
// code.
func runShell(cmd *exec.Cmd, line string) error {
	err := cmd.Run()
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return err
	}
	code, err := held.ExitStatus(exit.ProcessState, err)
	if err != nil {
		return err
	}
	return fault.New(code, "%s: exit %d", queue.Quote(line), code)
}
