package queuetool

import (
	"path/filepath"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/ops/queue/catchup"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/lint"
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
	if err := v.audience().CheckSensitive(v.Sensitive); err != nil {
		return err
	}
	if err := server.Store.MayAppend(c); err != nil {
		return err // before anything runs
	}
	batch, err := entries.NewBatch(c, server, v.audience())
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
	if err := v.confirm(c, batch, command); err != nil {
		return err
	}
	if err := catchup.Warn(c, server); err != nil {
		return fault.WithCode(err, fault.Internal)
	}

	recordEdits := watchTracked(c, server)
	_, stdout, stderr := c.Streams()
	status, err := batch.RunHereFirst(c, command, func(variables []string, started func(pid int)) (fault.Code, error) {
		here := *command
		here.Env = slices.Concat(command.Env, variables)
		status, err := held.Run(c, &here, v.Cwd, stdout, stderr, started)
		if status == 0 && err == nil {
			recordEdits()
		}
		return status, err
	})
	if err != nil {
		return err
	}
	if status != 0 {
		return cli.Exit(status)
	}
	return v.waitRun(c, server, batch.First.Seq, batch.First.Seq, batch.Targets)
}

// confirm settles the command's directory on the nodes, and asks before a command that would probably fail or do harm.
func (v *runVerb) confirm(c *cli.Context, batch *entries.Batch, command *queue.Command) error {
	findings := misplacedFlags(c, v.Command)
	if v.Cwd == "" {
		missing, err := batch.ShareDirectory(c, command)
		if err != nil {
			return err
		}
		findings = append(findings, missing...)
	}
	if !v.Yes.Yes && batch.Server.Config.Queue.Lint {
		missing, err := batch.MissingInputs(c, command)
		if err != nil {
			return err
		}
		findings = append(findings, missing...)
	}
	return lintCommands(c, batch.Server, v.Yes, []commandLine{{command: command}}, findings...)
}

// watchTracked looks at the tracked files. The function that it returns records which of them the command has changed.
// A failure of either can only make the nodes report those as drifted, so it is a warning.
func watchTracked(c *cli.Context, server *local.Server) (record func()) {
	note, err := tracked.WatchRun(c, server)
	return func() {
		if err == nil {
			err = note()
		}
		if err != nil {
			c.Warnf("cannot tell which tracked files the command has changed: %s", fault.Message(err))
		}
	}
}
