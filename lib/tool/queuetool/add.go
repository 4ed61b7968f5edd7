package queuetool

import (
	"bytes"
	"errors"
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
	"iwx/lib/sys/input"
	"iwx/lib/tool/launch"
)

// readOnly is the reason for which verbs that write fail on a node.
const readOnly = "the queue can only be changed on the manager"

type addVerb struct {
	targetFlags
	commandFlags
	User  *string `placeholder:"USER" complete:"user" empty:"" help:"Run as this user instead of root."`
	Umask string  `default:"022" placeholder:"MASK" help:"File mode creation mask, in octal."`
	JSON  bool    `name:"json" xor:"stdout" help:"Print the entry numbers as JSON."`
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
	commands, where, err := v.commands(c, server)
	if err != nil {
		return err
	}
	if v.User != nil && *v.User == "" {
		c.Warnf("--user is empty: running as root")
	}
	if err := lintCommands(c, server, v.Yes, commands, where, misplacedFlags(c, v.Command)...); err != nil {
		return err
	}
	if !v.Yes.Yes && server.Config.Queue.Lint {
		warnOfTypo(c, commands, where)
	}
	for i, command := range commands {
		if err := batch.Add(command); err != nil {
			return fault.Errorf("%s%w", where(i), err)
		}
	}
	return queueBatch(c, batch, v.waitFlags, v.JSON)
}

// warnOfTypo names the first program that the manager lacks. That is not an error, since only the nodes may have it.
func warnOfTypo(c *cli.Context, commands []*queue.Command, where func(int) string) {
	known := map[string]bool{}
	installed := func(name string) bool {
		known[name] = known[name] || launch.Installed(name)
		return known[name]
	}
	for i, command := range commands {
		if program := lint.Missing(command, installed); program != "" {
			c.Warnf("%s%s is not installed on this server; a node that lacks it will halt", where(i), program)
			return
		}
	}
}

// commands returns the commands to queue: the one in the arguments, or for "-" those on standard input.
// The returned function gives the prefix for messages about command i: "line 3: ", or "".
func (v *addVerb) commands(c *cli.Context, server *local.Server) ([]*queue.Command, func(int) string, error) {
	readMembers := sync.OnceValues(func() ([]cluster.Node, error) { return server.Store.Members(c) })
	// Check the words of a command, and catch the name of a node in place of the program.
	check := func(argv []string, asTyped bool) error {
		first := argv[0]
		if launch.Installed(first) {
			return lint.CheckWords(argv, asTyped, launch.Installed)
		}
		members, err := readMembers()
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(members, func(n cluster.Node) bool { return n.Name == first }) {
			return lint.CheckWords(argv, asTyped, launch.Installed)
		}
		err = fault.New(fault.Usage, "%s is a node, not a program", first)
		if v.Node != nil {
			return fault.Hint(err, "separate the nodes with commas: --node %s,%s", strings.Join(v.Node, ","), first)
		}
		rest := "COMMAND"
		if len(argv) > 1 {
			rest = (&queue.Command{Argv: argv[1:]}).String()
		}
		return fault.Hint(err, "to run a command on that node: iwx-queue add --node %s -- %s", first, rest)
	}
	if v.Command[0] == "-" {
		if len(v.Command) > 1 {
			return nil, nil, fault.Hint(fault.New(fault.Usage, "unexpected %q after -: the commands are read from standard input", v.Command[1]),
				"put flags before it: iwx-queue add [FLAG...] -")
		}
		return v.readList(c, server, check)
	}
	stdin, err := v.input(c)
	if err != nil {
		return nil, nil, err
	}
	if err := check(v.Command, true); err != nil {
		return nil, nil, err
	}
	command, err := v.buildCommand(server, v.Command, stdin)
	if err == nil && stdin == nil {
		err = launch.GuardInput(c, command)
	}
	return []*queue.Command{command}, func(int) string { return "" }, err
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
	if v.User != nil {
		command.User = *v.User
	}
	return command, nil
}

