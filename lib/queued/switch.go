package queued

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/converge"
	"iwx/lib/converge/nfs"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/vip"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/balancer"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Times of a planned switch.
const (
	switchLimit  = 10 * time.Minute       // for the whole switch; then this manager serves again
	undoLimit    = 10 * time.Second       // for an earlier switch to be undone; the standby waits 20 s for an answer
	stopLimit    = time.Minute            // for each step that stops something
	backupLimit  = 5 * time.Minute        // for a backup, with the wait for a running one
	heldLimit    = 5 * time.Second        // for a running backup, while clients wait
	shortDelay   = 5 * time.Second        // for clients, while services start or stop
	lastMessages = 2 * time.Second        // for open connections that deliver mail
	serveLimit   = time.Minute            // for the standby to serve the sites, once it is the manager
	roundTrip    = 300 * time.Millisecond // for TCP handshakes in progress, which the engines do not count as open connections
	stopCheck    = 100 * time.Millisecond // between two checks whether a step has ended
)

// yield begins a planned switch to the standby, whose node id is id, and returns the connection for it; see
// package standby. handOver serves the other end. If the connection ends before the standby has taken over,
// this manager undoes the switch and serves again.
func (m *managerDaemon) yield(ctx context.Context, id string) (*os.File, error) {
	members := m.rules.Members()
	i := slices.IndexFunc(members, func(n cluster.Registration) bool { return n.ID == id })
	if i < 0 {
		return nil, cluster.Refuse(cluster.RefusedFailed, "", "the manager cannot be replaced now: the standby is no longer a member")
	}
	if err := m.checkWrites(ctx); err != nil { // one may have begun since the rehearsal
		return nil, cannotSwitch(err)
	}
	if err := m.beginSwitch(ctx); err != nil {
		return nil, err
	}
	own, other, err := standby.Pair()
	if err != nil {
		m.switching.Store(false)
		return nil, err
	}
	go func() {
		_ = panics.Catch(func() error { m.handOver(own, &members[i]); return nil })
		own.Close()
		m.switching.Store(false)
		m.PokeBalance() // if it was replaced, both daemons end
	}()
	return other, nil
}

// errSwitching returns the refusal of a manager whose last switch is neither undone nor complete.
func errSwitching() error {
	return cluster.Refuse(cluster.RefusedFailed, "wait a minute, then try again", "the manager is still busy with another switchover")
}

// beginSwitch sets m.switching, or returns a refusal if this manager cannot be replaced now. It first waits up to
// undoLimit for an earlier switch to end: a promote that was killed may run again before its switch is undone.
func (m *managerDaemon) beginSwitch(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, undoLimit)
	defer cancel()
	if wait.Until(limited, wait.Every(stopCheck), func() (bool, error) { return !m.switching.Load(), nil }) != nil {
		return errSwitching()
	}
	if err := m.checkSwitch(ctx); err != nil {
		return err
	}
	if !m.switching.CompareAndSwap(false, true) {
		return errSwitching()
	}
	return nil
}

// switchBackup returns the path of the last backup, while the standby takes over.
func (m *managerDaemon) switchBackup() string { return filepath.Join(m.Lib, "switch.backup") }

