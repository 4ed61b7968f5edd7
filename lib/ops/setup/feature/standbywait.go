package feature

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/database/replication"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// lasting is how long a problem of an idle standby must last to be more than the result of an outdated check.
const lasting = 45 * time.Second

// AwaitStandby waits on the manager until the standby of that name could take over, and reports its progress. It returns
// what it was still waiting for at the limit, or else the lacks that a takeover can do without. It fails for a problem
// that needs an administrator.
func AwaitStandby(ctx context.Context, s *local.Server, name string, limit time.Duration) (waits string, lacks []cluster.Lack, err error) {
	databases, _ := replication.OnManager(ctx, s)
	took, idle := wait.Stopwatch(), wait.Stopwatch()
	var failure copyFailure
	err = wait.Until(ctx, wait.Every(250*time.Millisecond), func() (bool, error) {
		nodes, err := s.Store.Statuses(ctx)
		i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Name == name })
		if i < 0 {
			return false, cmp.Or(err, fault.New(fault.Failed, "node %s has left the cluster", name))
		}
		n := &nodes[i]
		if n.Halted() || n.QueueState() == cluster.StateUnreachable {
			return false, fault.Hint(fault.New(fault.Unhealthy, "node %s is %s", name, n.QueueState()), "iwx-node show %s", name)
		}
		if chosen, err := s.Store.Standby(ctx); err != nil || chosen.Node != n.ID {
			return false, cmp.Or(err, fault.New(fault.Failed, "node %s is no longer the standby", name))
		} else if chosen.Recipient == "" {
			n.Status.Mirror = nil // It has not sent its key yet, so any report is from an earlier time as the standby.
		}
		if failure.persists(n, took()) {
			err := fault.New(fault.Unhealthy, "the standby %s cannot copy the files: %s", name, failure.text)
			return false, fault.Hint(err, "fix the cause, then: iwx-node edit %s --standby --wait", name)
		}
		if waits = underWay(n, databases); waits != "" {
			idle = wait.Stopwatch()
			wait.Report(ctx, "%s", waits)
			return took() > limit, nil
		}
		m := n.Status.Mirror
		waits, lacks = "", m.Lacks
		hint, vital := "iwx-cluster-setup backup", slices.IndexFunc(lacks, func(l cluster.Lack) bool { return l.Vital })
		switch {
		case databases && m.Replica.Error != "":
			waits, hint = m.Replica.Error, m.Replica.Hint
		case vital >= 0:
			waits, hint = lacks[vital].Name+": "+lacks[vital].Detail, "on "+name+": "+lacks[vital].Hint
		case lacksBackup(ctx, s, n):
			waits = "it has no backup of the manager yet"
		default:
			return len(lacks) == 0 || idle() > lasting/4 || took() > limit, nil
		}
		if wait.Report(ctx, "%s", waits); idle() < lasting {
			return took() > limit, nil
		}
		return false, fault.Hint(fault.New(fault.Unhealthy, "the standby %s cannot take over: %s", name, waits), "%s\nthen: iwx-node edit %s --standby --wait", hint, name)
	})
	return waits, lacks, err
}

// copyFailure is the error with which the attempts at a standby's first copy have ended.
type copyFailure struct {
	text  string
	since time.Duration
}

// persists takes the standby's latest report, and tells whether its attempts keep failing alike, without progress. now
// is the time since the wait began.
func (f *copyFailure) persists(n *cluster.Node, now time.Duration) bool {
	m := n.Status.Mirror
	switch {
	case m == nil, m.LastFullCopy >= m.Since, n.Status.Running != 0, m.Error == "" && m.Received > 0:
		*f = copyFailure{}
		return false
	case m.Error == "": // The next attempt has just begun.
		return false
	case m.Error != f.text:
		*f = copyFailure{text: m.Error, since: now}
	}
	return now-f.since > lasting
}

// underWay returns what a standby is still doing, or "". Copies from an earlier time as the standby do not count.
func underWay(n *cluster.Node, databases bool) string {
	switch m := n.Status.Mirror; {
	case n.Status.Running != 0:
		return fmt.Sprintf("running entry %d", n.Status.Running)
	case m == nil:
		return "starting"
	case m.LastFullCopy < m.Since && m.Error != "":
		return "retrying: " + m.Error
	case m.LastFullCopy < m.Since:
		return "copying the files: " + human.Size(m.Received) + " so far"
	case databases && (m.Replica == nil || m.Replica.Error == "" && m.Replica.Current < m.Since):
		return "copying the databases"
	}
	return ""
}

// lacksBackup reports whether the standby is still to get the backup that the manager's daemon makes for it.
func lacksBackup(ctx context.Context, s *local.Server, n *cluster.Node) bool {
	if !s.HasSystemd() || s.Config.Backup.Keep == 0 {
		return false
	}
	due, err := s.Store.NeedsBackup(ctx, s.Now())
	return due || err != nil || n.Status.Profile != nil && n.Status.Profile.State() == converge.StatePending
}
