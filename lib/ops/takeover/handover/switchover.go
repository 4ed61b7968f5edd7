// Package handover is the manager's side of a takeover, which runs in its daemon. Role hands the cluster over to the
// standby, and Lookout finds out whether another server has taken it. Primary and Announcer watch this manager for the
// standby, and tell it about reboots.
package handover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/sites/walmode"
	"iwx/lib/ops/users"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/sys/command"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Role is this server's role as the manager. It is handed over in a switchover, or given up after a failover.
type Role struct {
	Lifetime      context.Context // of the daemon; a switchover outlives the request that starts it
	Server        *local.Server
	Log           *slog.Logger
	Rules         *cluster.Manager
	Profiles      *desired.Profiles
	Tool          func(ctx context.Context, name string, args ...string) *exec.Cmd
	CountRequests func(context.Context) error

	switching      atomic.Bool
	ended          atomic.Pointer[cluster.Successor]
	handing        sync.Mutex                   // held while a switchover or its rehearsal uses switchBackup
	holdEnds       atomic.Pointer[time.Time]    // when the delay of clients after Undo is over; nil without one
	takesCrontabs  atomic.Pointer[string]       // the ID of the standby that has last asked for the crontabs
	cachesStopped  atomic.Pointer[time.Time]    // when this switchover began to stop the caches; nil until they have stopped
	beforeMailCopy atomic.Pointer[func() error] // stops mail, once; nil outside a switchover
}

// Switching reports whether a switchover is running, or being undone.
func (r *Role) Switching() bool { return r.switching.Load() }

// Successor returns the server that has taken over or is about to, or nil.
func (r *Role) Successor() *cluster.Successor { return cmp.Or(r.ended.Load(), r.Rules.Successor()) }

// CheckServing returns a refusal during a switchover, and after one that has succeeded.
func (r *Role) CheckServing() error {
	if r.switching.Load() || r.ended.Load() != nil {
		return errSwitching()
	}
	return nil
}

// Times of a switchover.
const (
	switchLimit  = 10 * time.Minute       // for the whole switchover; then this manager serves again
	undoLimit    = 10 * time.Second       // for an earlier switchover to be undone; the standby waits 20 s for an answer
	stopLimit    = time.Minute            // for each step that stops something
	backupLimit  = 5 * time.Minute        // for a backup, with the wait for a running one
	heldLimit    = 5 * time.Second        // for a running backup, while clients wait
	shortDelay   = 5 * time.Second        // for clients, while services start or stop
	lastMessages = 2 * time.Second        // for open connections that deliver mail
	serveLimit   = time.Minute            // for the standby to serve the sites, once it is the manager
	roundTrip    = 300 * time.Millisecond // for TCP handshakes in progress, which the engines do not count as open connections
	stopCheck    = 100 * time.Millisecond // between two checks whether a step has ended
)

// Yield starts a switchover to the standby with the given node ID, and returns the connection for it; see package
// standby. If the connection ends before the standby has taken over, this manager undoes its steps and serves again.
func (r *Role) Yield(ctx context.Context, id string) (*os.File, error) {
	members := r.Rules.Members()
	i := slices.IndexFunc(members, func(n cluster.Registration) bool { return n.ID == id })
	if i < 0 {
		return nil, cluster.Refuse(cluster.RefusedFailed, "", "the manager cannot be replaced now: the standby is no longer a member")
	}
	if err := r.checkWrites(ctx); err != nil { // one may have begun since the rehearsal
		return nil, cannotSwitch(err)
	}
	// A password may have changed a moment ago. Whatever is not queued now would be reverted when this server is a node.
	if err := users.Publish(ctx, r.Server); err != nil {
		r.Log.Warn("cannot queue the latest changes of users", "error", err)
	}
	if err := r.beginSwitch(ctx); err != nil {
		return nil, err
	}
	own, other, err := standby.Pair()
	if err != nil {
		r.switching.Store(false)
		return nil, err
	}
	go func() {
		_ = panics.Catch(func() error { r.handOver(own, &members[i]); return nil })
		own.Close()
		r.switching.Store(false)
		r.Server.PokeBalance() // if it was replaced, both daemons end
	}()
	return other, nil
}

