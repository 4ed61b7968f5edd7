package queuetool

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
	"iwx/lib/tool/launch"
)

// targetFlags has the flags for the targets of an entry.
type targetFlags struct {
	Node []string `short:"n" sep:"none" placeholder:"NODES" complete:"node" help:"Queue only for these nodes, such as web1,web2 or 'web*'."`
	cli.Except
	Baseline bool   `help:"Also queue the command for nodes that join later."`
	Rolling  string `placeholder:"N" help:"Run on this many nodes at a time (such as 2 or 25%), in name order, and stop at the first failure."`
}

// audience returns the nodes that the flags select.
func (f *targetFlags) audience() entries.Audience {
	selection := cluster.Selection{Include: f.Node, Exclude: f.Exclude}
	return entries.Audience{Selection: selection, Baseline: f.Baseline, Rolling: f.Rolling}
}

// commandFlags has the flags for the execution of a command.
type commandFlags struct {
	Stdin string `placeholder:"FILE" complete:"file" help:"File to use as the command's standard input, or - to forward standard input."`
	launch.Flags
	Rerun     bool `help:"Retry automatically if a crash leaves the outcome unknown."`
	Sensitive bool `help:"Never display the command, and erase it once all nodes have run it."`
}

// command returns the checked queue command for argv, with the flags applied. stdin is the content of
// --stdin, or nil.
func (t *commandFlags) command(server *local.Server, argv []string, stdin []byte) (*queue.Command, error) {
	command, err := t.Build(server, argv)
	if err != nil {
		return nil, err
	}
	command.Stdin, command.Rerun, command.Sensitive = stdin, t.Rerun, t.Sensitive
	if program := command.Argv[0]; t.Cwd == "" && strings.Contains(program, "/") && !strings.HasPrefix(program, "/") {
		return nil, fault.Hint(fault.New(fault.Usage, "program %q is a relative path, but the nodes run it in /", program),
			"use an absolute path, or set the directory: --cwd DIR")
	}
	return command, nil
}

// input returns the content of --stdin, nil without it.
func (t *commandFlags) input(c *cli.Context) ([]byte, error) {
	if t.Stdin == "" {
		return nil, nil
	}
	in, err := launch.Open(c, t.Stdin)
	if err != nil {
		return nil, err
	}
	if t.Stdin != "-" {
		return readAll(in, t.Stdin)
	}
	if !c.IsTerminal(in) {
		defer wait.AnnounceIfSlow(c, "the end of standard input")()
	}
	return readAll(in, "standard input")
}

// readAll reads the content for an entry, and fails if that is too long. It never returns nil
// without an error.
func readAll(r io.Reader, name string) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, queue.MaxBody+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", name, withoutPath(err))
	}
	if len(data) > queue.MaxBody {
		return nil, fault.Hint(fault.New(fault.Usage, "%s exceeds the limit of %d bytes per entry", name, queue.MaxBody),
			"put the data on the shared storage and queue a command that reads it from there")
	}
	return data, nil
}

// withoutPath returns err without the path that errors of files have.
func withoutPath(err error) error {
	if p := (*fs.PathError)(nil); errors.As(err, &p) {
		return p.Err
	}
	return err
}

// misplacedFlags returns a lint finding if a flag of iwx-queue, such as --wait, follows the command, which
// would get it as an argument. After "--" that is taken as intended.
func misplacedFlags(c *cli.Context, command []string) []lint.Finding {
	if separator := len(c.Args) - len(command) - 1; separator < 0 || c.Args[separator] == "--" {
		return nil
	}
	flags := []string{"--wait", "--wait-timeout", "--baseline", "--rolling", "--sensitive", "--rerun", "--node", "--exclude", "--stdin", "--umask"}
	for _, arg := range command[1:] {
		if flag, _, _ := strings.Cut(arg, "="); slices.Contains(flags, flag) {
			program := queue.Quote(command[0])
			return []lint.Finding{{
				Name:   "flag",
				Detail: fmt.Sprintf("%s comes after the command, so it is an argument of %s", flag, program),
				Remedy: fmt.Sprintf("put iwx-queue's flags first (%s -- %s), or put the command's flags after -- (-- %s %s)", flag, program, program, flag),
			}}
		}
	}
	return nil
}

// lintCommands checks the commands for likely mistakes, and asks whether to queue them anyway. findings has those that
// the caller has found.
func lintCommands(c *cli.Context, server *local.Server, yes cli.Yes, lines []commandLine, findings ...lint.Finding) error {
	for _, line := range lines {
		for _, finding := range lint.Check(line.command, server.Config.Storage.Paths()) {
			finding.Detail = line.prefix() + finding.Detail
			findings = append(findings, finding)
		}
	}
	return launch.Confirm(c, server, yes, findings, true, "queue it anyway?")
}
