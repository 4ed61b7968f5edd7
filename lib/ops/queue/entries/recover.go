package entries

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// errNoKey ends a recovery that needs the recovery key: nobody is asked while others wait to
// write.
var errNoKey = errors.New("the recovery key is needed")

// Whether state.Store.Recover rolls everything back.
const (
	dryRun  = true
	forReal = false
)

// RecoverOptions say how to recover lost records.
type RecoverOptions struct {
	DryRun bool
	Yes    bool                   // do not ask
	Key    func() (string, error) // returns the recovery key; it is only called if that is needed

	// Show lists the records that would be recovered. It is called for a dry run, and if the recovery would fail.
	Show func(plan *state.Recovery, nodes []cluster.Node) error
}

// Recover brings back the records that a restored manager has lost, from the copies that its nodes have sent. It does a
// dry run, asks for confirmation, and then puts them back into the log. A second run finds nothing.
func Recover(ctx context.Context, server *local.Server, o RecoverOptions) error {
	server.WarnIfDown(WhileIdle)
	nodes, err := awaitTails(ctx, server)
	if err != nil {
		return err
	}
	names := map[string]string{}
	for i := range nodes {
		n := &nodes[i]
		names[n.ID] = n.Name
		if n.QueueState() == cluster.StateUnreachable {
			server.Warnf("node %s is unreachable and may have entries that no other node has", n.Name)
		}
	}

	// Do a dry run. Ask for the recovery key only if it is needed, and outside the transaction.
	at, who := server.Now().UnixMilli(), server.Operator()
	var key string
	unseal := func(sealed []byte) ([]byte, error) {
		if key == "" {
			return nil, errNoKey
		}
		return statebackup.Unseal(key, sealed)
	}
	plan, err := server.Store.Recover(ctx, at, who, dryRun, unseal)
	if errors.Is(err, errNoKey) {
		if key, err = o.Key(); err != nil {
			return err
		}
		plan, err = server.Store.Recover(ctx, at, who, dryRun, unseal)
	}
	if plan == nil && err == nil {
		return nothingToRecover(server, nodes)
	}
	if plan == nil {
		return err
	}
	if plan.FirstLostChange > 0 {
		server.Warnf("sites, policies and all other state will be as they were before record %d: no reachable node has that change", plan.FirstLostChange)
		server.Notef("hint: first bring the offline nodes back, or restore a newer backup from the copies on the nodes")
	}
	if o.DryRun || err != nil {
		return cmp.Or(o.Show(plan, nodes), err)
	}
	if err := server.Confirm(o.Yes, "recover %s from %s?", RecordRange(plan.Records), names[plan.Node]); err != nil {
		return err
	}

	// Put the settings back first: from then on, iwx-queued may record them again.
	if err := server.RecoverSettings(ctx, plan.Settings); err != nil {
		return err
	}
	done, err := server.Store.Recover(ctx, at, who, forReal, unseal)
	if err != nil || done == nil {
		return err
	}
	server.Poke()
	server.Notef("recovered %s, from %s; starting epoch %d", RecordRange(done.Records), names[done.Node], done.Epoch)
	for _, seq := range done.Lost {
		server.Warnf("entry %d is lost and counts as cancelled: no reachable node has its contents", seq)
	}
	for _, id := range done.Others {
		server.Warnf("node %s has different entries and remains diverged", names[id])
		server.Notef("hint: to discard its entries: iwx-queue accept %s", names[id])
	}
	nodes, err = server.Store.Statuses(ctx)
	if err != nil {
		return err
	}
	for i := range nodes {
		if !slices.Contains(done.Others, nodes[i].ID) {
			server.WarnIfUnrecovered(&nodes[i])
		}
	}
	return nil
}

// sendLimit is how long Recover waits for the nodes that are sending their records.
const sendLimit = 10 * time.Second

// awaitTails returns the members once every reachable one has sent all records that the manager lacks.
func awaitTails(ctx context.Context, server *local.Server) ([]cluster.Node, error) {
	isSending := func(n cluster.Node) bool {
		isSelf := n.ID == server.Identity.NodeID // It stays a member until its promotion has finished.
		return n.OwesRecords() && !isSelf && n.QueueState() != cluster.StateUnreachable
	}
	var nodes []cluster.Node
	late, err := server.Wait(ctx, sendLimit, func() (bool, error) {
		latest, err := server.Store.Statuses(ctx)
		if err != nil {
			return false, err
		}
		nodes = latest
		return !slices.ContainsFunc(nodes, isSending), nil
	})
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(nodes, isSending); late && i >= 0 {
		return nil, notSent(&nodes[i])
	}
	return nodes, nil
}

// nothingToRecover reports that no node has sent any records. It fails if one of them may still do so.
func nothingToRecover(server *local.Server, nodes []cluster.Node) error {
	for i := range nodes {
		n := &nodes[i]
		if n.NotConnected() {
			err := fault.New(fault.Busy, "nothing to recover yet: node %s has not connected since this manager was restored", n.Name)
			return fault.Hint(err, "try again once it has connected: iwx-node status\nif it is gone for good: iwx-node delete %s", n.Name)
		}
		if n.HasUnrecovered() {
			return notSent(n)
		}
	}
	server.Notef("nothing to recover: no reachable node has entries that the manager is missing")
	return nil
}

// notSent returns the error for a diverged node that has not sent its records yet.
func notSent(n *cluster.Node) error {
	return fault.Hint(fault.New(fault.Busy, "node %s has not finished sending the entries that this manager is missing", n.Name),
		"try again in a moment, or check the journal on %[1]s: journalctl -u iwx-queued\nif it never sends them: iwx-node delete %[1]s", n.Name)
}

// RecordRange describes consecutive records, as in "3 records, 41-43".
func RecordRange(records []queue.Record) string {
	first, last := records[0].Seq, records[len(records)-1].Seq
	if first == last {
		return fmt.Sprintf("1 record, %d", first)
	}
	return fmt.Sprintf("%d records, %d-%d", len(records), first, last)
}
