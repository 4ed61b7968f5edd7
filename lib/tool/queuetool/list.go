package queuetool

import (
	"fmt"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

type listVerb struct {
	All   bool     `help:"List all entries."`
	Limit *int     `placeholder:"N" min:"1" help:"Maximum number of entries (default: 20, or all with --pending, --failed, --baseline, -H, -p or --json)."`
	Node  []string `short:"n" sep:"none" placeholder:"NODES" complete:"node" help:"List only entries for these nodes."`
	cli.Except
	Failed   bool `xor:"which" help:"List only entries on which a node has halted."`
	Pending  bool `xor:"which" help:"List only entries that at least one node has not finished."`
	Baseline bool `xor:"which" help:"List only the baseline: the entries that a new node replays."`
	cli.Output
}

// listed is a row of the list.
type listed struct {
	name    string
	epoch   uint64
	state   human.Mark
	halted  []string
	total   int
	done    int
	at      time.Time
	by      string
	command string
}

// Run lists the newest entries, after older ones at which a node halts; or with --failed or
// --pending only such entries. Held commands come last, except with --failed.
func (v *listVerb) Run(c *cli.Context, server anyServer) error {
	selection := cluster.Selection{Include: v.Node, Exclude: v.Exclude}
	f, err := entries.LoadFleet(c, server.Server, selection)
	if err != nil {
		return err
	}
	l := &lister{
		ctx: c, server: server.Server, fleet: f, people: v.Output.Human(),
		all: server.IsManager() && selection.IsZero()}
	table := cli.Table[listed]{Singular: "entry", Plural: "entries", Columns: []cli.Column[listed]{
		{Name: "entry", Value: func(l listed) any { return l.name }},
		{Name: "state", Value: func(l listed) any { return l.state }},
		{Name: "nodes", Value: func(l listed) any { return cli.Fraction{Done: uint64(l.done), Total: uint64(l.total)} }},
		{Name: "queued", Head: "AGE", Value: func(l listed) any { return l.at }},
		{Name: "by", Value: func(l listed) any { return l.by }, OmitIfNarrow: true},
		{Name: "command", Value: func(l listed) any { return l.command }, Truncate: true},
		{Name: "halted_on", Value: func(l listed) any { return l.halted }, Detail: true},
		{Name: "epoch", Value: func(l listed) any { return l.epoch }, Detail: true},
	}}
	err = table.WriteEach(c, v.Output, func(print func(listed) error) error {
		l.print = print
		return l.fill(v)
	})
	if err != nil {
		return err
	}
	if v.Output.Human() && l.older {
		c.Notef("hint: older entries are also pending: iwx-queue list --pending")
	}
	if v.Output.Human() && l.cutShort != nil {
		c.Hint(heldHint(l.cutShort))
	}
	command := "iwx-queue list --all"
	if v.Pending {
		command = "iwx-queue list --pending"
	}
	if v.Baseline {
		command = "iwx-queue list --baseline"
	}
	if !selection.IsZero() {
		command += " --node " + lists.Join(f.Nodes, ",", entries.NodeName)
	}
	v.Output.LeftOut(c, l.left, command)
	return nil
}

// lister prints the rows of the list.
type lister struct {
	print  func(listed) error
	ctx    *cli.Context
	server *local.Server
	fleet  *entries.Fleet
	people bool
	all    bool                    // also entries for former nodes
	voids  map[uint64][]state.Void // by the entry that they name

	rows     int         // printed
	older    bool        // there are pending entries before the oldest row
	left     int         // the number of entries that the limit leaves out
	cutShort *state.Held // the first held command whose run was cut short; nil: none
}

// fill prints the entries that the flags select, then the held commands. It sets l.left, l.older and
// l.cutShort for the hints below the table. The log can have hundreds of thousands of entries, so it keeps
// them in memory only if there is a limit.
func (l *lister) fill(v *listVerb) error {
	voids, err := l.server.Store.Voids(l.ctx, 1, l.fleet.Head)
	if err != nil {
		return err
	}
	l.voids = lists.Group(voids, func(v state.Void) uint64 { return v.Seq })
	limit := v.Output.Limit(v.Limit, 20)
	if v.All || (v.Pending || v.Baseline) && v.Limit == nil {
		limit = 0
	}
	switch {
	case v.Failed:
		return l.printNumbers(entries.HaltingEntries(l.fleet.Nodes))
	case v.Baseline:
		superseded, err := l.server.Store.Superseded(l.ctx)
		if err != nil {
			return err
		}
		isNeeded := func(r *queue.Record) bool { return !superseded[r.Seq] }
		filter := state.EntryFilter{Kind: queue.KindCommand, Baseline: true, Limit: limit, Matches: isNeeded}
		if err := l.each(filter); err != nil || limit == 0 {
			return err
		}
		return l.countLeft(filter)
	case v.Pending:
		// The entries that a node has not replayed or skipped yet, the oldest first.
		pending := func(t queue.Targets, op queue.OpID) bool {
			return slices.ContainsFunc(l.fleet.Recipients(t, op), func(n *cluster.Node) bool { return !n.Settled(op.Seq) })
		}
		filter := state.EntryFilter{Kind: queue.KindCommand, After: l.fleet.LastSettled(), Limit: limit, Matches: l.matches(pending)}
		if err = l.each(filter); err == nil && limit > 0 {
			err = l.countLeft(filter)
		}
	case limit == 0:
		err = l.each(state.EntryFilter{Kind: queue.KindCommand, Matches: l.matches(l.isFor)})
	default:
		// The last entries, and before them older ones at which a node halts.
		var newest []listed
		oldestShown := uint64(0)
		filter := state.EntryFilter{Kind: queue.KindCommand, Newest: true, Limit: limit, Matches: l.matches(l.isFor)}
		err = l.server.Store.Entries(l.ctx, filter, func(r *queue.Record) error {
			row, err := l.row(r)
			newest, oldestShown = append(newest, row), r.Seq
			return err
		})
		if err == nil {
			err = l.printNumbers(slices.DeleteFunc(entries.HaltingEntries(l.fleet.Nodes), func(seq uint64) bool { return seq >= oldestShown }))
		}
		for _, row := range slices.Backward(newest) {
			if err == nil {
				err = l.put(row)
			}
		}
		l.older = oldestShown > 0 && l.fleet.LastSettled()+1 < oldestShown
		if err == nil && len(newest) == limit {
			if l.all {
				filter.Matches = nil
			}
			err = l.countLeft(filter)
		}
	}
	if err != nil {
		return err
	}

	// The held commands, which have no number yet.
	helds, err := l.server.Store.HeldCommands(l.ctx)
	for i := range helds {
		h := &helds[i]
		if !l.isFor(h.Targets, queue.OpID{Seq: entries.Unnumbered}) {
			continue
		}
		row := listed{name: entries.HeldName(h.ID), state: heldState(h), at: h.At, command: entries.CommandLine(h.Body)}
		row.total = l.fleet.Progress(h.Targets, queue.OpID{Seq: entries.Unnumbered}, nil, nil).Total
		if command, err := queue.DecodeCommand(h.Body); err == nil {
			row.by = command.QueuedBy
		}
		if err := l.put(row); err != nil {
			return err
		}
		if l.cutShort == nil && !held.IsRunning(h) {
			l.cutShort = h
		}
	}
	return err
}

// each prints the entries that match the filter. It reads a page before it prints it, so that a slow
// reader of the output keeps no lock on the state.
func (l *lister) each(filter state.EntryFilter) error {
	const page = 1000
	limit := filter.Limit
	for {
		if filter.Limit = page; limit > 0 {
			filter.Limit = min(page, limit-l.rows)
		}
		var rows []listed
		err := l.server.Store.Entries(l.ctx, filter, func(r *queue.Record) error {
			row, err := l.row(r)
			rows, filter.After = append(rows, row), r.Seq
			return err
		})
		for _, row := range rows {
			if err == nil {
				err = l.put(row)
			}
		}
		if err != nil || len(rows) < filter.Limit || l.rows == limit {
			return err
		}
	}
}

// printNumbers prints the entries with these numbers, in ascending order and each once.
func (l *lister) printNumbers(seqs []uint64) error {
	for _, seq := range lists.Unique(seqs) {
		r, err := l.server.Store.Record(l.ctx, seq)
		if err != nil {
			return err
		}
		row, err := l.row(r)
		if err == nil {
			err = l.put(row)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// countLeft counts the entries that match the filter and are not listed.
func (l *lister) countLeft(filter state.EntryFilter) error {
	n, err := l.server.Store.CountEntries(l.ctx, filter)
	l.left = n - l.rows
	return err
}

func (l *lister) isFor(t queue.Targets, op queue.OpID) bool {
	return l.all || len(l.fleet.Recipients(t, op)) > 0
}

func (l *lister) matches(wanted func(queue.Targets, queue.OpID) bool) func(*queue.Record) bool {
	return func(r *queue.Record) bool {
		targets, err := queue.DecodeTargets(r.Targets)
		return err != nil || wanted(targets, r.OpID)
	}
}

func (l *lister) put(row listed) error {
	l.rows++
	return l.print(row)
}

// row returns the table row for a command in the log, with the progress of its nodes.
func (l *lister) row(r *queue.Record) (row listed, err error) {
	targets, err := queue.DecodeTargets(r.Targets)
	if err != nil {
		return row, fmt.Errorf("entry %d: %w", r.Seq, err)
	}
	voids := l.voids[r.Seq]
	var attempts []state.Attempt
	if len(voids) > 0 {
		if attempts, err = l.server.Store.LastAttempts(l.ctx, r.OpID); err != nil {
			return row, err
		}
	}
	p := l.fleet.Progress(targets, r.OpID, voids, attempts)
	row = listed{
		name: fmt.Sprint(r.Seq), epoch: r.Epoch, state: progressMark(p, l.people),
		halted: slices.Concat(p.Halted, p.Unknown), total: p.Total, done: p.Done, command: entries.CommandLineFor(r.Body, l.people),
	}
	// At most one of body and stub is set.
	if command, err := queue.DecodeCommand(slices.Concat(r.Body, r.Stub)); err == nil {
		row.at, row.by = command.QueuedAt, command.QueuedBy
	}
	return row, nil
}
