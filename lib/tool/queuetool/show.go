package queuetool

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/pushes"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/state"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/tool/view"
)

type showVerb struct {
	Entry string `arg:"" complete:"entry" help:"Entry to show, such as 42, 42-45, h1 or 1:42."`
	Text  bool   `name:"output" help:"Show the output on every node, even while the command runs, not just where it failed."`
	cli.Output
}

// shown is an entry in the output of show.
type shown struct {
	record  *queue.Record  // nil: held
	command *queue.Command // nil: not kept here, or erased
	stub    *queue.Command // who queued an erased entry, and when; nil if unknown
	name    string
	line    string // the command on one line
	state   human.Mark
	targets string
	done    int
	total   int
	void    *state.Void // for every node
	held    *state.Held
	nodes   []replayed
}

// showTable returns the columns of an entry.
func showTable() cli.Table[shown] {
	ofCommand := func(value func(*queue.Command) any) func(shown) any {
		return func(s shown) any { return view.UnlessNil(s.command, value) }
	}
	return cli.Table[shown]{Singular: "entry", Plural: "entries", Columns: []cli.Column[shown]{
		{Name: "entry", Value: func(s shown) any { return s.name }},
		{Name: "command", Value: func(s shown) any { return s.line }},
		{Name: "state", Value: func(s shown) any { return s.state }},
		{Name: "nodes_done", Value: func(s shown) any { return cli.Fraction{Done: uint64(s.done), Total: uint64(s.total)} }},
		{Name: "for", Value: func(s shown) any { return s.targets }},
		{Name: "queued", Value: func(s shown) any {
			return view.UnlessNil(cmp.Or(s.command, s.stub), func(q *queue.Command) any { return cli.Date(q.QueuedAt) })
		}},
		{Name: "by", Value: func(s shown) any {
			return view.UnlessNil(cmp.Or(s.command, s.stub), func(q *queue.Command) any { return q.QueuedBy })
		}},
		{Name: "user", Value: ofCommand(func(q *queue.Command) any { return q.User })},
		{Name: "cwd", Value: ofCommand(func(q *queue.Command) any { return q.Dir })},
		{Name: "umask", Value: ofCommand(func(q *queue.Command) any { return fmt.Sprintf("%04o", q.Umask) })},
		{Name: "env", Value: ofCommand(func(q *queue.Command) any {
			if q.Sensitive && len(q.Environment()) > 0 {
				return "(sensitive)"
			}
			return lists.Map(q.Environment(), queue.Quote)
		})},
		{Name: "stdin_bytes", Value: ofCommand(func(q *queue.Command) any {
			if q.Stdin == nil {
				return nil
			}
			return cli.Bytes(len(q.Stdin))
		})},
		{Name: "timeout", Value: ofCommand(func(q *queue.Command) any {
			if q.Timeout == 0 {
				return "none"
			}
			return q.Timeout
		})},
		{Name: "rerun", Value: ofCommand(func(q *queue.Command) any { return q.Rerun })},
		{Name: "cancelled", Value: func(s shown) any {
			return view.UnlessNil(s.void, func(v *state.Void) any { return entries.DescribeVoid(v) })
		}},
		{Name: "epoch", Value: func(s shown) any { return view.UnlessNil(s.record, func(r *queue.Record) any { return r.Epoch }) }},
		{Name: "hash", Value: func(s shown) any {
			return view.UnlessNil(s.record, func(r *queue.Record) any { return r.Hash.String() })
		}},
	}}
}

// Run shows the entries, and their state and output on each node.
func (v *showVerb) Run(c *cli.Context, server anyServer) error {
	f, err := entries.LoadFleet(c, server.Server, cluster.Selection{})
	if err != nil {
		return err
	}
	names, err := server.NodeNames(c)
	if err != nil {
		return err
	}
	selected, err := entries.Find(c, server.Server, v.Entry)
	if err != nil {
		return err
	}
	w := &entryPrinter{showVerb: v, ctx: c, server: server.Server, fleet: f, names: names, table: v.table()}
	if selected[0].Held == 0 {
		return entries.EachDetail(c, server.Server, selected, w.entry)
	}
	for _, name := range selected {
		if err := w.held(name.Held); err != nil {
			return err
		}
	}
	return nil
}