// errSwitching returns the refusal of a manager whose last switchover is neither undone nor complete.
func errSwitching() error {
	return cluster.Refuse(cluster.RefusedFailed, "wait a minute, then try again", "the manager is still busy with another switchover")
}

// beginSwitch sets r.switching, or returns a refusal if this manager cannot be replaced now. It first waits up to
// undoLimit for an earlier switchover to end: a promote that was killed may run again before its switchover is undone.
func (r *Role) beginSwitch(ctx context.Context) error {
	if wait.Poll(ctx, undoLimit, stopCheck, func() (bool, error) { return !r.switching.Load(), nil }) != nil {
		return errSwitching()
	}
	if err := r.CheckReplaceable(ctx); err != nil {
		return err
	}
	if !r.switching.CompareAndSwap(false, true) {
		return errSwitching()
	}
	return nil
}

// switchBackup returns the path of the last backup, while the standby takes over.
func (r *Role) switchBackup() string { return filepath.Join(r.Server.Lib, "switch.backup") }

// handOver runs the manager's side of a switchover on conn: it stops serving, sends a last backup, ends
// its role, and gives up its addresses. If the standby does not take over, it undoes the switchover.
func (r *Role) handOver(conn *os.File, to *cluster.Registration) {
	ctx, cancel := context.WithTimeout(r.Lifetime, switchLimit)
	defer cancel()
	_ = conn.SetDeadline(r.Server.Now().Add(switchLimit))
	r.Log.Info("the standby is taking over; sites are unavailable until it has finished", "node", to.Name)
	r.handing.Lock()
	defer r.handing.Unlock()
	file := r.switchBackup()
	defer os.Remove(file)
	stopMail := sync.OnceValue(func() error { return daemon.Try(ctx, r.Log, "cannot stop the mail servers", r.stopMail) })
	r.beforeMailCopy.Store(&stopMail)
	defer r.beforeMailCopy.Store(nil)
	err := daemon.Try(ctx, r.Log, "the standby has not taken over; this manager keeps serving", func(ctx context.Context) error {
		return standby.Yield(conn, func() (string, error) { return file, r.stopServing(ctx, to, file) }, func() error {
			if err := stopMail(); err != nil { // in case the standby has not asked for the mailboxes
				return err
			}
			return r.endRole(ctx, to.Name)
		})
	})
	if err != nil {
		cancel()
		if stopMail() == nil { // waits for a call in progress, which must not outlast the undoing
			r.dropDelivered()
		}
		r.Undo()
		return
	}

	// The standby closes the connection when it can serve the sites, and only lacks the addresses.
	_ = conn.SetDeadline(r.Server.Now().Add(serveLimit))
	_, _ = io.Copy(io.Discard, conn)
	_ = daemon.Try(ctx, r.Log, "cannot release the addresses yet", r.leaveAddresses)
	r.dropDelivered()
}

