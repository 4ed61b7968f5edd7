package nodetool

import (
	"cmp"
	"io"
	"os"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/tool/launch"
)

type execVerb struct {
	Node []string `short:"n" sep:"none" placeholder:"NODES" complete:"server" help:"Run only on these servers, such as web1,web2 or 'web*' (default: the manager and all nodes)."`
	cli.Except
	Group    bool   `short:"b" xor:"format" help:"Wait for all servers, and print identical outputs once."`
	NoPrefix bool   `short:"N" xor:"format" help:"Do not print the server's name in front of each line."`
	JSON     bool   `name:"json" xor:"format" help:"Print each server's result and output as JSON."`
	User     string `placeholder:"USER" complete:"user" help:"Run as this user instead of root."`
	Stdin    string `placeholder:"FILE" complete:"file" help:"File to use as the command's standard input (default: your own, unless it is a terminal)."`
	launch.Flags
	cli.Yes
	Command cli.Argv `arg:"" passthrough:"partial" complete:"command" help:"The command and its arguments, or one quoted line for the shell."`
}

// Run runs the command on the servers, and prints its output.
func (v *execVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "commands are run from the manager")
	if err != nil {
		return err
	}
	var o adhoc.Options
	if o.Command, err = v.Build(server, v.Command); err != nil {
		return fault.Hint(err, "iwx-node exec --help")
	}
	o.Command.User = v.User
	if o.Servers, err = server.SelectServers(c, v.Node, v.Exclude); err != nil {
		return err
	}
	if err := v.refuseMisplaced(c, server); err != nil {
		return err
	}
	if o.Input, err = v.input(c); err != nil {
		return err
	}
	if o.Input == nil {
		if err := launch.GuardInput(c, o.Command); err != nil {
			return err
		}
	}
	if len(o.Servers) > 1 {
		found := lists.Filter(lint.Check(o.Command, nil), lint.Finding.Disrupts)
		if err := launch.Confirm(c, server, v.Yes, found, false, "run it anyway?"); err != nil {
			return err
		}
	}
	if daemon := server.QueueDaemon(); !daemon.Runs() {
		return fault.Hint(fault.New(fault.Busy, "iwx-queued is not running here, so nothing was run"), "%s", daemon.Hint())
	}

	var p printer = newLinePrinter(c, o.Servers, v.NoPrefix)
	if v.Group || v.JSON {
		p = newCollector(c, o.Servers, v.JSON)
	}
	o.Output = p.write
	results, err := adhoc.Run(c, server, o)
	if results == nil {
		return err
	}
	return cmp.Or(p.finish(results), err, reportFailures(c, results))
}

// refuseMisplaced fails if a selection of servers follows the command, which would then run everywhere. After "--", that
// is taken as intended.
func (v *execVerb) refuseMisplaced(c *cli.Context, server *local.Server) error {
	if separator := len(c.Args) - len(v.Command) - 1; c.Args[separator] == "--" {
		return nil
	}
	all, err := server.SelectServers(c, nil, nil)
	for i, arg := range v.Command[1:] {
		flag, value, joined := strings.Cut(arg, "=")
		if !joined && i+2 < len(v.Command) {
			value = v.Command[i+2]
		}
		if !slices.Contains([]string{"-n", "--node", "-x", "--exclude"}, flag) {
			continue
		}
		if names, _ := (cluster.Selection{Include: []string{value}}).Expand(all, "server"); names != nil && slices.Contains(all, names[0]) {
			return fault.Hint(fault.New(fault.Usage, "%s %s comes after the command, so it would be an argument of %s", flag, value, v.Command[0]),
				"put it before the command; if you meant it that way, put -- before the command")
		}
	}
	return err
}

// input returns the command's standard input, nil for none. A terminal is only read if asked for, so that a command that
// waits for an answer does not hang.
func (v *execVerb) input(c *cli.Context) (io.Reader, error) {
	if v.Stdin != "" {
		return launch.Open(c, v.Stdin)
	}
	in, _, _ := c.Streams()
	if f, isFile := in.(*os.File); isFile {
		info, err := f.Stat()
		null, _ := os.Stat(os.DevNull)
		if err != nil || os.SameFile(info, null) || c.IsTerminal(f) {
			return nil, nil
		}
	}
	return c.Stdin, nil
}

// reportFailures names the servers on which the command has not succeeded, and returns the exit code. A missing server
// counts most, since the answer is incomplete.
func reportFailures(c *cli.Context, results []adhoc.Result) error {
	for _, r := range results {
		if r.Note != "" {
			c.Warnf("%s: %s", r.Server, r.Note)
		}
	}
	failed := lists.Filter(results, func(r adhoc.Result) bool { return r.Outcome != cluster.OutcomeDone })
	for _, line := range adhoc.Summarize(failed) {
		c.Notef("%s: %s", c.Tool, line)
	}
	outcomes := lists.Group(failed, func(r adhoc.Result) string { return r.Outcome })
	if missing := outcomes[adhoc.OutcomeUnreachable]; missing != nil {
		c.Hint("the command has not run on " + lists.Join(missing, ",", func(r adhoc.Result) string { return r.Server }) + ", and will not run there later; see iwx-node status")
	}
	switch {
	case outcomes[adhoc.OutcomeUnreachable] != nil || outcomes[cluster.OutcomeUnknown] != nil:
		return cli.Exit(fault.Busy)
	case outcomes[cluster.OutcomeTimeout] != nil:
		return cli.Exit(fault.TimedOut)
	case failed != nil:
		return cli.Exit(fault.Unhealthy)
	}
	return nil
}

type historyVerb struct {
	Limit *int `placeholder:"N" min:"1" help:"Maximum number of commands (default: 20, or all with -H, -p or --json)."`
	cli.Output
}

// Run lists the commands that exec has run from this server, the newest last.
func (v *historyVerb) Run(c *cli.Context, server *local.Server) error {
	records, err := adhoc.History(server.Paths)
	if err != nil {
		return err
	}
	older := 0
	if limit := v.Output.Limit(v.Limit, 20); limit > 0 {
		older = max(0, len(records)-limit)
	}
	type record = adhoc.Record
	err = cli.Table[record]{Singular: "command", Plural: "commands", Columns: []cli.Column[record]{
		{Name: "started", Value: func(r record) any { return cli.Date(r.At) }},
		{Name: "by", Value: func(r record) any { return r.By }},
		{Name: "user", Value: func(r record) any { return r.User }, OmitIfEmpty: true},
		{Name: "command", Value: func(r record) any { return r.Command }, Truncate: true},
		{Name: "result", Value: func(r record) any {
			return cmp.Or(strings.Join(r.Result, "; "), strings.Join(r.Servers, ",")+": no result")
		}, Wrap: true},
		{Name: "servers", Value: func(r record) any { return r.Servers }, Detail: true},
		{Name: "id", Value: func(r record) any { return r.ID }, Detail: true},
		{Name: "cwd", Value: func(r record) any { return r.Dir }, Detail: true},
		{Name: "env", Value: func(r record) any { return r.Env }, Detail: true},
		{Name: "stdin", Value: func(r record) any { return r.Input }, Detail: true},
	}}.Write(c, v.Output, records[older:])
	v.Output.LeftOut(c, older, "to see them all: iwx-node history -H")
	return err
}
