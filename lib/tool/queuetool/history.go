package queuetool

import (
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

type historyVerb struct {
	Node []string `short:"n" sep:"none" placeholder:"NODES" complete:"node" help:"List only attempts on these nodes."`
	cli.Except
	Entry  string        `short:"e" placeholder:"ENTRY" complete:"entry" help:"List only attempts to run this entry or range of entries."`
	Failed bool          `help:"List only unsuccessful attempts."`
	Since  time.Duration `placeholder:"TIME" help:"List only attempts within this period, such as 12h or 7d."`
	All    bool          `help:"List all stored attempts."`
	Limit  *int          `placeholder:"N" min:"1" help:"Maximum number of attempts (default: 50, or all with -H, -p or --json)."`
	Text   bool          `name:"output" help:"Include the commands' output."`
	cli.Output
}

// tried is an attempt with its node's name.
type tried struct {
	state.Attempt
	node string
}

// outcome returns the outcome of the attempt as a coloured word. A negative attempt number marks an entry
// that was given up.
func (t *tried) outcome() human.Mark {
	switch {
	case t.Attempt.Attempt.Attempt < 0:
		return human.Mark{Text: t.Outcome + ", given up"}
	case t.Outcome == "":
		return human.Mark{Text: "running"}
	case t.Outcome == cluster.OutcomeDone:
		return human.Mark{Text: t.Outcome, Level: human.Good}
	}
	return human.Mark{Text: t.Outcome, Level: human.Bad}
}

// failure returns why the attempt failed, in one line.
func (t *tried) failure() string {
	if t.Outcome == "" || t.Outcome == cluster.OutcomeDone {
		return ""
	}
	return replay.Cause(&t.Attempt.Attempt)
}

// exitCode returns the exit code of an attempt that has ended by itself, nil for any other.
func (t *tried) exitCode() any {
	if t.Outcome == "" || t.Outcome == cluster.OutcomeUnknown || t.Signal != "" {
		return nil
	}
	return t.Code
}

// historyTable returns the columns of attempts.
func historyTable() cli.Table[tried] {
	return cli.Table[tried]{Singular: "attempt", Plural: "attempts", Columns: []cli.Column[tried]{
		{Name: "entry", Value: func(t tried) any { return cli.ID(t.Seq) }},
		{Name: "node", Value: func(t tried) any { return t.node }},
		{Name: "attempt", Value: func(t tried) any { return max(t.Attempt.Attempt.Attempt, -t.Attempt.Attempt.Attempt) }},
		{Name: "outcome", Value: func(t tried) any { return t.outcome() }},
		{Name: "exit", Value: func(t tried) any { return t.exitCode() }},
		{Name: "started", Value: func(t tried) any { return cluster.TimeFromMillis(t.Started) }},
		{Name: "took", Value: func(t tried) any {
			if t.Ended == 0 {
				return nil
			}
			return time.Duration(t.Duration) * time.Microsecond
		}, OmitIfNarrow: true},
		{Name: "error", Value: func(t tried) any { return t.failure() }, Wrap: true},
		{Name: "note", Value: func(t tried) any { return t.Note }, Wrap: true, OmitIfEmpty: true},
		{Name: "epoch", Value: func(t tried) any { return t.Epoch }, Detail: true},
		{Name: "ended", Value: func(t tried) any { return cluster.TimeFromMillis(t.Ended) }, Detail: true},
		{Name: "signal", Value: func(t tried) any { return t.Signal }, Detail: true},
		{Name: "stdout_bytes", Value: func(t tried) any { return cli.Bytes(t.Stdout.Size) }, Detail: true},
		{Name: "stderr_bytes", Value: func(t tried) any { return cli.Bytes(t.Stderr.Size) }, Detail: true},
		{Name: "stdout", Value: func(t tried) any { return human.Text(t.Stdout.String()) }, Detail: true},
		{Name: "stderr", Value: func(t tried) any { return human.Text(t.Stderr.String()) }, Detail: true},
	}}
}

// Run lists the attempts that match the flags, the newest first. With --output, people get a record for
// each instead of a table.
func (v *historyVerb) Run(c *cli.Context, server anyServer) error {
	names, err := server.NodeNames(c)
	if err != nil {
		return err
	}
	filter, err := v.filter(c, server.Server)
	if err != nil {
		return err
	}
	if columns := v.Output.Columns; v.Text && (columns == nil && v.Output.NoHeader || columns != nil && !slices.Contains(columns, "stdout") && !slices.Contains(columns, "stderr")) {
		c.Warnf("the output is not among these columns; add it with -o, as in -o entry,node,stdout,stderr")
	}
	listed := 0
	each := func(print func(tried) error) error {
		return server.Store.EachAttempt(c, filter, func(a state.Attempt) error {
			listed++
			return print(tried{Attempt: a, node: names[a.Node]})
		})
	}
	if v.Text && v.Output.Human() {
		separator := ""
		err = each(func(row tried) error {
			c.Printf("%s", human.Text(separator))
			separator = "\n"
			return historyTable().Show(c, v.Output, row)
		})
		if err == nil && separator == "" {
			err = historyTable().Write(c, v.Output, nil)
		}
	} else {
		err = historyTable().WriteEach(c, v.Output, each)
	}
	if err != nil || filter.Limit == 0 || listed < filter.Limit {
		return err
	}
	total, err := server.Store.CountAttempts(c, filter)
	v.Output.LeftOut(c, total-listed, "to see them all: iwx-queue history --all")
	return err
}

// filter turns the flags into a filter for attempts. It fails for an unknown entry or node.
func (v *historyVerb) filter(c *cli.Context, server *local.Server) (state.AttemptFilter, error) {
	// Read the outputs of successful attempts only if they are printed.
	outputs := v.Output.JSON
	if v.Output.Columns != nil {
		outputs = slices.Contains(v.Output.Columns, "stdout") || slices.Contains(v.Output.Columns, "stderr")
	}
	outputs = outputs || v.Text && v.Output.Human()
	filter := state.AttemptFilter{Failed: v.Failed, Limit: v.Output.Limit(v.Limit, 50), Brief: !outputs}
	if v.All {
		filter.Limit = 0
	}
	if v.Since > 0 {
		filter.Since = c.Now().Add(-v.Since)
	}
	if v.Entry != "" {
		name, last, err := entries.ParseRange(v.Entry)
		if err != nil {
			return filter, err
		}
		if name.Held != 0 {
			return filter, fault.New(fault.Failed, "%s is held: no node has run it", v.Entry)
		}
		// An entry named with its epoch may be gone from the log; its attempts remain.
		if filter.Seq, filter.Last, filter.Epoch = name.Seq, last.Seq, name.Epoch; name.Epoch == 0 {
			if _, _, err := entries.FindRecord(c, server, last); err != nil {
				return filter, err
			}
		}
	}
	selection := cluster.Selection{Include: v.Node, Exclude: v.Exclude}
	if selection.IsZero() {
		return filter, nil
	}
	f, err := entries.LoadFleet(c, server, selection)
	if err == nil {
		filter.Nodes = lists.Map(f.Servers(), entries.NodeID)
	}
	return filter, err
}
