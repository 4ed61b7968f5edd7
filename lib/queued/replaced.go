package queued

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/database"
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
	if err != nil || m.ended.Load() != nil {
		return err
	}
	for _, r := range rivals {
		limited, cancel := context.WithTimeout(ctx, replacedLimit)
		r.Claim, err = api.FetchClaim(limited, r.at, netip.Addr{}, m.ca, m.ctx.Now)
		if cancel(); err != nil {
			continue // no manager is there
		}
		if err := m.rules.Meet(ctx, r.Rival); err != nil || m.rules.Successor() != nil {
			return err
		}
		m.log.Warn("another server acts as the manager, but has no proof of a later epoch; if this lasts, power it off", "address", r.at)
	}
	return nil
}

// rival is a place where a successor would answer, and what that would mean.
type rival struct {
	cluster.Rival
	at netip.AddrPort
}

// rivals returns where to look for a successor: at the quorum IP, if iwx manages it and it is not here, and at the standby's
// own address. The second also works after this server has taken the quorum IP, which ARP does not prevent where a
// provider routes it.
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
	for _, n := range m.rules.Members() {
		if n.ID == standby.Node && n.Address != m.Identity.Address { // a promoted server lists itself for a while
			// Without a claim, a manager that nodes connect to leaves the question to them.
			r := cluster.Rival{Later: !m.rules.Polled(), Reason: fmt.Sprintf("its standby %s is responding as the manager", n.Name)}
			list = append(list, rival{r, netip.AddrPortFrom(n.Address, quorum.Port())})
		}
	}
	_, here := host.Facts{Addresses: addresses}.Find(quorum.Addr())
	if m.Sandboxed() { // an address belongs to whoever listens there
		here = m.front != nil
	}
	if here {
		return list, nil
	}
	r := cluster.Rival{Reason: fmt.Sprintf("another server is responding as the manager at the quorum IP %s", quorum.Addr())}
	r.Later, err = m.noPredecessorLeft(ctx)
	return append(list, rival{r, quorum}), err
}

// noPredecessorLeft reports whether no earlier manager can come back: there was none, or all have rejoined. A restore
// does not record which server it replaces.
func (m *managerDaemon) noPredecessorLeft(ctx context.Context) (bool, error) {
	if epoch, err := m.Store.Epoch(ctx); err != nil || epoch == 1 {
		return err == nil, err
	}
	if taken, err := m.Store.Takeover(ctx); err != nil || taken == nil || taken.Node == "" {
		return false, err
	}
	formers, err := m.Store.FormerManagers(ctx)
	for _, f := range formers {
		if f.Name != m.Identity.Name && !slices.ContainsFunc(m.rules.Members(), func(n cluster.Registration) bool { return n.Name == f.Name }) {
			return false, nil
		}
	}
	return len(formers) > 0, err
}

// giveUp stops the services that outlive the daemon, after another manager has replaced this one: writes to
// MariaDB, everything in the profile (exports, virtual IPs, zones), and the backup timer. It returns the
// error with which the daemon ends; systemd starts it again only if the profile is not taken back.
func (m *managerDaemon) giveUp(ctx context.Context, successor *cluster.Successor) error {
	if used, _ := database.OnManager(ctx, m.current()); used {
		_ = m.tryLogged(ctx, "MariaDB would restart writable", func(context.Context) error { return database.ReplicaOf(m.Server).Hold() })
	}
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
