package pushes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/receive"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// pushInstead is the hint for a push that cannot be undone.
const pushInstead = "correct the files on this server, and push them again"

// Undo is an entry with which each node restores the files that it had before a push. It has not been queued yet.
type Undo struct {
	*entries.Batch
	Answers []Answer // what it would change on each node that has come far enough

	push     *baseline.Entry
	revision queue.Revision
}

// RehearseUndo checks that a push can be undone, and asks the nodes what that would change. An unreachable node checks
// it when it is back. check and reload are shell commands; a nil reload stands for those of the push.
func RehearseUndo(ctx context.Context, server *local.Server, name entries.Name, check string, reload *string) (*Undo, error) {
	record, targets, err := entries.FindCommand(ctx, server, name)
	if err != nil {
		return nil, err
	}
	if record.Erased || record.IsSensitive() {
		return nil, fault.Hint(fault.New(fault.Failed, "entry %d cannot be undone: it was sensitive, or is too old", record.Seq), pushInstead)
	}
	if !record.IsUndoable() {
		err := fault.New(fault.Failed, "entry %d is not a push that can be undone: %s", record.Seq, entries.CommandLine(record.Body))
		return nil, fault.Hint(err, "iwx-queue list")
	}
	set, err := tracked.Open(ctx, server)
	if err != nil {
		return nil, err
	}
	push := entryOf(set.History, record)
	if err := entries.CheckNotFinal(ctx, server, "undo", slices.Min(append([]uint64{push.Seq}, push.Corrects...))); err != nil {
		return nil, err
	}
	if err := CheckInEffect(set.History, push); err != nil {
		return nil, err
	}
	if err := checkUndoneTargets(ctx, server, set, push); err != nil {
		return nil, err
	}

	u := &Undo{Batch: &entries.Batch{Server: server, Targets: targets}, push: push}
	u.describe(check, reload)
	if err := u.address(ctx, set); err != nil {
		return nil, err
	}
	secretPaths, err := server.Store.SecretPaths(ctx)
	if err != nil {
		return nil, err
	}
	u.revision.HasSecrets = touchesSecrets(push.Rules, secretPaths)
	current := lists.Filter(u.Nodes, func(n cluster.Node) bool { return n.Settled(max(push.Seq, set.History.Last(baseline.End))) })
	u.Answers, err = diff(ctx, server, current, receive.Proposal{Revision: u.revision.Command().Stdin, Secret: secretPaths})
	return u, err
}

// entryOf returns the history's entry for a push. One from an earlier release that is not in it gets a stand-in.
func entryOf(history *baseline.History, record *queue.Record) *baseline.Entry {
	if entry := history.Find(record.Seq); entry != nil {
		return entry
	}
	push := record.Push()
	entry := &baseline.Entry{OpID: record.OpID, Revision: &queue.Revision{Files: push.Items, Corrects: push.Corrects, IsOneOff: true}}
	for _, path := range push.NamedPaths() {
		rule := push.Rule()
		rule.Path = path
		entry.Rules = append(entry.Rules, rule)
	}
	for _, undo := range history.Entries {
		if slices.Contains(undo.Undone(), record.Seq) && !undo.IsCancelled {
			entry.UndoneBy = undo.Seq
		}
	}
	return entry
}

// CheckInEffect fails if a push is already undone, or if a later one has changed some of its files.
func CheckInEffect(history *baseline.History, push *baseline.Entry) error {
	if push.UndoneBy != 0 {
		return fault.Hint(fault.New(fault.Failed, "entry %d is already undone, by entry %d", push.Seq, push.UndoneBy),
			"iwx-queue show %d", push.UndoneBy)
	}
	undone := append(history.FindAll(push.Corrects), push)
	isTouched := baseline.Touched(undone...)
	for _, later := range slices.Backward(history.Entries) {
		if later.Seq <= undone[0].Seq {
			break
		}
		if later.IsWithdrawn(baseline.End) || slices.Contains(undone, later) || !slices.ContainsFunc(later.Changed(), isTouched) {
			continue
		}
		err := fault.New(fault.Failed, "cannot undo entry %d: entry %d has pushed some of its files since", push.Seq, later.Seq)
		return fault.Hint(err, "undo that first: iwx-queue undo %d\nor %s", later.Seq, pushInstead)
	}
	return nil
}

// describe makes the revision.
func (u *Undo) describe(check string, reload *string) {
	push := u.push
	u.revision = queue.Revision{
		Kind: queue.RevisionUndo, Undoes: push.OpID, Corrects: push.Corrects, IsOneOff: push.IsOneOff, Changes: true,
	}
	shown := queue.Rule{Check: check}
	for _, rule := range push.Rules {
		rule.Check, rule.Reload, rule.IfChanged = check, *cmp.Or(reload, &rule.Reload), false
		u.revision.Rules, shown.Reload = append(u.revision.Rules, rule), cmp.Or(shown.Reload, rule.Reload)
	}
	u.revision.Line = queue.Join(slices.Concat([]string{"iwx-queue", "undo"}, shown.CommandFlags(), []string{fmt.Sprint(push.Seq)}))
	u.revision.ScriptLine = queue.UndoScriptLine(push.OpID, shown)
}

