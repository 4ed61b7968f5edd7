package queuetool

import (
	"path/filepath"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/ops/queue/entries"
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
	findings := misplacedFlags(c, v.Command)
	if v.Cwd == "" {
		missing, err := batch.ShareDirectory(c, command)
		if err != nil {
			return err
		}
		findings = append(findings, missing...)
	}
	if err := lintCommands(c, server, v.Yes, []*queue.Command{command}, func(int) string { return "" }, findings...); err != nil {
		return err
	}

	_, stdout, stderr := c.Streams()
	status, err := batch.RunHereFirst(c, command, func(started func(pid int)) (fault.Code, error) {
		return held.Run(c, command, v.Cwd, stdout, stderr, started)
	})
	if err != nil {
		return err
	}
	if status != 0 {
		return cli.Exit(status)
	}
	return v.waitRun(c, server, batch.First.Seq, batch.First.Seq, batch.Targets)
}