// stopServing stops everything through which clients change the state, site files or databases, and writes a last
// backup to file. The packets of clients are dropped meanwhile, so that they wait and are not refused. to is
// the standby. Mail continues until stopMail.
func (r *Role) stopServing(ctx context.Context, to *cluster.Registration, file string) error {
	r.countRequests(ctx) // most of them, before anybody waits

	if err := crontabs.Hold(ctx, r.Server); err != nil {
		return err
	}
	_ = daemon.Try(ctx, r.Log, "the switchover does not wait for a worker", func(ctx context.Context) error {
		return walmode.StopWorkers(ctx, r.Server)
	})
	delayErr := r.drainVisitors(ctx)
	if delayErr != nil {
		r.Log.Warn("clients will be refused during the switchover", "error", delayErr)
	}
	_ = daemon.Try(ctx, r.Log, "the switchover does not wait for a site", func(ctx context.Context) error {
		return walmode.StopServices(ctx, r.Server)
	})
	if err := r.stopOwnDovecot(ctx); err != nil {
		return err
	}
	if err := r.stopChanges(ctx, to.Name); err != nil {
		return err
	}
	if !r.Server.Sandboxed() {
		if err := vip.DelayFiles(ctx, command.Run, switchLimit, to.Address); err != nil {
			r.Log.Warn("the nodes' file access will be refused during the switchover", "error", err)
		}
	}
	// If clients are not delayed, remove the virtual IPs too: they reach this server's own programs there.
	if err := r.releaseItems(ctx, func(item converge.Item) bool { return changesFiles(item) || delayErr != nil && isVirtual(item) }); err != nil {
		return err
	}
	if err := r.stopCaches(ctx); err != nil {
		return err
	}
	if err := r.stopDatabase(ctx); err != nil {
		return err
	}
	r.countRequests(ctx)
	return r.writeBackup(ctx, file, heldLimit)
}

// writeBackup writes a backup to file. It waits up to patience for another iwx-cluster-setup to end.
func (r *Role) writeBackup(ctx context.Context, file string, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, backupLimit)
	defer cancel()
	took := wait.Stopwatch()
	err := wait.Until(ctx, wait.Every(time.Second), func() (bool, error) {
		backup := r.Tool(ctx, "iwx-cluster-setup", "backup", "--force", file)
		messages, err := command.Messages(backup)
		if err == nil || backup.ProcessState.ExitCode() == int(fault.Busy) && took() < patience {
			return err == nil, nil
		}
		causes := lists.CutPrefix(strings.Split(messages, "\n"), "iwx-cluster-setup: ")
		return true, errors.New(cmp.Or(lists.Join(causes, "; ", strings.TrimSpace), err.Error()))
	})
	return fault.Hint(fault.Wrap(err, "iwx-cluster-setup backup"), "on the manager: iwx-cluster-setup status; df -h %s", r.Server.Lib)
}

// drainVisitors delays new connections, gives the open ones a moment to end, and then delays these too. It spares mail.
func (r *Role) drainVisitors(ctx context.Context) error {
	mail := lb.MailPorts()
	var nodes []netip.Addr
	for _, node := range r.Rules.Members() {
		if node.Address.IsValid() {
			nodes = append(nodes, node.Address)
		}
	}
	err := r.delayClients(ctx, vip.HoldAllBut(nodes), switchLimit, mail...)
	_ = wait.Sleep(ctx, roundTrip)
	r.awaitIdle(ctx, r.Server.LatestConfig().Standby.DrainTimeout, func(port uint16) bool { return !slices.Contains(mail, port) })
	if err != nil {
		return err
	}
	return r.delayClients(ctx, vip.DelayClients, switchLimit, mail...)
}

// awaitIdle waits up to limit for the clients' connections to the selected ports to end.
func (r *Role) awaitIdle(ctx context.Context, limit time.Duration, selected func(port uint16) bool) {
	if busy := wait.Retry(ctx, limit, wait.Every(stopCheck), func(ctx context.Context) error { return r.checkIdle(ctx, selected) }); busy != nil {
		r.Log.Info("closing open connections", "error", busy)
	}
}

// countRequests counts the requests for the sites since the last count, so that the last backup has them.
func (r *Role) countRequests(ctx context.Context) {
	_ = daemon.Try(ctx, r.Log, "cannot count the last site requests", r.CountRequests)
}

