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
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
	"iwx/lib/tool/view"
)

type waitVerb struct {
	Entry   string        `arg:"" optional:"" complete:"entry" help:"Entry or range to wait for (default: everything queued so far)."`
	Timeout time.Duration `placeholder:"TIME" name:"wait-timeout" aliases:"timeout" help:"Maximum time to wait; the nodes continue regardless."`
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
	server.WarnIfDown(idle)
	w := await.Flags{Asked: true, Timeout: v.Timeout, Patient: v.Text}
	if v.Entry == "" {
		last, err := server.Store.LastEntry(c)
		if err != nil {
			return err
		}
		return w.Settle(c, server, last, queue.Targets{Scope: queue.ScopeBaseline})
	}
	names, err := findEntries(c, server, v.Entry)
	if err != nil {
		return err
	}
	if names[0].held != 0 {
		return fault.Hint(fault.New(fault.Failed, "%s is held: it is not queued for any node yet", v.Entry), "iwx-queue release %s", v.Entry)
	}
	err = v.waitFor(c, server, w, names)
	for _, name := range names {
		if v.Text && c.Err() == nil {
			err = cmp.Or(err, printOutput(c, server, name.seq, nil, len(names) > 1))
		}
	}
	return err
}

// waitFor waits for the entries, with one time limit for all.
func (v *waitVerb) waitFor(c *cli.Context, server *local.Server, w await.Flags, names []entryName) error {
	// Nodes replay in order, so the last entry for each set of nodes stands for the earlier ones.
	seen, spent := map[string]bool{}, wait.Stopwatch()
	for _, name := range slices.Backward(names) {
		r, targets, err := findRecord(c, server, name)
		if err != nil {
			return err
		}
		if seen[string(r.Targets)] {
			continue
		}
		if len(seen) > 0 && v.Timeout > 0 {
			w.Timeout = max(v.Timeout-spent(), time.Millisecond)
		}
		seen[string(r.Targets)] = true
		if err := w.Settle(c, server, r.Seq, targets); err != nil {
			return err
		}
	}
	return nil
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
		f, err := loadFleet(c, server.Server, selection)
		if err != nil {
			return err
		}
		rows = slices.DeleteFunc(rows, func(r nodestatus.Row) bool {
			return !slices.ContainsFunc(f.nodes, func(n cluster.Node) bool { return n.Name == r.Name })
		})
	}
	return view.Nodes(c, server.Server, v.Output, rows)
}
