package queuetool

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

type recoverVerb struct {
	cli.Yes
	Key    string `placeholder:"FILE" complete:"file" help:"File with the recovery key, or - for standard input (default: prompt if the key is needed)."`
	DryRun bool   `help:"Only show what would be recovered."`
}

// errNoKey ends a recovery that needs the recovery key: nobody is asked while others wait to
// write.
var errNoKey = errors.New("the recovery key is needed")

// Whether state.Store.Recover rolls everything back.
const (
	dryRun  = true
	forReal = false
)

// Run recovers the records that a restored manager has lost, from the copies that its nodes have sent. It
// does a dry run, asks for confirmation, and then puts them back into the log. A second run finds
// nothing.
func (v *recoverVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "lost entries can only be recovered on the manager")
	if err != nil {
		return err
	}
	nodes, err := server.Store.Statuses(c)
	if err != nil {
		return err
	}
	server.WarnIfDown(idle)
	names := map[string]string{}
	for i := range nodes {
		n := &nodes[i]
		names[n.ID] = n.Name
		switch {
		case n.QueueState() == cluster.StateUnreachable:
			c.Warnf("node %s is unreachable and may have entries that no other node has", n.Name)
		case n.Diverged() && (n.Tail.First == 0 || n.Tail.Last.Seq < n.Status.Head && !n.Tail.Accepted):
			return notSent(n)
		}
	}

	// Do a dry run. Ask for the recovery key only if it is needed, and outside the transaction.
	at, who := c.Now().UnixMilli(), server.Operator()
	var key string
	unseal := func(sealed []byte) ([]byte, error) {
		if key == "" {
			return nil, errNoKey
		}
		return statebackup.Unseal(key, sealed)
	}
	plan, err := server.Store.Recover(c, at, who, dryRun, unseal)
	if errors.Is(err, errNoKey) {
		if key, err = local.RecoveryKey(c, v.Key); err != nil {
			return err
		}
		plan, err = server.Store.Recover(c, at, who, dryRun, unseal)
	}
	if away := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.NotConnected() }); plan == nil && err == nil && away >= 0 {
		return fault.Hint(fault.New(fault.Busy, "nothing to recover yet: node %s has not connected since this manager was restored", nodes[away].Name),
			"try again once it has connected: iwx-node status\nif it is gone for good: iwx-node delete %s", nodes[away].Name)
	}
	if plan == nil && err == nil {
		c.Notef("nothing to recover: no reachable node has entries that the manager is missing")
		return nil
	}
	if plan == nil {
		return err
	}
	if plan.FirstLostChange > 0 {
		c.Warnf("sites, policies and all other state will be as they were before record %d: no reachable node has that change", plan.FirstLostChange)
		c.Notef("hint: first bring the offline nodes back, or restore a newer backup from the copies on the nodes")
	}
	// List the records for --dry-run, and also if the dry run has failed.
	if v.DryRun || err != nil {
		rows := make([]lostEntry, len(plan.Records))
		for i := range plan.Records {
			rows[i] = newLostEntry(&plan.Records[i], nodes)
			if slices.Contains(plan.Lost, plan.Records[i].Seq) {
				rows[i].what = "(lost: no reachable node has its contents)"
			}
		}
		return cmp.Or(lostTable().Write(c, cli.Output{}, rows), err)
	}
	if err := c.Confirm(v.Yes.Yes, "recover %s from %s?", recordRange(plan.Records), names[plan.Node]); err != nil {
		return err
	}

	// Put the settings back first: from then on, iwx-queued may record them again.
	if err := local.PutSettingsBack(c, server.Paths.Config, plan.Settings); err != nil {
		return err
	}
	done, err := server.Store.Recover(c, at, who, forReal, unseal)
	if err != nil || done == nil {
		return err
	}
	server.Poke()
	c.Notef("recovered %s, from %s; starting epoch %d", recordRange(done.Records), names[done.Node], done.Epoch)
	for _, seq := range done.Lost {
		c.Warnf("entry %d is lost and counts as cancelled: no reachable node has its contents", seq)
	}
	for _, id := range done.Others {
		c.Warnf("node %s has different entries and remains diverged", names[id])
		c.Notef("hint: to discard its entries: iwx-queue accept %s", names[id])
	}
	return nil
}

func notSent(n *cluster.Node) error {
	return fault.Hint(fault.New(fault.Busy, "node %s has not finished sending the entries that this manager is missing", n.Name),
		"try again in a moment, or check the journal on %[1]s: journalctl -u iwx-queued\nif it never sends them: iwx-node delete %[1]s", n.Name)
}

// recordRange is "3 records, 41-43".
func recordRange(records []queue.Record) string {
	first, last := records[0].Seq, records[len(records)-1].Seq
	if first == last {
		return fmt.Sprintf("1 record, %d", first)
	}
	return fmt.Sprintf("%d records, %d-%d", len(records), first, last)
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
	row := lostEntry{logged: newLogged(r, nil, nil)}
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
	Node   []string `arg:"" optional:"" complete:"node" help:"Node names or patterns (default: all that are diverged, rewound or have not connected since the restore)."`
	cli.Except
}

// Run gives up the entries that a restored manager has lost. After a confirmation, the nodes drop the
// records that they have beyond the manager's log, and follow that log again.
func (v *acceptVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "entries can only be discarded on the manager")
	if err != nil {
		return err
	}
	nodes, err := v.choose(c, server)
	if err != nil {
		return err
	}
	if len(nodes) == 0 {
		c.Notef("nothing to discard: no node has entries that the manager is missing")
		return nil
	}
	server.WarnIfDown(idle)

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
		c.Printf("%s has %s\n", n.Name, recordRange(records))
		if err := lostTable().Write(c, cli.Output{}, rows); err != nil {
			return err
		}
	}
	if v.DryRun {
		return nil
	}
	if err := c.Confirm(v.Yes.Yes, "discard the entries on %s that this manager is missing? Their effects will not be undone", nameList(nodes)); err != nil {
		return err
	}
	if err := server.Store.Accept(c, lists.Map(nodes, idOf), c.Now().UnixMilli(), server.Operator()); err != nil {
		return err
	}
	server.Poke()
	for i := range nodes {
		n := &nodes[i]
		if n.Tail.First == 0 {
			c.Notef("the queue continues without %s; if it has entries that the manager lost, it will drop them when it connects", n.Name)
			continue
		}
		when := ""
		if n.QueueState() == cluster.StateUnreachable {
			when = " once it is back"
		}
		c.Notef("%s will drop its entries from %d onwards and continue from there%s", n.Name, n.Tail.First, when)
	}
	return nil
}

// choose returns the named nodes, or else all, that have lost entries to give up. It fails for a node that
// has not sent them yet, and for a named node that has none.
func (v *acceptVerb) choose(c *cli.Context, server *local.Server) ([]cluster.Node, error) {
	selection := cluster.Selection{Include: v.Node, Exclude: v.Exclude}
	nodes, err := statusesOf(c, server, selection)
	var chosen []cluster.Node
	for i := range nodes {
		n := &nodes[i]
		switch {
		case n.MayHoldLostRecords():
			chosen = append(chosen, *n)
		case n.Diverged() && n.Tail.Accepted:
			c.Notef("%s is already dropping its entries", n.Name)
		case n.Diverged():
			return nil, notSent(n)
		case selection.Names(n.Name):
			return nil, fault.Hint(fault.New(fault.Failed, "node %s has nothing to discard: it is %s", n.Name, n.QueueState()), "iwx-queue status")
		}
	}
	return chosen, err
}
