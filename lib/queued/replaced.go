package queued

import (
	"context"
	"crypto/tls"
	"fmt"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/desired"
	"iwx/lib/lb/vip"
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
		_ = m.tryLogged(ctx, "cannot check whether another manager has the quorum IP", m.checkReplaced)
		_ = m.tryLogged(ctx, "cannot check whether a switchover has failed", m.retryUndo)
	}
	return nil
}

// checkReplaced finds out whether the standby has taken over while this server was off. No node can report
// that, since nodes connect to the quorum IP. If the quorum IP is not here, and a server answers there with a
// manager's certificate, checkReplaced records it as the successor. It only acts if iwx manages the quorum
// IP.
func (m *managerDaemon) checkReplaced(ctx context.Context) error {
	standby, err := m.Store.Standby(ctx)
	if err != nil || !standby.Quorum || m.Sandboxed() {
		return err
	}
	addresses, err := host.Addresses()
	if err != nil {
		return err
	}
	id, err := m.Store.Identity(ctx)
	if err != nil {
		return err
	}
	if _, here := (host.Facts{Addresses: addresses}).Find(id.Manager.Addr()); here {
		return nil
	}
	config, err := pki.ClientConfig(m.ca, m.creds, m.ctx.Now)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, replacedLimit)
	defer cancel()
	conn, err := (&tls.Dialer{Config: config}).DialContext(limited, "tcp", id.Manager.String())
	if err != nil {
		return nil // nobody has the address, and this server takes it
	}
	conn.Close()
	epoch, err := m.Store.Epoch(ctx)
	if err != nil {
		return err
	}
	err = m.Store.SaveSuccessor(ctx, cluster.Successor{
		OwnEpoch: epoch, Epoch: epoch + 1, Reason: fmt.Sprintf("another server is responding as the manager at the quorum IP %s", id.Manager.Addr()), At: m.ctx.Now(),
	})
	if err != nil {
		return err
	}
	return m.rules.Refresh(ctx)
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
	_ = m.tryLogged(ctx, "cannot start Postfix, which this server's own mail needs", func(ctx context.Context) error { return m.controlMail(ctx, "start --no-block") })
	if !m.Sandboxed() {
		vip.Release(ctx, command.Run)
		// Drop, and do not refuse, connections that still arrive here: TCP repeats them to the new manager.
		_ = m.delayClients(ctx, vip.Hold, lastRequests)
		if err := systemd.DisableNow(ctx, "iwx-backup.timer"); err != nil {
			m.log.Warn("cannot disable this server's backup timer", "error", err)
		}
	}
	return successor.Err(fault.Unhealthy)
}