// handOver runs the manager's side of a planned switch on conn: it stops serving, sends a last backup, ends
// its role, and gives up its addresses. If the standby does not take over, it undoes the switch.
func (m *managerDaemon) handOver(conn *os.File, to *cluster.Registration) {
	ctx, cancel := context.WithTimeout(m.ctx, switchLimit)
	defer cancel()
	_ = conn.SetDeadline(m.ctx.Now().Add(switchLimit))
	m.log.Info("the standby is taking over; sites are unavailable until it has finished", "node", to.Name)
	m.handing.Lock()
	defer m.handing.Unlock()
	file := m.switchBackup()
	defer os.Remove(file)
	stopMail := sync.OnceValue(func() error { return m.tryLogged(ctx, "cannot stop the mail servers", m.stopMail) })
	m.beforeMailCopy.Store(&stopMail)
	defer m.beforeMailCopy.Store(nil)
	err := m.tryLogged(ctx, "the standby has not taken over; this manager keeps serving", func(ctx context.Context) error {
		return standby.Yield(conn, func() (string, error) { return file, m.stopServing(ctx, to, file) }, func() error {
			if err := stopMail(); err != nil { // in case the standby has not asked for the mailboxes
				return err
			}
			return m.endRole(ctx, to.Name)
		})
	})
	if err != nil {
		cancel()
		if stopMail() == nil { // waits for a call in progress, which must not outlast the undoing
			m.dropDelivered()
		}
		m.undoSwitch()
		return
	}

	// The standby closes the connection when it can serve the sites, and only lacks the addresses.
	_ = conn.SetDeadline(m.ctx.Now().Add(serveLimit))
	_, _ = io.Copy(io.Discard, conn)
	_ = m.tryLogged(ctx, "cannot release the addresses yet", m.leaveAddresses)
	m.dropDelivered()
}

// stopServing stops everything through which clients change the state, site files or databases, and writes a last
// backup to file. The packets of clients are dropped meanwhile, so that they wait and are not refused. to is
// the standby. Mail continues until stopMail.
func (m *managerDaemon) stopServing(ctx context.Context, to *cluster.Registration, file string) error {
	m.countRequests(ctx) // most of them, before anybody waits

	delayErr := m.drainVisitors(ctx)
	if delayErr != nil {
		m.log.Warn("clients will be refused during the switchover", "error", delayErr)
	}
	if err := m.stopChanges(ctx, to.Name); err != nil {
		return err
	}
	if !m.Sandboxed() {
		if err := vip.DelayFiles(ctx, command.Run, switchLimit, to.Address); err != nil {
			m.log.Warn("the nodes' file access will be refused during the switchover", "error", err)
		}
	}
	// If clients are not delayed, remove the virtual IPs too: they reach this server's own programs there.
	if err := m.releaseItems(ctx, func(item converge.Item) bool { return changesFiles(item) || delayErr != nil && isVirtual(item) }); err != nil {
		return err
	}
	if err := m.stopDatabase(ctx); err != nil {
		return err
	}
	m.countRequests(ctx)
	return m.writeBackup(ctx, file, heldLimit)
}

// writeBackup writes a backup to file. It waits up to patience for another iwx-cluster-setup to end.
func (m *managerDaemon) writeBackup(ctx context.Context, file string, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, backupLimit)
	defer cancel()
	took := wait.Stopwatch()
	err := wait.Until(ctx, wait.Every(time.Second), func() (bool, error) {
		backup := m.toolCommand(ctx, "iwx-cluster-setup", "backup", "--force", file)
		messages, err := command.Messages(backup)
		if err == nil || backup.ProcessState.ExitCode() == int(fault.Busy) && took() < patience {
			return err == nil, nil
		}
		var causes []string
		for line := range strings.Lines(messages) {
			if cause, is := strings.CutPrefix(line, "iwx-cluster-setup: "); is {
				causes = append(causes, strings.TrimSpace(cause))
			}
		}
		return true, errors.New(cmp.Or(strings.Join(causes, "; "), err.Error()))
	})
	if err != nil {
		return fault.Hint(fmt.Errorf("iwx-cluster-setup backup: %w", err), "on the manager: iwx-cluster-setup status; df -h %s", m.Lib)
	}
	return nil
}

// drainVisitors delays new connections, gives the open ones a moment to end, and then delays these too. It spares mail.
func (m *managerDaemon) drainVisitors(ctx context.Context) error {
	mail := lb.MailPorts()
	var nodes []netip.Addr
	for _, node := range m.rules.Members() {
		if node.Address.IsValid() {
			nodes = append(nodes, node.Address)
		}
	}
	err := m.delayClients(ctx, vip.HoldAllBut(nodes), switchLimit, mail...)
	_ = wait.Sleep(ctx, roundTrip)
	m.awaitIdle(ctx, m.config.Load().Standby.DrainTimeout, func(port uint16) bool { return !slices.Contains(mail, port) })
	if err != nil {
		return err
	}
	return m.delayClients(ctx, vip.DelayClients, switchLimit, mail...)
}

