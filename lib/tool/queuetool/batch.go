package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// queueBatch queues the entries and prints their numbers. With --wait, it then waits until the nodes have done the last one.
func queueBatch(c *cli.Context, b *entries.Batch, w waitFlags, asJSON bool) error {
	if err := announceBatch(c, b, w, asJSON); err != nil {
		return err
	}
	return w.waitRun(c, b.Server, b.First.Seq, b.Last(), b.Targets)
}

// announceBatch is queueBatch without the wait.
func announceBatch(c *cli.Context, b *entries.Batch, w waitFlags, asJSON bool) error {
	// This prints a note first, since the reader of standard output may be gone.
	err := b.Queue(c)
	if err != nil {
		return err
	}
	switch {
	case asJSON:
		table := cli.Table[*entries.Batch]{Singular: "queued", Columns: []cli.Column[*entries.Batch]{
			{Name: "first", Value: func(b *entries.Batch) any { return cli.ID(b.First.Seq) }},
			{Name: "last", Value: func(*entries.Batch) any { return cli.ID(b.Last()) }},
			{Name: "count", Value: func(b *entries.Batch) any { return len(b.Drafts) }},
			{Name: "epoch", Value: func(b *entries.Batch) any { return cli.ID(b.First.Epoch) }},
			{Name: "nodes", Value: func(b *entries.Batch) any { return lists.Map(b.Nodes, entries.NodeName) }},
			{Name: "baseline", Value: func(b *entries.Batch) any { return b.Targets.Scope == queue.ScopeBaseline }},
		}}
		err = table.Show(c, cli.Output{JSON: true}, b)
	case !w.Text && !b.Quiet && !c.IsTerminal(c.Stdout): // the note is enough for people
		err = c.Printf("%s\n", b.Numbers())
	}
	if err != nil { // not wrapped: a closed pipe otherwise counts as success
		return fault.Hint(fault.New(fault.Failed, "queued as %s, but cannot print the number: standard output: %v", b.Numbers(), withoutPath(err)),
			"do not queue it again; iwx-queue show %d", b.First.Seq)
	}
	return nil
}
