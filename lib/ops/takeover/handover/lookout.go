package handover

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/database/replication"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/appliers"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Times of the search for another manager.
const (
	replacedCheck = 5 * time.Second
	replacedLimit = 2 * time.Second // for its answer
)

// Lookout finds out whether another server has replaced this manager.
type Lookout struct {
	Server *local.Server
	Log    *slog.Logger
	Rules  *cluster.Manager
	Role   *Role

	serving bool // the API is listening
	missed  int  // the checks in a row that have not reached the standby
}

// Run looks for a successor while this manager serves, until ctx ends. It also finishes undoing a failed switchover.
func (l *Lookout) Run(ctx context.Context) error {
	l.serving = true
	for wait.Sleep(ctx, wait.Beat(replacedCheck)) == nil {
		_ = daemon.Round(ctx, l.Log, "cannot check whether there is another manager", l.checkReplaced)
		_ = daemon.Round(ctx, l.Log, "cannot record whether the standby is reachable", l.recordStandby)
		_ = daemon.Round(ctx, l.Log, "cannot check whether a switchover has failed", l.Role.retryUndo)
		l.Role.endHold(ctx)
	}
	return nil
}

// standbyNode returns the server that could replace this manager, or nil. A promoted server lists itself for a while.
func (l *Lookout) standbyNode(ctx context.Context) (*cluster.Registration, error) {
	saved, err := l.Server.Store.Standby(ctx)
	if err != nil {
		return nil, err
	}
	for _, node := range l.Rules.Members() {
		if node.ID == saved.Node && node.Address != l.Server.Identity.Address {
			return &node, nil
		}
	}
	return nil, nil
}

// apiOf returns where a standby answers, both as a node and after a takeover.
func (l *Lookout) apiOf(node *cluster.Registration) netip.AddrPort {
	return netip.AddrPortFrom(node.Address, l.Rules.CurrentIdentity().Manager.Port())
}

// recordStandby records whether the next boot has to wait for the standby. It need not for one that is down, too old to
// answer, or behind a firewall.
func (l *Lookout) recordStandby(ctx context.Context) error {
	const maxMissed = 2 // Its daemon may be restarting.
	node, err := l.standbyNode(ctx)
	if err != nil {
		return err
	}
	seen := l.Server.StandbySeen
	if node == nil {
		return atomicfile.Remove(seen)
	}
	if sockets.TryDial(ctx, "tcp", l.apiOf(node).String(), replacedLimit) == nil {
		l.missed = 0
		if atomicfile.Exists(seen) {
			return nil
		}
		return atomicfile.Write(seen, nil, 0o600)
	}
	l.missed++
	if l.missed <= maxMissed || ctx.Err() != nil {
		return nil
	}
	return atomicfile.Remove(seen)
}

