package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/replay"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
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

// ErrLeft ends the daemon of a node that has left its cluster, before its setup is undone.
var ErrLeft = errors.New("this node has left its cluster")

// Departure takes this node out of the cluster when the manager orders it. The order is in the state, so the next
// daemon continues if this one is killed.
type Departure struct {
	Server        *local.Server
	Log           *slog.Logger
	Client        *api.Client
	Keeper        *converge.Keeper
	Replayer      *replay.Replayer
	Reporter      *replay.Reporter
	CountRequests func(context.Context) error
	StopUsers     func()        // ends the repairs of the shared users
	Ordered       chan struct{} // closed when the order arrives

	once   sync.Once
	left   []string // what closeMariaDB has left
	status atomic.Pointer[cluster.LeaveProgress]
}

// Handle notes the order to leave.
func (d *Departure) Handle(orders cluster.Orders) {
	if orders.Leave() {
		d.once.Do(func() { close(d.Ordered) })
	}
}

// Extend adds the progress to the node's status.
func (d *Departure) Extend(s *cluster.Status) { s.Leaving = d.status.Load() }

// reportWait reports what the node waits for.
func (d *Departure) reportWait(failed bool, format string, args ...any) {
	now := &cluster.LeaveProgress{Waits: fmt.Sprintf(format, args...), Failed: failed}
	if old := d.status.Swap(now); old == nil || *old != *now {
		d.Log.Info("leaving the cluster", "waits", now.Waits)
		d.Replayer.WakeReporter()
	}
}

// Run waits for the order and follows it. It returns ErrLeft when the manager knows that this node
// has left.
func (d *Departure) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-d.Ordered:
	}
	if err := d.Leave(ctx); err != nil {
		return nil // the daemon ends; the next one goes on
	}
	return ErrLeft
}

// Leave leaves the cluster, but does not undo the setup. It only fails if ctx has ended.
func (d *Departure) Leave(ctx context.Context) error {
	// Wait for the end of a running command, which may be of an earlier run of the daemon: a
	// half-finished one may do more harm. After commandWait, the command goes on alone.
	if err := d.Replayer.WaitLoaded(ctx); err != nil {
		return err
	}
	var running uint64
	err := wait.Poll(ctx, commandWait, commandCheck, func() (bool, error) {
		if running = d.Replayer.Status().Running; running != 0 {
			d.reportWait(false, "waiting up to %[2]s for the command of entry %[1]d to finish", running, commandWait)
		}
		return running == 0, nil
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		d.Log.Warn("a command will keep running without the daemon", "entry", running)
	}

	d.passMailOn(ctx)
	if err := d.closeMariaDB(ctx); err != nil {
		return err
	}

	// Converge to an empty profile. An item that cannot be removed, such as a mount in use, is
	// reported and tried again.
	none := converge.Document{}.Revision()
	err = wait.Until(ctx, leaveTries().Failed, func() (bool, error) {
		d.Keeper.Receive(&none)
		status := d.Keeper.Once(ctx)
		if ctx.Err() != nil || status.Desired == none.Version && status.Current() {
			return true, ctx.Err()
		}
		reason := cmp.Or(status.Error, "removing its profile")
		if item := status.FirstProblem(); item != nil {
			reason = fmt.Sprintf("%s cannot be removed: %s", item, item.Error)
		}
		d.reportWait(true, "%s", reason)
		return false, nil
	})
	if err != nil {
		return err
	}

	// The manager tells the administrator that this node has left, so no password hash may be here by then.
	d.StopUsers()
	server := &teardown.Setup{Paths: d.Server.Paths, Store: d.Server.Store}
	err = wait.Until(ctx, leaveTries().Failed, func() (bool, error) {
		err := server.RemoveSharedUsers(ctx)
		if err != nil {
			d.reportWait(true, "the shared users cannot be removed: %s", fault.Message(err))
		}
		return err == nil, nil
	})
	if err != nil {
		return err
	}

	// Send the last report and the last requests for the sites, and notify the manager that this node leaves.
	return wait.Until(ctx, leaveTries().Failed, func() (bool, error) {
		err := d.Reporter.Once(ctx)
		if err == nil {
			_ = daemon.Try(ctx, d.Log, "cannot count the last site requests", d.CountRequests)
			err = d.Client.Leave(ctx)
		}
		knows := err == nil || cluster.ReasonOf(err) == cluster.RefusedDeleted
		if !knows && ctx.Err() == nil {
			d.Log.Warn("cannot notify the manager that this node is leaving", "error", err)
		}
		return knows, nil
	})
}

// closeMariaDB closes a former standby's MariaDB to the network. It only fails if ctx has ended.
func (d *Departure) closeMariaDB(ctx context.Context) error {
	return wait.Until(ctx, leaveTries().Failed, func() (bool, error) {
		mariaDB, err := feature.PlanMariaDBReturn(ctx, d.Server)
		if err == nil {
			d.left, err = mariaDB.Run(ctx)
		}
		if err != nil {
			d.reportWait(true, "MariaDB cannot be closed to the network: %s", fault.Message(err))
		}
		return err == nil, nil
	})
}

// passMailOn flushes the queue of Postfix to the manager, for mailWait at most. It puts the remaining
// messages on hold: without the settings of the cluster, Postfix would return them to their senders.
func (d *Departure) passMailOn(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, mailWait)
	defer cancel()
	_ = mailserver.Flush(limited, d.Server.Root) // what is left is counted next
	HoldMail(ctx, d.Server.Root, d.Log)
}

// HoldMail puts the messages in the queue of Postfix on hold, before this server loses its role.
func HoldMail(ctx context.Context, root string, log *slog.Logger) {
	if held, err := mailserver.Hold(ctx, root); err != nil {
		log.Warn("Postfix may return messages to their senders", "error", err)
	} else if held > 0 {
		log.Warn("messages in the Postfix queue are on hold until this server joins a cluster with mail; to deliver them with its own settings: postsuper -r ALL hold", "messages", held)
	}
}

// UndoSetup makes this an independent server again. It tries until it succeeds or the daemon has to
// end: nobody would notice a failure.
func (d *Departure) UndoSetup(ctx context.Context) (err error) {
	server := &teardown.Setup{Paths: d.Server.Paths, Store: d.Server.Store, OwnUnit: local.DaemonUnit}
	_ = wait.Until(ctx, leaveTries().Failed, func() (bool, error) {
		// After a lost state, the keys are older than its notes. They would look like another loss.
		if err = os.RemoveAll(d.Server.PKI); err != nil {
			d.Log.Error("cannot remove the keys of this server", "error", err)
			return false, nil
		}
		var kept []string
		if kept, err = server.All(context.WithoutCancel(ctx)); err != nil {
			d.Log.Error("cannot undo the setup of this server", "error", err)
			return false, nil
		}
		kept = slices.Concat(kept, d.left, standbyCopies(d.Server.Root, d.Server.LatestConfig(), nil))
		d.Log.Info("this node has left its cluster, and its setup has been undone", "cluster", d.Server.Identity.ClusterName, "kept", kept)
		return true, nil
	})
	return err
}
