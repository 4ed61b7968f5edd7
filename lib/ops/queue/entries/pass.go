package entries

import (
	"context"
	"fmt"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// PassOptions say which entries the nodes pass without running them.
type PassOptions struct {
	Nodes  cluster.Selection
	Entry  string            // an entry or a range; "" means those at which the nodes have halted
	As     queue.Disposition // queue.Skipped or queue.Completed
	Reason string            // for the log
	Yes    bool              // do not ask
}

// Pass lets servers continue without running some entries, as iwx-queue skip and done do. After a confirmation, it writes
// the void records for that.
func Pass(ctx context.Context, server *local.Server, o PassOptions) error {
	nodes, names, err := o.selectEntries(ctx, server)
	if err != nil {
		return err
	}
	owed, err := owedByManager(ctx, server, nodes)
	if err != nil {
		return err
	}
	var list []Voiding
	var remarks []error
	for _, name := range names {
		one, leftOut, err := o.plan(ctx, server, name, nodes, owed)
		if err != nil {
			return err
		}
		remarks = append(remarks, leftOut...)
		if one.Nodes != nil {
			list = append(list, one)
		}
	}
	if len(names) == 1 && len(nodes) == 1 && remarks != nil {
		return remarks[0]
	}
	for _, remark := range remarks[:min(len(remarks), maxRemarks)] {
		server.Notef("%v", remark)
	}
	if list == nil {
		return nil
	}
	if err := o.confirm(server, list); err != nil {
		return err
	}
	if err := appendVoids(ctx, server, list, o.As, o.Reason); err != nil {
		return err
	}
	o.report(server, list)
	return strikeFromBacklog(ctx, server.Store, server.Identity.NodeID, list)
}

// selectEntries returns the servers and the entries that the options name.
func (o PassOptions) selectEntries(ctx context.Context, server *local.Server) ([]cluster.Node, []Name, error) {
	nodes, err := SelectServers(ctx, server, o.Nodes)
	if err != nil {
		return nil, nil, err
	}
	if o.Entry == "" {
		return haltsOf(nodes, o.Nodes)
	}
	names, err := Find(ctx, server, o.Entry)
	if err != nil {
		return nil, nil, err
	}
	if names[0].Held != 0 {
		return nil, nil, fault.Hint(fault.New(fault.Failed, "%s is held: it is not queued for any node yet", o.Entry),
			"iwx-queue cancel %s", o.Entry)
	}
	return nodes, names, nil
}

// haltsOf returns the halted ones of the selected nodes, and the entries at which they have halted.
func haltsOf(nodes []cluster.Node, selection cluster.Selection) ([]cluster.Node, []Name, error) {
	for _, n := range nodes {
		if n.Membership == cluster.Managing {
			return nil, nil, fault.Hint(fault.New(fault.Usage, "%s is a manager, which does not halt: name the entry too", n.Name),
				"to find it: iwx-queue catch-up --dry-run, or iwx-queue list --baseline")
		}
	}
	halted, err := haltedAmong(nodes, selection)
	if err != nil {
		return nil, nil, err
	}
	var names []Name
	for _, seq := range lists.Unique(HaltingEntries(halted)) {
		names = append(names, Name{Seq: seq})
	}
	return halted, names, nil
}

// plan returns the void record of one entry for those of the servers that need it, and why it leaves out others. owed
// has the entries that this manager has yet to run.
func (o PassOptions) plan(ctx context.Context, server *local.Server, name Name, nodes []cluster.Node,
	owed map[uint64]bool,
) (one Voiding, leftOut []error, err error) {
	find := FindCommand
	if o.Entry == "" {
		find = FindRecord
	}
	r, targets, err := find(ctx, server, name)
	if err != nil {
		return one, nil, err
	}
	voids, err := server.Store.Voids(ctx, r.Seq, r.Seq)
	if err != nil {
		return one, nil, err
	}
	one = Voiding{Seq: r.Seq, Line: CommandLine(r.Body)}
	for _, n := range nodes {
		void := await.VoidOf(voids, n.ID)
		isManager := n.ID == server.Identity.NodeID
		switch {
		case o.Entry == "" && n.Status.Blocked.Seq != r.Seq:
		case !targets.Include(n.ID, n.Start, r.Seq):
			leftOut = append(leftOut, fault.New(fault.Failed, "entry %d is not for node %s", r.Seq, n.Name))
		case void != nil:
			server.Notef("entry %d is already %s on %s, %s", r.Seq, void.Disposition, n.Name, DescribeVoid(void))
		case isManager && !owed[r.Seq]:
			remark := fault.New(fault.Failed, "entry %d is not one that the manager %s has yet to run", r.Seq, n.Name)
			leftOut = append(leftOut, fault.Hint(remark, "iwx-queue show %d", r.Seq))
		case n.Settled(r.Seq):
			remark := fault.New(fault.Failed, "node %s has already finished entry %d", n.Name, r.Seq)
			leftOut = append(leftOut, fault.Hint(remark, "iwx-queue show %d", r.Seq))
		default:
			one.Nodes = append(one.Nodes, n)
		}
	}
	one.Targets = queue.Nodes(lists.Map(one.Nodes, NodeID)...)
	return one, leftOut, nil
}

// confirm asks whether to write the void records.
func (o PassOptions) confirm(server *local.Server, list []Voiding) error {
	verb := "skip"
	if o.As == queue.Completed {
		verb = "mark as done"
	}
	entries, affected := DescribeVoidings(list)
	if len(list) == 1 && len(affected) == 1 {
		return o.ask(server, &affected[0], &list[0], verb)
	}
	return server.Confirm(o.Yes, "%s %s on %s?", verb, entries, NameList(affected))
}

// report says what the void records have changed.
func (o PassOptions) report(server *local.Server, list []Voiding) {
	entries, affected := DescribeVoidings(list)
	server.Notef("marked %s as %s on %s", entries, o.As, NameList(affected))
	voided := map[uint64]bool{}
	for _, one := range list {
		voided[one.Seq] = true
	}
	for _, n := range affected {
		blocked := n.Status.Blocked
		if blocked != nil && blocked.Hung != nil && voided[blocked.Seq] {
			server.Notef("%s will continue once the unkillable process has exited: "+
				"free the resource it is waiting for, or reboot the server", n.Name)
		}
	}
}

// ask shows the entry and its state on the node, and asks for confirmation.
func (o PassOptions) ask(server *local.Server, n *cluster.Node, one *Voiding, verb string) error {
	if o.Yes {
		return nil
	}
	server.Notef("entry %d: %s", one.Seq, one.Line)
	if b := n.Status.Blocked; b != nil && b.Seq == one.Seq && b.Hung != nil {
		server.Notef("on %s it is stuck: %s", n.Name, b.Reason(server.Now()))
	} else if b != nil && b.Seq == one.Seq {
		times := "once"
		if b.Attempts != 1 {
			times = fmt.Sprintf("%d times", b.Attempts)
		}
		server.Notef("on %s it failed %s, most recently with: %s", n.Name, times, b.Error)
	}
	if n.Status.Running == one.Seq {
		server.Notef("%s is running it now; if it succeeds, it will count as done", n.Name)
	}
	return server.Ask("%s entry %d on %s?", verb, one.Seq, n.Name)
}