// awaitIdle waits up to limit for the clients' connections to the selected ports to end.
func (m *managerDaemon) awaitIdle(ctx context.Context, limit time.Duration, selected func(port uint16) bool) {
	if busy := m.waitUntil(ctx, limit, func(ctx context.Context) error { return m.checkIdle(ctx, selected) }); busy != nil {
		m.log.Info("closing open connections", "error", busy)
	}
}

// countRequests counts the requests for the sites since the last count, so that the last backup has them.
func (m *managerDaemon) countRequests(ctx context.Context) {
	_ = m.tryLogged(ctx, "cannot count the last site requests", m.traffic.once)
}

// stopChanges records the node named to as the coming successor. From then on the state takes no changes, and
// only that node is answered. It waits until iwx-lb daemon has stopped balancing the sites.
func (m *managerDaemon) stopChanges(ctx context.Context, to string) error {
	epoch, err := m.Store.Epoch(ctx)
	if err != nil {
		return err
	}
	if err := m.Store.SaveSuccessor(ctx, cluster.Successor{OwnEpoch: epoch, Epoch: epoch, Node: to, At: m.ctx.Now()}); err != nil {
		return err
	}
	if err := m.rules.Refresh(ctx); err != nil {
		return err
	}
	m.PokeBalance()
	return m.waitUntil(ctx, stopLimit, func(ctx context.Context) error { return balancer.CheckStopped(ctx, m.Server, lb.MailPorts()...) })
}

// changesFiles reports whether clients change files through an item of the manager's profile.
func changesFiles(item converge.Item) bool {
	return item.Kind == nfs.KindExport || item.Kind == endpoint.Kind
}

// isVirtual reports whether an item is a virtual IP, and not the quorum IP, at which the standby connects.
func isVirtual(item converge.Item) bool {
	var spec vip.Spec
	return item.Kind == vip.Kind && item.Decode(&spec) == nil && !spec.Quorum
}

// releaseItems removes the items that which selects from the manager's profile, and waits up to stopLimit
// until they are taken back. They stay out until m.released is cleared.
func (m *managerDaemon) releaseItems(ctx context.Context, which func(converge.Item) bool) error {
	m.released.Store(&which)
	if err := m.updateProfile(ctx); err != nil {
		return err
	}
	return m.waitUntil(ctx, stopLimit, func(ctx context.Context) error {
		saved, err := m.Store.Profile().Load(ctx)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(saved.Begun, which); i >= 0 {
			return cmp.Or(desired.Faults(m.keeper.Status()), fmt.Errorf("%s has not been removed yet", saved.Begun[i]))
		}
		return nil
	})
}

// leaveAddresses resets the connections of clients, and gives up the virtual IPs and the quorum IP, which the
// new manager then takes.
func (m *managerDaemon) leaveAddresses(ctx context.Context) error {
	if !m.Sandboxed() {
		addresses, except, err := m.clientAddresses(ctx)
		if err == nil {
			err = vip.CutClients(ctx, command.Run, addresses, except...)
		}
		if err != nil {
			m.log.Info("cannot reset client connections; they will time out instead", "error", err)
		}
	}
	return m.releaseItems(ctx, func(item converge.Item) bool { return changesFiles(item) || item.Kind == vip.Kind })
}

// waitUntil repeats check until it succeeds. After the limit, it returns the last error.
func (m *managerDaemon) waitUntil(ctx context.Context, limit time.Duration, check func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err := check(limited)
		if err == nil || wait.Sleep(limited, stopCheck) != nil {
			return err
		}
	}
}

