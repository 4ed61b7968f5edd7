package entries

import (
	"context"
	"fmt"
	"slices"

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

// Pass lets nodes continue without running some entries, as iwx-queue skip and done do. After a confirmation, it writes
// the void records for that.
func Pass(ctx context.Context, server *local.Server, o PassOptions) error {
	verb := "skip"
	if o.As == queue.Completed {
		verb = "mark as done"
	}
	nodes, err := SelectNodes(ctx, server, o.Nodes)
	if err != nil {
		return err
	}
	var names []Name
	if o.Entry != "" {
		names, err = Find(ctx, server, o.Entry)
	} else if nodes, err = haltedAmong(nodes, o.Nodes); err == nil {
		halting := HaltingEntries(nodes)
		names = lists.Map(lists.Unique(halting), func(seq uint64) Name { return Name{Seq: seq} })
	}
	if err != nil {
		return err
	}
	if names[0].Held != 0 {
		return fault.Hint(fault.New(fault.Failed, "%s is held: it is not queued for any node yet", o.Entry), "iwx-queue cancel %s", o.Entry)
	}

	var list []Voiding
	var remarks []error
	for _, name := range names {
		one, passed, err := o.plan(ctx, server, name, nodes)
		if err != nil {
			return err
		}
		if remarks = append(remarks, passed...); one.Nodes != nil {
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
	entries, affected := DescribeVoidings(list)
	if len(list) == 1 && len(affected) == 1 {
		err = o.ask(server, &affected[0], &list[0], verb)
	} else {
		err = server.Confirm(o.Yes, "%s %s on %s?", verb, entries, NameList(affected))
	}
	if err != nil {
		return err
	}
	if err := appendVoids(ctx, server, list, o.As, o.Reason); err != nil {
		return err
	}
	server.Notef("marked %s as %s on %s", entries, o.As, NameList(affected))
	for _, one := range list {
		if one.Targets.Scope == queue.ScopeBaseline {
			server.Notef("all nodes have skipped push %d, so it is no longer in the baseline", one.Seq)
		}
	}
	for _, n := range affected {
		if b := n.Status.Blocked; b != nil && b.Hung != nil && slices.ContainsFunc(list, func(v Voiding) bool { return v.Seq == b.Seq }) {
			server.Notef("%s will continue once the unkillable process has exited: free the resource it is waiting for, or reboot the server", n.Name)
		}
	}
	return nil
}

// plan returns the void record of one entry for those of the nodes that need it, and why it passes over others.
func (o PassOptions) plan(ctx context.Context, server *local.Server, name Name, nodes []cluster.Node) (one Voiding, passed []error, err error) {
	find := FindCommand
	if o.Entry == "" {
		find = FindRecord
	}
	r, targets, err := find(ctx, server, name)
	if err != nil {
		return one, nil, err
	}
	voids, err := server.Store.Voids(ctx, r.Seq, r.Seq)
	one = Voiding{Seq: r.Seq, Line: CommandLine(r.Body)}
	for _, n := range nodes {
		switch void := await.VoidOf(voids, n.ID); {
		case o.Entry == "" && n.Status.Blocked.Seq != r.Seq:
		case !targets.Include(n.ID, n.Start, r.Seq):
			passed = append(passed, fault.New(fault.Failed, "entry %d is not for node %s", r.Seq, n.Name))
		case void != nil:
			server.Notef("entry %d is already %s on %s, %s", r.Seq, void.Disposition, n.Name, DescribeVoid(void))
		case n.Settled(r.Seq):
			passed = append(passed, fault.Hint(fault.New(fault.Failed, "node %s has already finished entry %d", n.Name, r.Seq), "iwx-queue show %d", r.Seq))
		default:
			one.Nodes = append(one.Nodes, n)
		}
	}
	one.Targets = queue.Nodes(lists.Map(one.Nodes, NodeID)...)
	if err == nil && o.As == queue.Skipped && targets.Scope == queue.ScopeBaseline && PushOf(r) != nil {
		err = one.ExtendToBaseline(ctx, server)
	}
	return one, passed, err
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