// entryPrinter prints entries, and holds what is the same for all of a range.
type entryPrinter struct {
	*showVerb
	ctx    *cli.Context
	server *local.Server
	fleet  *entries.Fleet
	names  map[string]string // of the servers, by ID
	table  cli.Table[shown]

	hasPrinted bool
}

// entry shows an entry of the log.
func (v *entryPrinter) entry(d *entries.Detail) error {
	r, targets, voids := d.Record, d.Targets, d.Voids
	p := v.fleet.Progress(targets, r.OpID, voids, d.Attempts)
	s := &shown{
		record: r, name: fmt.Sprint(r.Seq), state: progressMark(p, v.Output.Human()), total: p.Total, done: p.Done,
		targets: targetNames(targets, v.names), nodes: entryStates(v.fleet, r, targets, voids, d.Attempts, d.Turns, v.names),
	}
	s.command, s.line = decodeCommand(r.Body, r.Erased)
	if s.command != nil && !v.Output.Human() {
		s.line = s.command.ScriptLine()
	}
	if v.Text {
		addRunning(v.ctx, v.server, v.fleet, r, s.nodes)
	}
	if r.Erased {
		s.stub, _ = queue.DecodeCommand(r.Stub) // Not every erased entry has one.
	}
	for i := range voids {
		if voids[i].Disposition == queue.Cancelled {
			s.void = &voids[i]
		}
	}
	return v.write(s)
}

// decodeCommand returns the command in a body, and its text on one line. If it is erased or unreadable,
// the command is nil and the text says why.
func decodeCommand(body []byte, erased bool) (*queue.Command, string) {
	if erased {
		return nil, "(erased: all nodes have run it)"
	}
	command, err := queue.DecodeCommand(body)
	if err != nil {
		return nil, entries.CommandLine(body) // It describes the error.
	}
	return command, command.String()
}

// held shows a held command.
func (v *entryPrinter) held(id int64) error {
	h, err := entries.FindHeld(v.ctx, v.server, id)
	if err != nil {
		return err
	}
	s := &shown{name: entries.HeldName(id), state: heldState(h), targets: targetNames(h.Targets, v.names), held: h}
	s.total = v.fleet.Progress(h.Targets, queue.OpID{Seq: entries.Unnumbered}, nil, nil).Total
	s.command, s.line = decodeCommand(h.Body, false)
	return v.write(s)
}

// hasNodeTable reports whether the nodes get a table of their own below the entry, in place of a column.
func (v *showVerb) hasNodeTable() bool { return v.Output.Human() && v.Output.Columns == nil }

// table returns the columns of an entry for the chosen form of output.
func (v *showVerb) table() cli.Table[shown] {
	table := showTable()
	if !v.hasNodeTable() {
		table.Columns = append(table.Columns, cli.Column[shown]{Name: "replays", Value: func(s shown) any { return replays(s.nodes) }})
	}
	table.Columns = append(table.Columns, cli.Column[shown]{Name: "old_files", Value: func(s shown) any {
		if s.record == nil || s.command == nil || !s.command.IsPush() {
			return nil
		}
		return pushes.KeptIn(s.record.OpID)
	}})
	return table
}

// replayTable returns the columns of the table of nodes.
func replayTable() cli.Table[replayed] {
	return cli.Table[replayed]{Singular: "node", Plural: "nodes", Columns: []cli.Column[replayed]{
		{Name: "node", Value: func(p replayed) any { return p.Node }},
		{Name: "state", Value: func(p replayed) any { return p.mark }},
		{Name: "attempts", Value: func(p replayed) any { return p.Attempts }},
		{Name: "exit", Value: func(p replayed) any { return pointed(p.Exit) }},
		{Name: "ended", Value: func(p replayed) any { return pointed(p.Ended) }},
		{Name: "next_retry", Value: func(p replayed) any { return pointed(p.RetryAt) }},
		{Name: "remark", Value: func(p replayed) any {
			if p.Said == "" && p.blocked.WillNotHeal {
				return p.Error + " (needs manual intervention)"
			}
			return cmp.Or(p.Said, p.Error, p.Note)
		}, Wrap: true},
	}}
}