// delayClients calls how to drop the packets of clients for limit at most. The
// ports for servers and administrators stay open, and so do those in open. With --root it does nothing.
func (m *managerDaemon) delayClients(ctx context.Context, how vip.Delay, limit time.Duration, open ...uint16) error {
	if m.Sandboxed() {
		return nil
	}
	addresses, except, err := m.clientAddresses(ctx)
	if err != nil {
		return err
	}
	return how(ctx, command.Run, addresses, limit, append(except, open...)...)
}

// clientAddresses returns the addresses at which clients reach this manager. except has the ports that
// servers and administrators use there: SSH, NFS and the API.
func (m *managerDaemon) clientAddresses(ctx context.Context) (addresses []netip.Addr, except []uint16, err error) {
	setup, err := m.Store.Balancing(ctx)
	if err != nil {
		return nil, nil, err
	}
	const ssh, nfsd = 22, 2049
	except = []uint16{ssh, nfsd}
	for _, at := range m.rules.CurrentIdentity().ManagerAddresses() {
		addresses, except = append(addresses, at.Addr()), append(except, at.Port())
	}
	for _, v := range setup.VIPs {
		addresses = append(addresses, v.Addr)
	}
	return addresses, except, nil
}

// checkIdle fails while an engine has open connections of clients at the selected ports.
func (m *managerDaemon) checkIdle(ctx context.Context, selected func(port uint16) bool) error {
	for _, engine := range balancer.UsableEngines(ctx, m.Server) {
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
func (m *managerDaemon) endRole(ctx context.Context, name string) error {
	epoch, err := m.Store.Epoch(ctx)
	if err != nil {
		return err
	}
	successor := cluster.Successor{OwnEpoch: epoch, Epoch: epoch + 1, Reason: "node " + name + " has taken over, by iwx-standby promote", HandedOver: true, At: m.ctx.Now()}
	if err := m.Store.SaveSuccessor(ctx, successor); err != nil {
		return err
	}
	m.ended.Store(&successor)
	return nil
}

// retryUndo calls undoSwitch again if the state still records a switch and none is running: then an earlier
// undoSwitch has failed.
func (m *managerDaemon) retryUndo(ctx context.Context) error {
	successor, err := m.Store.Successor(ctx)
	if err != nil || !successor.Switching() || !m.switching.CompareAndSwap(false, true) {
		return err
	}
	defer m.switching.Store(false)
	m.undoSwitch()
	return nil
}

// undoSwitch undoes stopServing after a switch that has failed, or that an earlier daemon has left
// unfinished. It deletes the record of the successor after the databases and the mail are started: while the
// record exists, retryUndo repeats all of this.
func (m *managerDaemon) undoSwitch() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(m.ctx), stopLimit)
	defer cancel()
	_ = os.Remove(m.switchBackup()) // the disk may be full
	m.released.Store(nil)
	m.allowWrites(ctx)
	_ = m.tryLogged(ctx, "cannot start the mail servers again", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, stopLimit/2) // the sites do not wait for it
		defer cancel()
		return m.controlMail(ctx, mailserver.Start)
	})
	_ = m.tryLogged(ctx, "cannot resume service after a cancelled switchover", func(ctx context.Context) error {
		if err := m.Store.EndSwitch(ctx); err != nil {
			return err
		}
		if err := m.rules.Refresh(ctx); err != nil {
			return err
		}
		m.PokeBalance()
		return m.updateProfile(ctx)
	})

	// Replace the long delay of clients and nodes by a short one, in which the engine and the exports start
	// again. This has its own time limit, as the steps above may have used up theirs. stopServing has
	// already logged why delaying fails, if it does.
	ctx, cancel = context.WithTimeout(context.WithoutCancel(m.ctx), stopLimit)
	defer cancel()
	_ = m.delayClients(ctx, vip.Hold, shortDelay)
	if !m.Sandboxed() {
		_ = vip.DelayFiles(ctx, command.Run, shortDelay, m.rules.CurrentIdentity().Address)
	}
}
