package queuetool

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/fault"
	"iwx/lib/tool/launch"
)

// readOnly is the reason for which verbs that write fail on a node.
const readOnly = "the queue can only be changed on the manager"

type addVerb struct {
	targetFlags
	commandFlags
	User  string `placeholder:"USER" complete:"user" help:"Run as this user instead of root."`
	Umask string `default:"022" placeholder:"MASK" help:"File mode creation mask, in octal."`
	JSON  bool   `name:"json" xor:"stdout" help:"Print the entry numbers as JSON."`
	waitFlags
	cli.Yes
	Command cli.Argv `arg:"" passthrough:"partial" complete:"command" help:"The command and its arguments, one quoted line for the shell, or - to read one command per line."`
}

// Run queues one command, or one for each line of standard input, all or none.
func (v *addVerb) Run(c *cli.Context) error {
	if err := v.audience().CheckSensitive(v.Sensitive); err != nil {
		return err
	}
	server, err := local.OpenManager(c, readOnly)
	if err != nil {
		return err
	}
	batch, err := entries.NewBatch(c, server, v.audience())
	if err != nil {
		return err
	}
	lines, err := v.readCommands(c, server)
	if err != nil {
		return err
	}
	if err := lintCommands(c, server, v.Yes, lines, misplacedFlags(c, v.Command)...); err != nil {
		return err
	}
	if !v.Yes.Yes && server.Config.Queue.Lint {
		warnOfTypo(c, lines)
	}
	for _, line := range lines {
		if err := batch.Add(line.command); err != nil {
			return fault.Errorf("%s%w", line.prefix(), err)
		}
	}
	batch.RemarkOnManager()
	return queueBatch(c, batch, v.waitFlags, v.JSON)
}

// commandLine is a command to queue.
type commandLine struct {
	command *queue.Command
	number  int // of its line in a list; 0 if it comes from the arguments
}

// prefix returns the beginning of a message about the command: "line 3: ", or "".
func (line commandLine) prefix() string {
	if line.number == 0 {
		return ""
	}
	return fmt.Sprintf("line %d: ", line.number)
}

// readCommands returns the commands to queue: the one in the arguments, or for "-" those on standard input.
func (v *addVerb) readCommands(c *cli.Context, server *local.Server) ([]commandLine, error) {
	members := sync.OnceValues(func() ([]cluster.Node, error) { return server.Store.Members(c) })
	if v.Command[0] == "-" {
		return v.readList(c, server, members)
	}
	stdin, err := v.input(c)
	if err != nil {
		return nil, err
	}
	if err := v.checkProgram(v.Command, members); err != nil {
		return nil, err
	}
	if err := lint.CheckWords(v.Command, true, launch.Installed); err != nil {
		return nil, err
	}
	command, err := v.buildCommand(server, v.Command, stdin)
	if err != nil {
		return nil, err
	}
	if stdin == nil {
		if err := launch.GuardInput(c, command); err != nil {
			return nil, err
		}
	}
	return []commandLine{{command: command}}, nil
}

// memberReader returns the members of the cluster. Most commands do not need them.
type memberReader func() ([]cluster.Node, error)

// checkProgram fails if a command has the name of a node in place of its program.
func (v *addVerb) checkProgram(argv []string, readMembers memberReader) error {
	program := argv[0]
	if launch.Installed(program) {
		return nil
	}
	members, err := readMembers()
	if err != nil {
		return err
	}
	isNode := slices.ContainsFunc(members, func(n cluster.Node) bool { return n.Name == program })
	if !isNode {
		return nil
	}
	err = fault.New(fault.Usage, "%s is a node, not a program", program)
	if v.Node != nil {
		return fault.Hint(err, "separate the nodes with commas: --node %s,%s", strings.Join(v.Node, ","), program)
	}
	rest := "COMMAND"
	if len(argv) > 1 {
		rest = queue.Join(argv[1:])
	}
	return fault.Hint(err, "to run a command on that node: iwx-queue add --node %s -- %s", program, rest)
}

// buildCommand returns the queue command for argv and its standard input, with the flags of add applied.
func (v *addVerb) buildCommand(server *local.Server, argv []string, stdin []byte) (*queue.Command, error) {
	command, err := v.command(server, argv, stdin)
	if err != nil {
		return nil, err
	}
	mask, err := strconv.ParseUint(v.Umask, 8, 32)
	if err != nil || mask > 0o777 {
		return nil, fault.New(fault.Usage, "umask %q is not an octal number from 0 to 0777", v.Umask)
	}
	command.Umask = uint32(mask)
	command.User = v.User
	return command, nil
}

// warnOfTypo names the first program that the manager lacks. That is not an error, since only the nodes may have it.
func warnOfTypo(c *cli.Context, lines []commandLine) {
	known := map[string]bool{}
	installed := func(name string) bool {
		known[name] = known[name] || launch.Installed(name)
		return known[name]
	}
	for _, line := range lines {
		program := lint.Missing(line.command, installed)
		if program != "" {
			c.Warnf("%s%s is not installed on this server; a node that lacks it will halt", line.prefix(), program)
			return
		}
	}
}
