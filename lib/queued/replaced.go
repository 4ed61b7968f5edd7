package queued

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/desired"
	"iwx/lib/lb/vip"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Times of the search for another manager.
const (
	replacedCheck = 5 * time.Second
	replacedLimit = 2 * time.Second // for its answer
)

// watchReplaced calls checkReplaced and retryUndo at intervals until ctx ends.
func (m *managerDaemon) watchReplaced(ctx context.Context) error {
	for wait.Sleep(ctx, replacedCheck) == nil {
		_ = m.tryLogged(ctx, "cannot check whether there is another manager", m.checkReplaced)
		_ = m.tryLogged(ctx, "cannot check whether a switchover has failed", m.retryUndo)
	}
	return nil
}

// checkReplaced finds out whether another server has become the manager while this one was off, and records that. No node
// can report it, since nodes connect to the quorum IP.
func (m *managerDaemon) checkReplaced(ctx context.Context) error {
	rivals, err := m.rivals(ctx)
	if err != nil || rivals == nil {
		return err
	}
	config, err := pki.ClientConfig(m.ca, m.creds, m.ctx.Now)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(rivals, func(r rival) bool {
		ctx, cancel := context.WithTimeout(ctx, replacedLimit)
		defer cancel()
		conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", r.at.String())
		if err == nil { // it has a manager's certificate
			conn.Close()
		}
		return err == nil
	})
	if i < 0 {
		return nil
	}
	epoch, err := m.Store.Epoch(ctx)
	if err != nil {
		return err
	}
	if err := m.Store.SaveSuccessor(ctx, cluster.Successor{OwnEpoch: epoch, Epoch: epoch + 1, Reason: rivals[i].reason, At: m.ctx.Now()}); err != nil {
		return err
	}
	return m.rules.Refresh(ctx)
}

// rival is a place where a successor would answer, and what that would mean.
type rival struct {
	at     netip.AddrPort
	reason string
}

// rivals returns where to look for a successor: at the quorum IP, if iwx manages it and it is not here, and at the standby's
// own address. The second also works after this server has taken the quorum IP, which ARP does not prevent where a
// provider routes it. A manager that nodes connect to leaves the question to them.
func (m *managerDaemon) rivals(ctx context.Context) (list []rival, err error) {
	standby, err := m.Store.Standby(ctx)
	if err != nil || !standby.Quorum {
		return nil, err
	}
	addresses, err := host.Addresses()
	if err != nil {
		return nil, err
	}
	quorum := m.rules.CurrentIdentity().Manager
	if _, here := (host.Facts{Addresses: addresses}).Find(quorum.Addr()); !here && !m.Sandboxed() {
		list = append(list, rival{quorum, fmt.Sprintf("another server is responding as the manager at the quorum IP %s", quorum.Addr())})
	}
	for _, n := range m.rules.Members() {
		if n.ID == standby.Node && n.Address != m.Identity.Address && !m.rules.Polled() { // a promoted server lists itself for a while
			list = append(list, rival{netip.AddrPortFrom(n.Address, quorum.Port()), fmt.Sprintf("its standby %s is responding as the manager", n.Name)})
		}
	}
	return list, nil
}

// giveUp stops the services that outlive the daemon, after another manager has replaced this one: writes to
// MariaDB, everything in the profile (exports, virtual IPs, zones), and the backup timer. It returns the
// error with which the daemon ends; systemd starts it again only if the profile is not taken back.
func (m *managerDaemon) giveUp(ctx context.Context, successor *cluster.Successor) error {
	m.stopWrites(ctx)
	m.holdMail(ctx)
	if err := desired.TakeBack(ctx, m.Server, m.ctx.Now); err != nil {
		return fault.WithCode(fmt.Errorf("%s; some of its services are still running: %w", successor, err), fault.Failed)
	}
	// A switch has stopped Postfix, maybe under an earlier daemon.
	_ = m.tryLogged(ctx, "cannot start Postfix, which this server's own mail needs", func(ctx context.Context) error { return m.controlMail(ctx, mailserver.Start) })
	if !m.Sandboxed() {
		vip.Release(ctx, command.Run)
		// Drop, and do not refuse, connections that still arrive here: TCP repeats them to the new manager.
		_ = m.delayClients(ctx, vip.Hold, shortDelay)
		if err := systemd.DisableNow(ctx, "iwx-backup.timer"); err != nil {
			m.log.Warn("cannot disable this server's backup timer", "error", err)
		}
	}
	return successor.Err(fault.Unhealthy)
}