// write prints the entry, for people with a table of the nodes below it, in JSON with a list of
// them.
func (v *entryPrinter) write(s *shown) error {
	c := v.ctx
	if v.hasPrinted && v.Output.Human() {
		c.Printf("\n")
	}
	v.hasPrinted = true
	if !v.hasNodeTable() {
		if v.Text && (!v.Output.JSON || v.Output.Columns != nil && !slices.Contains(v.Output.Columns, "replays")) {
			c.Warnf("the output is not among these columns; for scripts, use --json without -o")
		}
		return v.table.Show(c, v.Output, *s)
	}
	if err := v.table.Show(c, v.Output, *s); err != nil {
		return err
	}
	if len(s.nodes) > 0 {
		c.Printf("\n")
		nodes := replayTable()
		if err := nodes.Write(c, cli.Output{Exact: v.Output.Exact}, s.nodes); err != nil {
			return err
		}
	}
	if err := printAttempts(c, s.nodes, v.Text); err != nil {
		return err
	}
	if s.held != nil && !held.IsRunning(s.held) {
		c.Hint(heldHint(s.held))
	}
	return nil
}

// replayed is the state of an entry on one node.
type replayed struct {
	Node     string          `json:"node"`
	State    string          `json:"state"`
	Attempts int             `json:"attempts"`
	Exit     *int            `json:"exit"`
	Error    string          `json:"error"`
	Note     string          `json:"note"`
	Ended    *time.Time      `json:"ended"`
	RetryAt  *time.Time      `json:"next_retry"`
	Said     string          `json:"said"` // who skipped it, or what its turn waits for
	Stdout   *string         `json:"stdout,omitempty"`
	Stderr   *string         `json:"stderr,omitempty"`
	mark     human.Mark      // State, coloured
	last     *tried          // the last attempt, nil: none is known
	running  *attempt.SoFar  // nil unless it runs, and its output was asked for
	blocked  cluster.Blocked // zero: it is not halted here
}

// entryStates returns the state of the entry r on each target node, then on the other nodes that have
// tried it, such as former ones. attempts has the last attempt of each node, turns their progress in a
// rolling entry, and names their names by id.
func entryStates(f *entries.Fleet, r *queue.Record, t queue.Targets, voids []state.Void, attempts []state.Attempt, turns []cluster.Turn, names map[string]string) []replayed {
	last := map[string]*tried{}
	for _, a := range attempts {
		last[a.Node] = &tried{Attempt: a, node: names[a.Node]}
	}
	var list []replayed
	for _, n := range f.Recipients(t, r.OpID) {
		p := newReplayed(n, r.Seq, await.VoidOf(voids, n.ID), last[n.ID])
		if t.Rolling > 0 && n.Start <= r.Seq {
			// Add the progress of the node's turn.
			turn := cmp.Or(lists.Find(turns, func(t cluster.Turn) bool { return t.Node == n.ID }), &cluster.Turn{})
			switch {
			case p.mark.Text == waits && turn.Stage == cluster.Draining:
				p.mark.Text = "draining"
			case p.mark.Text == waits:
				p.mark.Text += " its turn"
			case turn.Stage == cluster.Returning:
				p.Said = cmp.Or(p.Said, "not yet receiving new connections")
			}
			if turn.Stage == cluster.Begun && len(turn.OpenConnections) > 0 {
				p.Said = cmp.Or(p.Said, "started before its connections had closed: "+strings.Join(turn.OpenConnections, ", "))
			}
		}
		list = append(list, p)
		delete(last, n.ID)
	}
	for _, n := range f.OtherManagers(t, r.OpID, voids) {
		list = append(list, newReplayed(n, r.Seq, await.VoidOf(voids, n.ID), last[n.ID]))
		delete(last, n.ID)
	}
	members := len(list)
	for _, a := range last {
		list = append(list, replayed{Node: a.node, mark: a.outcome(), last: a})
	}
	slices.SortFunc(list[members:], func(a, b replayed) int { return strings.Compare(a.Node, b.Node) })
	for i := range list {
		list[i].fillJSON()
	}
	return list
}

