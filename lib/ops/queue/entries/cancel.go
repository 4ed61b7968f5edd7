package entries

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// CancelOptions say what to cancel.
type CancelOptions struct {
	Entry  string // an entry, a held command, or a range of either
	Reason string // for the log
	Yes    bool   // do not ask
}

// Cancel cancels the entries on every node that has not done them.
func Cancel(ctx context.Context, server *local.Server, o CancelOptions) error {
	names, err := Find(ctx, server, o.Entry)
	if err != nil {
		return err
	}
	if names[0].Held != 0 {
		return Each(ctx, server, o.Entry, func(name Name) error { return cancelHeld(ctx, server, name.Held, o.Yes) })
	}
	nodes, err := server.Store.Statuses(ctx)
	if err != nil {
		return err
	}
	var list []Voiding
	var remarks []string
	var finished []error // the entries that no node has yet to run
	reverse := "to undo it, queue a command that reverses it: iwx-queue add -- COMMAND"
	for _, name := range names {
		r, targets, err := FindCommand(ctx, server, name)
		if err != nil {
			return err
		}
		voids, err := server.Store.Voids(ctx, r.Seq, r.Seq)
		if err != nil {
			return err
		}
		if void := lists.Find(voids, isCancellation); void != nil {
			remarks = append(remarks, fmt.Sprintf("entry %d is already cancelled, %s", r.Seq, DescribeVoid(void)))
			continue
		}
		if err := CheckNotFinal(ctx, server, "cancel", r.Seq); err != nil {
			return err
		}
		// The void record has the same targets as the entry, so that it also reaches nodes that join
		// later and would replay the entry as baseline.
		included := lists.Filter(nodes, func(n cluster.Node) bool { return targets.Include(n.ID, n.Start, r.Seq) })
		open := lists.Filter(included, func(n cluster.Node) bool { return !n.Settled(r.Seq) })
		past := settledSummary(lists.Filter(included, func(n cluster.Node) bool { return n.Settled(r.Seq) }), voids)
		if open == nil && past != nil && targets.Scope != queue.ScopeBaseline {
			finished = append(finished, fault.New(fault.Failed, "entry %d is not pending on any node: it is already %s", r.Seq, strings.Join(past, ", ")))
		} else {
			list = append(list, Voiding{Seq: r.Seq, Line: CommandLine(r.Body), Targets: targets, Nodes: open})
		}
		if len(names) == 1 && r.IsUndoable() {
			reverse = fmt.Sprintf("to restore the old files: iwx-queue undo %d", r.Seq)
			remarks = append(remarks, "files that nodes have installed stay there; "+reverse)
		}
		prefix := ""
		if len(names) > 1 {
			prefix = fmt.Sprintf("entry %d is ", r.Seq)
		}
		for _, how := range past {
			remarks = append(remarks, prefix+"already "+how)
		}
	}
	if len(finished) == len(names) {
		return fault.Hint(errors.Join(finished[:min(len(finished), maxRemarks)]...), "%s", reverse)
	}
	if list != nil {
		if err := o.cancel(ctx, server, list); err != nil {
			return err
		}
	}
	for _, remark := range remarks[:min(len(remarks), maxRemarks)] {
		server.Notef("%s", remark)
	}
	for _, n := range nodes {
		if slices.ContainsFunc(list, func(v Voiding) bool { return v.Seq == n.Status.Running }) {
			server.Notef("%s is running it now; if it succeeds, it will count as done", n.Name)
		}
	}
	return nil
}

// CheckNotFinal fails if withdrawing a push would need earlier versions of its files that have been erased. verb says
// what is refused.
func CheckNotFinal(ctx context.Context, server *local.Server, verb string, seq uint64) error {
	isFinal, err := server.Store.IsFinal(ctx, seq)
	if err != nil || !isFinal {
		return err
	}
	err = fault.New(fault.Failed, "cannot %s entry %d: the earlier versions of its files are older than queue.history_days, "+
		"and have been erased", verb, seq)
	return fault.Hint(err, "put the version that you want on this server, then: iwx-queue push FILE\n"+
		"or keep new nodes from getting it: iwx-queue untrack FILE")
}

// cancel asks for confirmation, and writes the void records.
func (o CancelOptions) cancel(ctx context.Context, server *local.Server, list []Voiding) error {
	entries, open := DescribeVoidings(list)
	lines := human.JoinAtMost(lists.Map(list, func(v Voiding) string { return v.Line }), 3)
	if err := server.Confirm(o.Yes, "cancel %s (%s)?", entries, lines); err != nil {
		return err
	}
	if err := appendVoids(ctx, server, list, queue.Cancelled, o.Reason); err != nil {
		return err
	}
	server.Notef("cancelled %s on %s", entries, cmp.Or(NameList(open), "nodes that join later"))
	return nil
}

// settledSummary returns the result of an entry on the nodes that are past it: "done on web1, web3" and
// "skipped on web2".
func settledSummary(past []cluster.Node, voids []state.Void) (list []string) {
	by := map[string][]cluster.Node{}
	for _, n := range past {
		word := "done"
		if void := await.VoidOf(voids, n.ID); void != nil {
			word = string(void.Disposition)
		}
		by[word] = append(by[word], n)
	}
	for _, word := range slices.Sorted(maps.Keys(by)) {
		list = append(list, word+" on "+NameList(by[word]))
	}
	return list
}
