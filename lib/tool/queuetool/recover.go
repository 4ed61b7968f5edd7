package queuetool

import (
	"slices"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/catchup"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

type recoverVerb struct {
	cli.Yes
	Key    string `placeholder:"FILE" complete:"file" help:"File with the recovery key, or - for standard input (default: prompt if the key is needed)."`
	DryRun bool   `help:"Only show what would be recovered."`
}

// Run recovers the records that a restored manager has lost, from the copies that its nodes have sent. It
// does a dry run, asks for confirmation, and then puts them back into the log. A second run finds
// nothing.
func (v *recoverVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "lost entries can only be recovered on the manager")
	if err != nil {
		return err
	}
	defer catchup.Review(c, server)
	return entries.Recover(c, server, entries.RecoverOptions{
		DryRun: v.DryRun, Yes: v.Yes.Yes,
		Key:  func() (string, error) { return local.RecoveryKey(c, v.Key) },
		Show: func(plan *state.Recovery, nodes []cluster.Node) error { return printRecovery(c, plan, nodes) },
	})
}

// printRecovery lists the records that a recovery would bring back.
func printRecovery(c *cli.Context, plan *state.Recovery, nodes []cluster.Node) error {
	rows := make([]lostEntry, len(plan.Records))
	for i := range plan.Records {
		rows[i] = newLostEntry(&plan.Records[i], nodes)
		if slices.Contains(plan.Lost, plan.Records[i].Seq) {
			rows[i].what = "(lost: no reachable node has its contents)"
		}
	}
	return lostTable().Write(c, cli.Output{}, rows)
}

// lostEntry is an entry that nodes have and the manager lacks.
type lostEntry struct {
	logged
	done []string // the nodes that are done with it
}

func lostTable() cli.Table[lostEntry] {
	return cli.Table[lostEntry]{Singular: "record", Plural: "records", Columns: []cli.Column[lostEntry]{
		{Name: "entry", Value: func(a lostEntry) any { return cli.ID(a.op.Seq) }},
		{Name: "epoch", Value: func(a lostEntry) any { return a.op.Epoch }, OmitIfNarrow: true},
		{Name: "kind", Value: func(a lostEntry) any { return a.kind }},
		{Name: "done_on", Value: func(a lostEntry) any { return a.done }},
		{Name: "command", Value: func(a lostEntry) any { return a.what }, Truncate: true},
	}}
}

// newLostEntry returns the table row for a record that the manager has lost. It lists those of the nodes
// that have run the command.
func newLostEntry(r *queue.Record, nodes []cluster.Node) lostEntry {
	row := lostEntry{logged: newLogged(r, nil, nil, true)}
	targets, err := queue.DecodeTargets(r.Targets)
	for i := range nodes {
		n := &nodes[i]
		sent := n.Tail.First > 0 && n.Tail.First <= r.Seq && r.Seq <= n.Tail.Last.Seq
		if err == nil && r.Kind == queue.KindCommand && sent && n.Status.Beyond >= r.Seq && targets.Include(n.ID, n.Start, r.Seq) {
			row.done = append(row.done, n.Name)
		}
	}
	return row
}

type acceptVerb struct {
	cli.Yes
	DryRun bool     `help:"Only show what would be discarded."`
	Node   []string `arg:"" optional:"" complete:"diverged-node" help:"Node names or patterns (default: all that are diverged, rewound or have not connected since the restore)."`
	cli.Except
}

// Run gives up the entries that a restored manager has lost. After a confirmation, the nodes drop the
// records that they have beyond the manager's log, and follow that log again.
func (v *acceptVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "entries can only be discarded on the manager")
	if err != nil {
		return err
	}
	nodes, err := entries.WithLostEntries(c, server, cluster.Selection{Include: v.Node, Exclude: v.Exclude})
	if err != nil {
		return err
	}
	if len(nodes) == 0 {
		c.Notef("nothing to discard: no node has entries that the manager is missing")
		return nil
	}
	server.WarnIfDown(entries.WhileIdle)

	// Print what each node would give up.
	for i := range nodes {
		n := &nodes[i]
		records, err := server.Store.Tail(c, n.ID)
		if err != nil {
			return err
		}
		if len(records) == 0 {
			if err := c.Printf("%s has not connected since this manager was restored; it may have entries that the manager lost\n", n.Name); err != nil {
				return err
			}
			continue
		}
		rows := lists.Map(records, func(r queue.Record) lostEntry { return newLostEntry(&r, []cluster.Node{*n}) })
		c.Printf("%s has %s\n", n.Name, entries.RecordRange(records))
		if err := lostTable().Write(c, cli.Output{}, rows); err != nil {
			return err
		}
	}
	if v.DryRun {
		return nil
	}
	defer catchup.Review(c, server)
	return entries.Accept(c, server, nodes, v.Yes.Yes)
}