// stopChanges records the node named to as the coming successor. From then on the state takes no changes, and
// only that node is answered. It waits until iwx-lb daemon has stopped balancing the sites.
func (r *Role) stopChanges(ctx context.Context, to string) error {
	epoch, err := r.Server.Store.Epoch(ctx)
	if err != nil {
		return err
	}
	if err := r.Server.Store.SaveSuccessor(ctx, cluster.Successor{OwnEpoch: epoch, Epoch: epoch, Node: to, At: r.Server.Now()}); err != nil {
		return err
	}
	if err := r.Rules.Refresh(ctx); err != nil {
		return err
	}
	r.Server.PokeBalance()
	return wait.Retry(ctx, stopLimit, wait.Every(stopCheck), func(ctx context.Context) error { return balancer.CheckStopped(ctx, r.Server, lb.MailPorts()...) })
}

// changesFiles reports whether clients change files through an item of the manager's profile.
func changesFiles(item converge.Item) bool {
	return item.Kind == storage.KindExport || item.Kind == endpoint.Kind
}

// isVirtual reports whether an item is a virtual IP, and not the quorum IP, at which the standby connects.
func isVirtual(item converge.Item) bool {
	var spec vip.Spec
	return item.Kind == vip.Kind && item.Decode(&spec) == nil && !spec.Quorum
}

// releaseItems removes the items that which selects from the manager's profile, and waits up to stopLimit
// until they are taken back. They stay out until Undo.
func (r *Role) releaseItems(ctx context.Context, which func(converge.Item) bool) error {
	r.Profiles.Withhold(which)
	if err := r.Profiles.UpdateOwn(ctx); err != nil {
		return err
	}
	return wait.Retry(ctx, stopLimit, wait.Every(stopCheck), func(ctx context.Context) error {
		saved, err := r.Server.Store.Profile().Load(ctx)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(saved.Begun, which); i >= 0 {
			return cmp.Or(desired.Faults(r.Profiles.Keeper.Status()), fmt.Errorf("%s has not been removed yet", saved.Begun[i]))
		}
		return nil
	})
}

// leaveAddresses resets the connections of clients, and gives up the virtual IPs and the quorum IP, which the
// new manager then takes.
func (r *Role) leaveAddresses(ctx context.Context) error {
	if !r.Server.Sandboxed() {
		addresses, except, err := r.clientAddresses(ctx)
		if err == nil {
			err = vip.CutClients(ctx, command.Run, addresses, except...)
		}
		if err != nil {
			r.Log.Info("cannot reset client connections; they will time out instead", "error", err)
		}
	}
	return r.releaseItems(ctx, func(item converge.Item) bool { return changesFiles(item) || item.Kind == vip.Kind })
}

// delayClients calls how to drop the packets of clients for limit at most. The
// ports for servers and administrators stay open, and so do those in open. With --root it does nothing.
func (r *Role) delayClients(ctx context.Context, how vip.Delay, limit time.Duration, open ...uint16) error {
	if r.Server.Sandboxed() {
		return nil
	}
	addresses, except, err := r.clientAddresses(ctx)
	if err != nil {
		return err
	}
	return how(ctx, command.Run, addresses, limit, append(except, open...)...)
}

// clientAddresses returns the addresses at which clients reach this manager. except has the ports that
// servers and administrators use there: SSH, NFS and the API.
func (r *Role) clientAddresses(ctx context.Context) (addresses []netip.Addr, except []uint16, err error) {
	setup, err := r.Server.Store.Balancing(ctx)
	if err != nil {
		return nil, nil, err
	}
	const ssh = 22
	except = []uint16{ssh, storage.Port}
	for _, at := range r.Rules.CurrentIdentity().ManagerAddresses() {
		addresses, except = append(addresses, at.Addr()), append(except, at.Port())
	}
	return append(addresses, setup.Addrs()...), except, nil
}