// maxList limits a list of commands, in bytes.
const maxList = 8 << 20

// readList reads one command per line of standard input, and fails at the first bad line. check validates
// the words of each. The returned function gives the prefix for messages about command i: "line 3: ".
func (v *addVerb) readList(c *cli.Context, server *local.Server, check func(argv []string, asTyped bool) error) ([]*queue.Command, func(int) string, error) {
	if v.Stdin == "-" {
		return nil, nil, fault.Hint(fault.New(fault.Usage, "standard input cannot be used for both the command list and --stdin"),
			"put one of them in a file")
	}
	stdin, err := v.input(c)
	if err != nil {
		return nil, nil, err
	}
	text, _, err := c.ReadInput("-", maxList)
	if err != nil {
		return nil, nil, fault.Hint(err, "a list must have one command per line\nto pass data to a command: iwx-queue add --stdin - -- COMMAND")
	}
	if n := bytes.Count(text, []byte("\n")); n > entries.MaxBatch {
		return nil, nil, fault.Hint(fault.New(fault.Usage, "standard input has %d lines; the limit is %d", n, entries.MaxBatch),
			"run them as a script on the nodes: iwx-queue push FILE; iwx-queue add -- FILE\nor split the list: split -l %d", entries.MaxBatch)
	}
	if bytes.HasPrefix(text, []byte("#!")) {
		first, _, _ := bytes.Cut(text, []byte("\n"))
		return nil, nil, fault.Hint(fault.New(fault.Usage, "standard input is a script (%.60q), not a list of commands", first),
			"run it as one command: iwx-queue add --stdin - -- sh -s\nor push the file and run it: iwx-queue push FILE; iwx-queue add -- FILE")
	}
	var commands []*queue.Command
	var numbers []int // of their lines
	lines := strings.Split(string(text), "\n")
	for next := 0; next < len(lines); {
		number := next + 1
		line := strings.TrimRight(lines[next], " \t")
		next++
		argv, err := cli.CommandWords(line)
		if quote := (*cli.QuoteError)(nil); errors.As(err, &quote) && quote.Quote == '\\' {
			// A backslash at the end of a line continues it.
			parts := []string{strings.TrimSuffix(line, `\`)}
			for more := true; more && next < len(lines); next++ {
				line, more = strings.CutSuffix(strings.TrimRight(lines[next], " \t"), `\`)
				parts = append(parts, line)
			}
			line = strings.Join(parts, "")
			argv, err = cli.CommandWords(line)
		}
		if err == nil && len(argv) == 0 {
			continue
		}
		if err == nil && !v.Yes.Yes {
			err = input.CheckTyped(line)
		}
		if err == nil {
			err = check(argv, false)
		}
		var command *queue.Command
		if err == nil {
			command, err = v.buildCommand(server, argv, stdin)
		}
		if err != nil {
			code := fault.Usage
			if f := (*fault.Error)(nil); errors.As(err, &f) {
				code = fault.CodeOf(err)
			}
			return nil, nil, fault.New(code, "line %d: %w", number, explainWords(err, line))
		}
		commands, numbers = append(commands, command), append(numbers, number)
	}
	if len(commands) == 0 {
		return nil, nil, fault.New(fault.Usage, "standard input contains no commands")
	}
	return commands, func(i int) string { return fmt.Sprintf("line %d: ", numbers[i]) }, nil
}

// explainWords adds a hint to an error of cli.CommandWords.
func explainWords(err error, line string) error {
	if shell := (*cli.ShellError)(nil); errors.As(err, &shell) {
		hint := "run it in a shell: sh -c " + queue.Quote(strings.TrimSpace(line))
		if shell.Quotable {
			hint += "\nor quote it to pass it literally: '" + shell.Token + "'"
		}
		return fault.Hint(err, "%s", hint)
	}
	if quote := (*cli.QuoteError)(nil); errors.As(err, &quote) {
		return fault.Hint(err, "close it, or escape it with a backslash; nothing was queued")
	}
	return err
}
