package tracked

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// maxNamed limits the files that a message names.
const maxNamed = 10

// pushAll is the hint for files that are out of date.
const pushAll = "to see the differences: iwx-queue push --all --diff\nto give every node the manager's version: iwx-queue push --all"

// The states of the conditions.
const (
	outdated  = "outdated"   // no server has the tracked version
	edited    = "edited"     // likewise, but a command of the baseline changed it under an earlier manager
	notPushed = "not pushed" // the manager has another version
	drifted   = "drifted"    // a node differs from the other servers
)

// Conditions compares the tracked files with those of this manager and its nodes. A node that has not answered within
// limit does not count. An edit that is only on the manager is a note, since its push may follow.
func Conditions(ctx context.Context, server *local.Server, limit time.Duration) []condition.Condition {
	list, err := find(ctx, server, limit)
	if err != nil {
		return []condition.Condition{{
			Kind: condition.KindBaseline, State: "unknown", Advice: true,
			Detail: "cannot compare its files with those of the manager: " + fault.Message(err),
		}}
	}
	return list
}

func find(ctx context.Context, server *local.Server, limit time.Duration) ([]condition.Condition, error) {
	set, err := Load(ctx, server, nil)
	if err != nil || len(set.Pushes) == 0 {
		return nil, err
	}
	// The files of a manager that has missed entries are no model for the nodes.
	overdue, err := server.Store.Overdue(ctx)
	if err != nil {
		return nil, err
	}
	if len(overdue) > 0 {
		return nil, errors.New("it has missed entries; run them first: iwx-queue catch-up")
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	comparison, err := set.Compare(limited)
	if err != nil {
		return nil, err
	}
	list, err := set.managerConditions(ctx, comparison)
	return append(list, comparison.nodeConditions()...), err
}

// nodeConditions returns a condition for each node whose tracked files differ from those of another server.
func (c *Comparison) nodeConditions() (list []condition.Condition) {
	byNode := map[string][]string{}
	for _, difference := range c.Differences {
		nodes := difference.Strays
		if len(difference.Nodes) < len(c.Compared) {
			nodes = difference.Nodes
		}
		for _, node := range nodes {
			byNode[node] = append(byNode[node], difference.Path)
		}
	}
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		list = append(list, condition.Condition{
			Kind: condition.KindBaseline, Item: node, State: drifted, Severity: condition.Warning,
			Detail: "its version of " + QuoteAll(byNode[node]) + " differs from that of other servers",
			Hint:   pushAll + "\nif each server needs its own version: iwx-queue untrack PATH",
		})
	}
	return list
}

// cause is why the manager's version of a file is reported. The files with the same cause share a condition.
type cause struct {
	origin   uint64 // the file's last push
	state    string
	isLost   bool
	isSecret bool
	editor   uint64 // for edited: the command that has changed it
	undone   uint64 // for notPushed: the undone push whose version the manager has, or 0
}

// managerConditions returns the conditions about files of which the manager has another version than new nodes get.
func (s *Set) managerConditions(ctx context.Context, c *Comparison) ([]condition.Condition, error) {
	differences := lists.Filter(c.Differences, func(d Difference) bool { return d.OnManager })
	if differences == nil {
		return nil, nil
	}
	history, err := ReadHistory(ctx, s.server, s.key, lists.Map(differences, func(d Difference) string { return d.Path }), nil)
	if err != nil {
		return nil, err
	}
	var causes []cause
	paths, lost := map[cause][]string{}, map[string]bool{}
	for _, difference := range differences {
		lost[difference.Path] = difference.IsLost
		if lost[path.Dir(difference.Path)] {
			continue
		}
		why, err := s.causeOf(ctx, c, difference, history)
		if err != nil {
			return nil, err
		}
		causes = lists.AppendNew(causes, why)
		paths[why] = append(paths[why], difference.Path)
	}
	return lists.Map(causes, func(why cause) condition.Condition { return why.describe(paths[why]) }), nil
}

// causeOf classifies a path at which the manager differs.
func (s *Set) causeOf(ctx context.Context, c *Comparison, d Difference, history *History) (cause, error) {
	why := cause{origin: s.OriginOf(d.Path), state: notPushed, isLost: d.IsLost, isSecret: s.Files[d.Path].Secret}
	allDiffer := c.Members == 0 || len(c.Compared) > 0 && len(d.Nodes) == len(c.Compared)
	if !allDiffer || !s.Has(d.Path) {
		why.undone = history.UndoneAs(VersionAt(c.own, d.Path))
		return why, nil
	}
	why.state = outdated
	if d.Editor == 0 {
		return why, nil
	}
	// The command may give each server its own result, so this server's file says nothing about later changes.
	terms, err := s.server.Store.Terms(ctx)
	if err != nil {
		return why, err
	}
	position, err := s.server.Store.PositionAt(ctx, d.Editor)
	if terms.ManagerIn(position.Epoch) != s.server.Identity.NodeID || d.Editor < s.server.Identity.Start {
		why.state, why.editor = edited, d.Editor
	}
	return why, err
}

// describe returns the condition for some files. The status page shows no hints for advice, so that has the command in
// its detail.
func (why cause) describe(paths []string) condition.Condition {
	files := QuoteAll(paths)
	remove := queue.Join(append([]string{"iwx-queue", "push", "--delete"}, paths[:min(len(paths), maxNamed)]...))
	c := condition.Condition{Kind: condition.KindBaseline, Item: fmt.Sprintf("entry %d", why.origin), State: why.state, Advice: true}
	switch {
	case why.state == outdated:
		c.Severity, c.Advice, c.Hint = condition.Warning, false, pushAll
		c.Detail = "new nodes would get a version of " + files + " that no server has any more"
		if why.isSecret {
			c.Detail = "new nodes would halt, since no server has the pushed version of " + files + " any more"
		}
		if why.isLost {
			c.Hint = "restore it on the manager, or confirm the deletion: " + remove
		}
	case why.state == edited:
		c.Detail = fmt.Sprintf("no server has the pushed version of %s, but new nodes also run entry %d; "+
			"if that is not the only change: iwx-queue push --all", files, why.editor)
	case why.isLost:
		c.Detail = fmt.Sprintf("the manager no longer has %s; restore it, or delete it on the nodes too: %s", files, remove)
	case why.undone != 0:
		c.Detail = fmt.Sprintf("the manager still has %s as in entry %d, which was undone on the nodes; "+
			"restore the nodes' version here, which this shows: iwx-queue push --all --diff", files, why.undone)
	case why.isSecret:
		c.Detail = fmt.Sprintf("the secret %s has changed on the manager, so new nodes halt until it is pushed: iwx-queue push --all", files)
	default:
		c.Detail = fmt.Sprintf("new nodes would not get %s as on the manager; if they should: iwx-queue push --all", files)
	}
	return c
}

// QuoteAll returns some paths for a message, and leaves some out if there are many.
func QuoteAll(paths []string) string {
	return human.JoinAtMost(lists.Map(paths, queue.Quote), maxNamed)
}
