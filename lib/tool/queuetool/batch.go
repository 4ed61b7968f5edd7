package queuetool

import (
	"fmt"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// batch is a list of entries for the same nodes, which are queued together or not at all.
type batch struct {
	ctx     *cli.Context
	server  *local.Server
	targets queue.Targets
	nodes   []cluster.Node // the members among the targets, as state.Store.Positions has them
	drafts  []state.Draft
	voids   []state.Draft     // appended after the entries, in the same transaction
	retry   map[string]uint64 // halted nodes that try their entry again afterwards, by ID
	remarks []string          // printed after the numbers
	quiet   bool              // only warnings are printed
	first   queue.OpID        // once it is queued
}

func newBatch(c *cli.Context, server *local.Server, r *targetFlags) (*batch, error) {
	members, err := server.Store.Positions(c)
	if err != nil {
		return nil, err
	}
	b := &batch{ctx: c, server: server}
	b.targets, b.nodes, err = r.targets(members)
	return b, err
}

func (b *batch) add(command *queue.Command) error {
	body, err := command.Encode()
	b.drafts = append(b.drafts, state.Draft{Kind: queue.KindCommand, Targets: b.targets, Body: body, Sensitive: command.Sensitive})
	return err
}

// queue appends the entries to the log in one transaction, and prints their numbers. With --wait, it then
// waits until the nodes have done the last one.
func (b *batch) queue(w waitFlags, asJSON bool) error {
	first, err := b.server.Store.Append(b.ctx, slices.Concat(b.drafts, b.voids)...)
	if err != nil {
		return err
	}
	b.first = first
	if len(b.retry) > 0 {
		if err := b.server.Store.Retry(b.ctx, b.retry, b.ctx.Now()); err != nil {
			b.ctx.Warnf("the halted nodes will only retry at their usual time: %v", err)
		}
	}
	b.server.Poke()
	numbers := fmt.Sprint(first.Seq)
	last := first.Seq + uint64(len(b.drafts)) - 1
	if last > first.Seq {
		numbers = fmt.Sprintf("%d-%d", first.Seq, last)
	}
	// Print the note first: the reader of standard output may be gone.
	b.announce("queued as " + numbers)
	switch {
	case asJSON:
		table := cli.Table[*batch]{Singular: "queued", Columns: []cli.Column[*batch]{
			{Name: "first", Value: func(b *batch) any { return cli.ID(b.first.Seq) }},
			{Name: "last", Value: func(*batch) any { return cli.ID(last) }},
			{Name: "count", Value: func(b *batch) any { return len(b.drafts) }},
			{Name: "epoch", Value: func(b *batch) any { return cli.ID(b.first.Epoch) }},
			{Name: "nodes", Value: func(b *batch) any { return lists.Map(b.nodes, nameOf) }},
			{Name: "baseline", Value: func(b *batch) any { return b.targets.Scope == queue.ScopeBaseline }},
		}}
		err = table.Show(b.ctx, cli.Output{JSON: true}, b)
	case !w.Text && !b.quiet && !b.ctx.IsTerminal(b.ctx.Stdout): // the note is enough for people
		err = b.ctx.Printf("%s\n", numbers)
	}
	if err != nil { // not wrapped: a closed pipe otherwise counts as success
		return fault.Hint(fault.New(fault.Failed, "queued as %s, but cannot print the number: standard output: %v", numbers, withoutPath(err)),
			"do not queue it again; iwx-queue show %d", first.Seq)
	}
	return w.waitRun(b.ctx, b.server, first.Seq, last, b.targets)
}

// announce prints what was queued, and for which nodes.
func (b *batch) announce(what string) {
	switch {
	case b.quiet:
		b.remarks = nil
	case b.targets.Scope == queue.ScopeBaseline && len(b.nodes) == 0:
		b.ctx.Notef("%s for nodes that join later", what)
	case b.targets.Scope == queue.ScopeBaseline:
		b.ctx.Notef("%s for %s%s, and those that join later", what, countNodes(len(b.nodes)), atATime(b.targets))
	case len(b.nodes) > 0:
		b.ctx.Notef("%s for %s%s", what, countNodes(len(b.nodes)), atATime(b.targets))
	default:
		b.ctx.Notef("%s", what)
		b.ctx.Warnf("there are no nodes yet, and nodes that join later will not replay it")
		b.ctx.Notef("hint: to include future nodes, queue it again with --baseline")
	}
	for _, remark := range b.remarks {
		b.ctx.Notef("%s", remark)
	}
	if len(b.nodes) > 0 {
		b.server.WarnIfDown(idle)
	}
}
