package queuetool

import (
	"cmp"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/tool/view"
)

type waitVerb struct {
	Entry   string        `arg:"" optional:"" complete:"entry" help:"Entry or range to wait for (default: everything queued so far)."`
	Timeout time.Duration `placeholder:"TIME" name:"wait-timeout" help:"Maximum time to wait; the nodes continue regardless."`
	Text    bool          `name:"output" help:"Print the nodes' output of the entries, with identical outputs grouped."`
}

// Run blocks until every node has done the entry. It fails at once when a node
// halts at it, or at one before it.
func (v *waitVerb) Run(c *cli.Context) error {
	if v.Text && v.Entry == "" {
		return fault.Hint(fault.New(fault.Usage, "--output needs an entry or a range"), "iwx-queue list")
	}
	server, err := local.OpenManager(c, "only the manager can wait for other nodes")
	if err != nil {
		return err
	}
	server.WarnIfDown(entries.WhileIdle)
	w := await.Flags{Asked: true, Timeout: v.Timeout, Patient: v.Text}
	if v.Entry == "" {
		last, err := server.Store.LastEntry(c)
		if err != nil {
			return err
		}
		return w.Settle(c, server, last, queue.Targets{Scope: queue.ScopeBaseline})
	}
	names, err := entries.Find(c, server, v.Entry)
	if err != nil {
		return err
	}
	if names[0].Held != 0 {
		return fault.Hint(fault.New(fault.Failed, "%s is held: it is not queued for any node yet", v.Entry), "iwx-queue release %s", v.Entry)
	}
	err = entries.Wait(c, server, w, names)
	for _, name := range names {
		if v.Text && c.Err() == nil {
			err = cmp.Or(err, printOutput(c, server, name.Seq, nil, len(names) > 1))
		}
	}
	return err
}

type statusVerb struct {
	cli.Output
	Nodes []string `arg:"" name:"node" optional:"" complete:"node" help:"Show only these nodes."`
	cli.Except
}

// Run prints the status of the nodes. The exit code is 3 if a node, or the daemon of this server,
// needs attention.
func (v *statusVerb) Run(c *cli.Context, server anyServer) error {
	rows, err := nodestatus.Collect(c, server.Server)
	if err != nil {
		return err
	}
	if selection := (cluster.Selection{Include: v.Nodes, Exclude: v.Exclude}); !selection.IsZero() {
		f, err := entries.LoadFleet(c, server.Server, selection)
		if err != nil {
			return err
		}
		rows = slices.DeleteFunc(rows, func(r nodestatus.Row) bool {
			return !slices.ContainsFunc(f.Nodes, func(n cluster.Node) bool { return n.Name == r.Name })
		})
	}
	return view.Nodes(c, server.Server, v.Output, rows)
}