// checkIdle fails while an engine has open connections of clients at the selected ports.
func (r *Role) checkIdle(ctx context.Context, selected func(port uint16) bool) error {
	for _, engine := range balancer.UsableEngines(ctx, r.Server) {
		sessions, err := engine.Sessions(ctx)
		if err != nil {
			return err
		}
		for _, s := range sessions {
			if s.Active > 0 && selected(s.Key.Port()) {
				return fmt.Errorf("%s still has open connections", s.Key)
			}
		}
	}
	return nil
}

// endRole records that the node of that name has replaced this manager. The daemon ends after that.
func (r *Role) endRole(ctx context.Context, name string) error {
	coming, err := r.Server.Store.Successor(ctx)
	if err != nil {
		return err
	}
	if !coming.Switching() {
		return errors.New("this switchover is no longer recorded")
	}
	successor := cluster.Successor{
		OwnEpoch: coming.OwnEpoch, Epoch: coming.OwnEpoch + 1, Reason: "node " + name + " has taken over, by iwx-standby promote",
		HandedOver: true, At: coming.At,
	}
	if err := r.Server.Store.SaveSuccessor(ctx, successor); err != nil {
		return err
	}
	r.ended.Store(&successor)
	return nil
}

// retryUndo calls Undo again if the state still records a switchover and none is running: then an earlier
// Undo has failed.
func (r *Role) retryUndo(ctx context.Context) error {
	successor, err := r.Server.Store.Successor(ctx)
	if err != nil || !successor.Switching() || !r.switching.CompareAndSwap(false, true) {
		return err
	}
	defer r.switching.Store(false)
	r.Undo()
	return nil
}

// Undo reverses stopServing after a switchover that has failed, or that an earlier daemon has left unfinished. It deletes
// the record of the successor only after starting the databases and mail: while that exists, retryUndo tries again.
func (r *Role) Undo() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Lifetime), stopLimit)
	defer cancel()
	_ = os.Remove(r.switchBackup()) // the disk may be full
	r.Profiles.Withhold(nil)
	r.allowWrites(ctx)
	r.resumeCaches(ctx)
	_ = daemon.Try(ctx, r.Log, "cannot run the manager's sites again", func(context.Context) error {
		return walmode.RunHere(r.Server.Paths)
	})
	_ = daemon.Try(ctx, r.Log, "cannot start Dovecot again", r.resumeOwnDovecot)
	_ = daemon.Try(ctx, r.Log, "cannot start the mail servers again", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, stopLimit/2) // the sites do not wait for it
		defer cancel()
		return r.controlMail(ctx, mailserver.Start)
	})
	_ = daemon.Try(ctx, r.Log, "cannot resume service after a cancelled switchover", func(ctx context.Context) error {
		if err := r.Server.Store.EndSwitch(ctx); err != nil {
			return err
		}
		if err := r.Rules.Refresh(ctx); err != nil {
			return err
		}
		r.Server.PokeBalance()
		return r.Profiles.UpdateOwn(ctx)
	})

	// Replace the long delay of clients and nodes by a short one, in which the engine and the exports start
	// again. This has its own time limit, as the steps above may have used up theirs. stopServing has
	// already logged why delaying fails, if it does.
	ctx, cancel = context.WithTimeout(context.WithoutCancel(r.Lifetime), stopLimit)
	defer cancel()
	_ = r.delayClients(ctx, vip.Hold, shortDelay)
	if !r.Server.Sandboxed() {
		_ = vip.DelayFiles(ctx, command.Run, shortDelay, r.Rules.CurrentIdentity().Address)
		r.holdEnds.Store(new(r.Server.Now().Add(shortDelay)))
	}
}

// endHold removes the rules that Undo has left, once their time is over and unless another switchover needs them.
func (r *Role) endHold(ctx context.Context) {
	ends := r.holdEnds.Load()
	if ends == nil || r.Server.Now().Before(*ends) || !r.handing.TryLock() {
		return
	}
	defer r.handing.Unlock()
	if r.CheckServing() == nil && r.holdEnds.CompareAndSwap(ends, nil) {
		vip.Release(ctx, command.Run)
	}
}