// address gives the entry the nodes of its push.
func (u *Undo) address(ctx context.Context, set *tracked.Set) error {
	members, err := u.Server.Store.Statuses(ctx)
	if err != nil {
		return err
	}
	targets := u.Targets
	u.Nodes = lists.Filter(members, func(n cluster.Node) bool { return targets.Include(n.ID, n.Start, u.push.Seq) })
	if targets.Scope != queue.ScopeBaseline {
		u.Targets = queue.Nodes(lists.Map(u.Nodes, entries.NodeID)...)
		u.Targets.Rolling = targets.Rolling
	}
	u.Append = func(ctx context.Context, drafts ...state.Draft) (queue.OpID, error) {
		first, err := appendAfter(u.Server, set)(ctx, drafts...)
		if errors.Is(err, state.ErrOvertaken) {
			return first, fault.Hint(fault.New(fault.Failed, "nothing was queued: %w", err), "run this command again")
		}
		return first, err
	}
	return u.warnOfFormerManager(ctx)
}

// warnOfFormerManager points out a node that was the manager when the push was queued, and so has kept no earlier files.
// It can only go back to tracked versions.
func (u *Undo) warnOfFormerManager(ctx context.Context) error {
	if !u.push.IsOneOff && !slices.ContainsFunc(u.push.Files, func(version queue.Item) bool { return version.IsFirst }) {
		return nil
	}
	terms, err := u.Server.Store.Terms(ctx)
	for _, n := range u.Nodes {
		if n.ID == terms.ManagerIn(u.push.Epoch) {
			u.Server.Warnf("%s was the manager when entry %d was queued, and cannot restore all of its files", n.Name, u.push.Seq)
			u.Server.Hint("restore the files on this server, then: iwx-queue push --node " + n.Name + " FILE")
		}
	}
	return err
}

// Prepare fails if a node has objected. Otherwise it asks for confirmation unless yes is set, and fills the batch.
func (u *Undo) Prepare(ctx context.Context, yes bool) error {
	seq := u.push.Seq
	for _, answer := range u.Answers {
		failure := answer.Error
		if answer.Conflicts != nil {
			failure = fmt.Sprintf("%s has changed since entry %d", tracked.QuoteAll(answer.Conflicts), seq)
		}
		if failure != "" && !answer.IsUnreachable {
			return fault.Hint(fault.New(fault.Failed, "cannot undo entry %d on %s: %s", seq, answer.Node, failure), pushInstead)
		}
	}
	mayChange := func(answer Answer) bool { return answer.Error != "" || len(answer.Diff) > 0 }
	if len(u.Answers) > 0 && len(u.Answers) == len(u.Nodes) && !slices.ContainsFunc(u.Answers, mayChange) {
		u.Server.Warnf("entry %d has changed no files on the nodes", seq)
	}
	paths := tracked.Outermost(slices.Concat(u.push.Changed(), u.push.Overwrite))
	if err := u.Server.Confirm(yes, "undo the push of %s on %s?", tracked.QuoteAll(paths), entries.CountNodes(len(u.Nodes))); err != nil {
		return err
	}
	if err := u.skipPending(ctx); err != nil {
		return err
	}
	u.Remarks = []string{"this server's own files are unchanged; to compare them: iwx-queue push --all --diff"}
	if u.push.IsOneOff {
		u.Remarks = []string{"this server's own files are unchanged"}
	}
	return addRevision(u.Batch, &u.revision)
}

// skipPending spares the nodes the undone entries that they have not run yet. But if a command has followed a push that
// works, it must find the same files on every node.
func (u *Undo) skipPending(ctx context.Context) error {
	numbers := append(slices.Clone(u.push.Corrects), u.push.Seq)
	hasCommand := false
	filter := state.EntryFilter{Kind: queue.KindCommand, After: numbers[0], Limit: 1, Matches: func(r *queue.Record) bool {
		command, err := queue.DecodeCommand(r.Body)
		return err == nil && !command.IsPush() && cluster.OriginOf(command, false) != cluster.SiteOrder
	}}
	err := u.Server.Store.Entries(ctx, filter, func(*queue.Record) error {
		hasCommand = true
		return nil
	})
	if err != nil {
		return err
	}
	isNeeded := hasCommand && slices.ContainsFunc(u.Nodes, func(n cluster.Node) bool { return n.Settled(u.push.Seq) })
	isHalted := func(n cluster.Node) bool { return n.Halted() && slices.Contains(numbers, n.Status.Blocked.Seq) }
	u.revision.Cancels = hasCommand && !isNeeded && slices.ContainsFunc(u.Nodes, isHalted)
	var skips []entries.Voiding
	for _, seq := range numbers {
		open := lists.Filter(u.Nodes, func(n cluster.Node) bool {
			return !n.Settled(seq) && seq >= n.Start && (!isNeeded || isHalted(n))
		})
		if open != nil {
			skips = append(skips, entries.Voiding{Seq: seq, Targets: queue.Nodes(lists.Map(open, entries.NodeID)...)})
		}
	}
	u.Voids = entries.VoidDrafts(u.Server, skips, queue.Skipped, "undone")
	if err := retryHalted(ctx, u.Batch); err != nil {
		return err
	}
	maps.DeleteFunc(u.Retry, func(_ string, seq uint64) bool { return slices.Contains(numbers, seq) })
	return nil
}