// checkReplaced finds out whether another server has become the manager while this one was off, and records that. No node
// can report it, since nodes connect to the quorum IP.
func (l *Lookout) checkReplaced(ctx context.Context) error {
	rivals, err := l.rivals(ctx)
	if err != nil || l.Role.ended.Load() != nil {
		return err
	}
	for _, r := range rivals {
		limited, cancel := context.WithTimeout(ctx, replacedLimit)
		r.Claim, err = api.FetchClaim(limited, r.at, netip.Addr{}, l.Rules.Signer.CA.Cert, l.Server.Now)
		if cancel(); err != nil {
			continue // no manager is there
		}
		if err := l.Rules.Meet(ctx, r.Rival); err != nil || l.Rules.Successor() != nil {
			return err
		}
		l.Log.Warn("another server acts as the manager, but has no proof of a later epoch; if this lasts, power it off", "address", r.at)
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
func (l *Lookout) rivals(ctx context.Context) (list []rival, err error) {
	standby, err := l.Server.Store.Standby(ctx)
	if err != nil || !standby.Quorum {
		return nil, err
	}
	addresses, err := host.Addresses()
	if err != nil {
		return nil, err
	}
	quorum := l.Rules.CurrentIdentity().Manager
	node, err := l.standbyNode(ctx)
	if err != nil {
		return nil, err
	}
	if node != nil {
		// Without a claim, a manager that nodes connect to leaves the question to them.
		r := cluster.Rival{Later: !l.Rules.Polled(), Reason: fmt.Sprintf("its standby %s is responding as the manager", node.Name)}
		list = append(list, rival{r, l.apiOf(node)})
	}
	_, here := host.Facts{Addresses: addresses}.Find(quorum.Addr())
	if l.Server.Sandboxed() { // an address belongs to whoever listens there
		here = l.serving
	}
	if here {
		return list, nil
	}
	r := cluster.Rival{Reason: fmt.Sprintf("another server is responding as the manager at the quorum IP %s", quorum.Addr())}
	r.Later, err = l.noPredecessorLeft(ctx)
	return append(list, rival{r, quorum}), err
}

// noPredecessorLeft reports whether no earlier manager can come back: there was none, or all have rejoined. A restore
// does not record which server it replaces.
func (l *Lookout) noPredecessorLeft(ctx context.Context) (bool, error) {
	if epoch, err := l.Server.Store.Epoch(ctx); err != nil || epoch == 1 {
		return err == nil, err
	}
	if taken, err := l.Server.Store.Takeover(ctx); err != nil || taken == nil || taken.Node == "" {
		return false, err
	}
	formers, err := l.Server.Store.FormerManagers(ctx)
	for _, f := range formers {
		if f.Name != l.Server.Identity.Name && !slices.ContainsFunc(l.Rules.Members(), func(n cluster.Registration) bool { return n.Name == f.Name }) {
			return false, nil
		}
	}
	return len(formers) > 0, err
}

// GiveUp stops the services that outlive the daemon, after another manager has replaced this one: writes to
// MariaDB, the manager's part of the profile (exports, virtual IPs, zones, mail), and the backup timer. It returns the
// error with which the daemon ends; systemd starts it again only if the profile is not taken back.
func (r *Role) GiveUp(ctx context.Context, successor *cluster.Successor) error {
	defer r.releaseClients(ctx)
	r.retireCrontabs(ctx)
	if used, _ := replication.OnManager(ctx, r.Server.Latest()); used {
		_ = daemon.Try(ctx, r.Log, "MariaDB would restart writable", func(context.Context) error { return replication.ReplicaOf(r.Server).Hold() })
	}
	r.stopWrites(ctx)
	setup.HoldMail(ctx, r.Server.Root, r.Log)
	if err := appliers.Resign(ctx, r.Server, r.Server.Now); err != nil {
		return fault.WithCode(fmt.Errorf("%s; some of its services are still running: %w", successor, err), fault.Failed)
	}
	_ = daemon.Try(ctx, r.Log, "cannot remove the quorum IP", r.dropQuorumIP)
	// A switchover has stopped Postfix, maybe under an earlier daemon.
	_ = daemon.Try(ctx, r.Log, "cannot start Postfix, which this server's own mail needs", func(ctx context.Context) error { return r.controlMail(ctx, mailserver.Start) })
	if !r.Server.Sandboxed() {
		if err := systemd.DisableNow(ctx, setup.BackupTimer); err != nil {
			r.Log.Warn("cannot disable this server's backup timer", "error", err)
		}
	}
	return successor.Err(fault.Unhealthy)
}

// dropQuorumIP removes the quorum IP if the system's network configuration has added it again at the boot. A manager
// that has handed over has no item for it any more, and would compete with its successor for the address.
func (r *Role) dropQuorumIP(ctx context.Context) error {
	quorum := r.Server.Identity.Manager.Addr()
	if r.Server.Sandboxed() || quorum == r.Server.Identity.Address || host.LacksAddress(quorum) {
		return nil
	}
	standby, err := r.Server.Store.Standby(ctx)
	if err != nil || !standby.Quorum {
		return err
	}
	r.Log.Warn("removing the quorum IP, which belongs to the new manager; remove it from this server's network configuration too", "address", quorum)
	item, err := vip.Item(quorum, vip.Spec{Role: vip.Announced, Quorum: true})
	if err != nil {
		return err
	}
	return appliers.Converger(r.Server, r.Server.Now, r.Log, nil).Appliers[vip.Kind].Remove(ctx, item)
}

// releaseClients ends the delay of clients, however giving up the role has gone. As a node, this server gets visitors
// at the same virtual IPs.
func (r *Role) releaseClients(ctx context.Context) {
	if r.Server.Sandboxed() {
		return
	}
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopLimit)
	defer cancel()
	vip.Release(cleanup, command.Run)

	// For a moment, drop connections that still arrive here instead of refusing them. TCP repeats them to the new manager.
	if r.delayClients(ctx, vip.Hold, shortDelay) == nil {
		_ = wait.Sleep(ctx, shortDelay)
	}
	vip.Release(cleanup, command.Run)
}
