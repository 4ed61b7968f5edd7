package queued

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/wait"
)

// Times of a node that leaves.
const (
	commandWait  = 10 * time.Minute // for a running command
	commandCheck = 100 * time.Millisecond
	mailWait     = time.Minute // for the manager to take the mail that waits here
)

// leaveTries returns the pauses between failed tries of a step.
func leaveTries() *wait.Backoff {
	return &wait.Backoff{First: 5 * time.Second, Max: 30 * time.Second}
}

// errLeft ends the daemon of a node that has left its cluster, before its setup is undone.
var errLeft = errors.New("this node has left its cluster")

// leaving makes this node leave the cluster when the manager orders it. The order is in the state, so the next
// daemon goes on if this one is killed.
type leaving struct {
	node    *nodeDaemon
	once    sync.Once
	ordered chan struct{} // closed by the order
	status  atomic.Pointer[cluster.LeaveProgress]
}

// handle notes the order to leave.
func (l *leaving) handle(orders cluster.Orders) {
	if orders.Leave() {
		l.once.Do(func() { close(l.ordered) })
	}
}

// extend adds the progress to the node's status.
func (l *leaving) extend(s *cluster.Status) { s.Leaving = l.status.Load() }

// reportWait reports what the node waits for.
func (l *leaving) reportWait(failed bool, format string, args ...any) {
	now := &cluster.LeaveProgress{Waits: fmt.Sprintf(format, args...), Failed: failed}
	if old := l.status.Swap(now); old == nil || *old != *now {
		l.node.log.Info("leaving the cluster", "waits", now.Waits)
		l.node.replayer.WakeReporter()
	}
}

// run waits for the order and follows it. It returns errLeft when the manager knows that this node
// has left.
func (l *leaving) run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-l.ordered:
	}
	if err := l.leave(ctx); err != nil {
		return nil // the daemon ends; the next one goes on
	}
	return errLeft
}

// leave leaves the cluster, but does not undo the setup. It only fails if ctx has ended.
func (l *leaving) leave(ctx context.Context) error {
	// Wait for the end of a running command, which may be of an earlier run of the daemon: a
	// half-finished one may do more harm. After commandWait, the command goes on alone.
	if err := l.node.replayer.WaitLoaded(ctx); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, commandWait)
	defer cancel()
	var running uint64
	err := wait.Until(limited, wait.Every(commandCheck), func() (bool, error) {
		if running = l.node.replayer.Status().Running; running != 0 {
			l.reportWait(false, "waiting up to %[2]s for the command of entry %[1]d to finish", running, commandWait)
		}
		return running == 0, nil
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		l.node.log.Warn("a command will keep running without the daemon", "entry", running)
	}

	l.passMailOn(ctx)

	// Converge to an empty profile. An item that cannot be removed, such as a mount in use, is
	// reported and tried again.
	none := converge.Document{}.Revision()
	err = wait.Until(ctx, leaveTries().Failed, func() (bool, error) {
		l.node.keeper.Receive(&none)
		l.node.keeper.Once(ctx)
		status := l.node.keeper.Status()
		if ctx.Err() != nil || status.Desired == none.Version && status.Current() {
			return true, ctx.Err()
		}
		reason := cmp.Or(status.Error, "removing its profile")
		if item := status.FirstProblem(); item != nil {
			reason = fmt.Sprintf("%s cannot be removed: %s", item, item.Error)
		}
		l.reportWait(true, "%s", reason)
		return false, nil
	})
	if err != nil {
		return err
	}

	// Send the last report and the last requests for the sites, and notify the manager that this node leaves.
	return wait.Until(ctx, leaveTries().Failed, func() (bool, error) {
		err := l.node.reporter.Once(ctx)
		if err == nil {
			_ = l.node.tryLogged(ctx, "cannot count the last site requests", l.node.traffic.once)
			err = l.node.client.Leave(ctx)
		}
		knows := err == nil || cluster.ReasonOf(err) == cluster.RefusedDeleted
		if !knows && ctx.Err() == nil {
			l.node.log.Warn("cannot notify the manager that this node is leaving", "error", err)
		}
		return knows, nil
	})
}

// passMailOn flushes the queue of Postfix to the manager, for mailWait at most. It puts the remaining
// messages on hold: without the settings of the cluster, Postfix would return them to their senders.
func (l *leaving) passMailOn(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, mailWait)
	defer cancel()
	_ = mailserver.Flush(limited, l.node.Root) // what is left is counted next
	l.node.holdMail(ctx)
}

// holdMail puts the messages in the queue of Postfix on hold, before this server loses its role.
func (d *daemonBase) holdMail(ctx context.Context) {
	if held, err := mailserver.Hold(ctx, d.Root); err != nil {
		d.log.Warn("Postfix may return messages to their senders", "error", err)
	} else if held > 0 {
		d.log.Warn("messages in the Postfix queue are on hold until this server joins a cluster with mail; to deliver them with its own settings: postsuper -r ALL hold", "messages", held)
	}
}

// undoSetup makes this an independent server again. It tries until it succeeds or the daemon has to
// end: nobody would notice a failure.
func (l *leaving) undoSetup() (err error) {
	server := &teardown.Setup{Paths: l.node.Paths, Store: l.node.Store, OwnUnit: local.DaemonUnit}
	_ = wait.Until(l.node.ctx, leaveTries().Failed, func() (bool, error) {
		var kept []string
		if kept, err = server.All(context.WithoutCancel(l.node.ctx)); err != nil {
			l.node.log.Error("cannot undo the setup of this server", "error", err)
			return false, nil
		}
		l.node.log.Info("this node has left its cluster, and its setup has been undone", "cluster", l.node.Identity.ClusterName, "kept", kept)
		return true, nil
	})
	return err
}