// waits is the state of an entry that a node has not begun.
const waits = "waiting"

// newReplayed returns the state of entry seq on a node. void is the record that skips, completes or
// cancels it there, and last the node's last attempt; both may be nil. If the node has run the entry, a
// later void record does not change its state.
func newReplayed(n *cluster.Node, seq uint64, void *state.Void, last *tried) replayed {
	p := replayed{Node: n.Name, last: last}
	blocked := n.Status.Blocked
	var latest *state.Attempt
	if last != nil {
		latest = &last.Attempt
	}
	switch {
	case n.Settled(seq) && entries.HasReplayed(n, void, latest):
		p.mark = human.Mark{Text: "done", Level: human.Good}
	case void != nil && n.Status.Running == seq:
		p.mark = human.Mark{Text: "running, then " + string(void.Disposition), Level: human.Warn}
	case void != nil:
		p.mark = human.Mark{Text: string(void.Disposition), Level: human.Warn}
	case n.Status.Running == seq && (blocked == nil || blocked.Hung == nil):
		p.mark = human.Mark{Text: "running"}
		if n.StopSeq == seq {
			p.Said = "being stopped by " + n.StopBy
		}
	case blocked != nil && blocked.Seq == seq && blocked.Attempts > 0:
		p.mark, p.blocked = human.Mark{Text: cluster.StateHalted, Level: human.Bad}, *blocked
		if n.Status.State == cluster.StateUnknown {
			p.mark.Text = cluster.StateUnknown
		}
	case n.Membership == cluster.Managing && last != nil && last.failure() != "": // A manager does not halt.
		p.mark = last.outcome()
	default:
		p.mark = human.Mark{Text: waits}
	}
	if void != nil {
		p.Said = entries.DescribeVoid(void)
	}
	return p
}

// fillJSON sets the exported fields, which JSON shows, from the state, the halt and the last attempt.
func (p *replayed) fillJSON() {
	p.State, p.RetryAt = p.mark.Text, moment(p.blocked.RetryAt)
	p.Attempts, p.Error = p.blocked.Attempts, p.blocked.Error
	if p.last == nil {
		return
	}
	p.Note = p.last.Note
	p.Attempts, p.Ended = max(p.Attempts, p.last.Attempt.Attempt.Attempt), moment(p.last.Ended)
	if p.Error == "" {
		p.Error = p.last.failure()
	}
	if code, ended := p.last.exitCode().(int); ended {
		p.Exit = &code
	}
	stdout, stderr := p.last.Stdout.String(), p.last.Stderr.String()
	p.Stdout, p.Stderr = &stdout, &stderr
}

// replays is the state of an entry on each node. JSON has all of it, a column only the states.
type replays []replayed

// String returns "web1:done,web2:halted".
func (list replays) String() string {
	return lists.Join(list, ",", func(p replayed) string { return p.Node + ":" + p.State })
}

// moment returns a time of a message, nil for 0.
func moment(ms int64) *time.Time {
	if ms == 0 {
		return nil
	}
	t := time.UnixMilli(ms).UTC()
	return &t
}

func pointed[T any](v *T) any { return view.UnlessNil(v, func(v *T) any { return *v }) }

// indented returns an output below its name, "" if there is none. The output of a sensitive command
// is not kept, nor one for which the disk had no room.
func indented(name string, o cluster.Output) human.Text {
	if o.Size == 0 {
		return ""
	}
	if len(o.Head)+len(o.Tail) == 0 {
		return human.Text(fmt.Sprintf("  %s: %s bytes, not kept\n", name, human.Size(o.Size)))
	}
	var b strings.Builder
	b.WriteString("  " + name + "\n")
	for line := range strings.Lines(o.String()) {
		b.WriteString("    " + strings.TrimRight(line, "\n") + "\n")
	}
	return human.Text(b.String())
}
