package takeover

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"iwx/lib/converge"
	"iwx/lib/converge/nfs"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Times in which a new manager begins to serve.
const (
	engineLimit = 20 * time.Second // for the engine; clients wait
	freeLimit   = 30 * time.Second // for an old manager to give up its addresses
)

// serve starts the services of the new manager and enables their units. releaseOld has the old manager give
// up its addresses; it may be called twice.
func (here *server) serve(releaseOld func()) error {
	balancing, err := here.Store.Balancing(here.Ctx)
	if err != nil {
		return err
	}
	units := []string{local.DaemonUnit, setup.BackupTimer}
	if len(balancing.Policies) > 0 {
		units = append(units, local.BalanceUnit)
	}
	if here.EnablesUnits() && !here.QueueDaemon().Runs() { // else the daemon has done it
		if err := here.beginServing(&balancing, releaseOld); err != nil {
			return err
		}
	}
	releaseOld()
	_, err = here.TakeSteps([]setup.Step{here.UnitStep(units...)}) // last, as systemd's reload is slow
	return err
}

// beginServing exports the shares, starts the engine, takes the addresses, and starts the daemon. Clients
// wait until the addresses are here, so what they need comes first. It ignores errors of units, which serve
// returns when it enables them, and of exports, which the daemon reports.
func (here *server) beginServing(balancing *lb.Setup, releaseOld func()) error {
	profile, err := here.managerProfile()
	if err != nil {
		return err
	}
	if err := mailserver.StopRelay(here.Ctx); err != nil {
		return fault.Hint(err, "systemctl stop postfix; then: iwx-cluster-setup promote")
	}
	_ = profile.apply(nfs.KindExport)
	if len(balancing.Policies) > 0 {
		_ = systemd.Do(here.Ctx, "start", local.BalanceUnit)
		if !balancing.Stopped && !balancing.External {
			defer here.holdClients(balancing)()
		}
	}
	releaseOld()
	if err := profile.takeAddresses(); err != nil {
		return err
	}
	_ = systemd.Do(here.Ctx, "start", local.DaemonUnit)
	return nil
}

// holdClients delays new connections to the virtual IPs if the engine has no server for them yet. That is so
// if this is the only server, until iwx-queued has applied the profile. release waits up to engineLimit for a
// server, and lets the clients in.
func (here *server) holdClients(balancing *lb.Setup) (release func()) {
	if here.balances() {
		return func() {}
	}
	var addresses []netip.Addr
	for _, v := range balancing.VIPs {
		addresses = append(addresses, v.Addr)
	}
	const ssh = 22
	_ = vip.Hold(here.Ctx, command.Run, addresses, freeLimit+engineLimit, ssh) // without nft(8), they are refused
	return func() {
		defer here.AnnounceIfSlow("wait until the engine balances")()
		ctx, cancel := context.WithTimeout(here.Ctx, engineLimit)
		defer cancel()
		_ = wait.Until(ctx, wait.Every(100*time.Millisecond), func() (bool, error) { return here.balances(), nil })
		vip.Release(context.WithoutCancel(here.Ctx), command.Run)
	}
}

// balances reports whether an engine has a server for new connections.
func (here *server) balances() bool {
	for _, engine := range balancer.Engines(here.Server) {
		table, err := engine.Observe(here.Ctx)
		if err != nil {
			continue // it does not exist here
		}
		for _, service := range table {
			for _, server := range service.Servers {
				if server.Weight > 0 {
					return true
				}
			}
		}
	}
	return false
}

// managerProfile is the profile of this server as the manager. The daemon applies all of it.
type managerProfile struct {
	*server
	converge.Document
	*converge.Converger
}

// managerProfile returns the profile, with the settings that takeShares has read.
func (here *server) managerProfile() (*managerProfile, error) {
	rev, err := desired.Desired(here.Ctx, here.Server)
	return &managerProfile{here, rev.Document, desired.Converger(here.Server, here.Now, slog.New(slog.DiscardHandler), nil)}, err
}

// begin returns the items of a kind, and records them as begun in the journal, so that reset takes them back.
func (p *managerProfile) begin(kind string) (list []converge.Item, err error) {
	for _, item := range p.Items {
		if item.Kind == kind {
			if err := p.Journal.Begin(p.Ctx, item); err != nil {
				return nil, err
			}
			list = append(list, item)
		}
	}
	return list, nil
}

// apply applies the items of a kind.
func (p *managerProfile) apply(kind string) error {
	items, err := p.begin(kind)
	for _, item := range items {
		if err == nil {
			err = p.Appliers[kind].Apply(p.Ctx, item)
		}
	}
	return err
}

// takeAddresses adds the quorum IP and the virtual IPs to this server, and waits up to freeLimit for the old
// manager to give them up. It fails if another server still has the quorum IP; other failures are left to the
// daemon.
func (p *managerProfile) takeAddresses() error {
	defer p.AnnounceIfSlow("wait until no other server has the quorum IP")()
	items, err := p.begin(vip.Kind)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(p.Ctx, freeLimit)
	defer cancel()
	takeErr := p.Appliers[vip.Kind].(*vip.Applier).Take(ctx, items)
	if takeErr == nil {
		return nil
	}
	if err := p.checkQuorum(p.Identity.Manager.Addr()); err != nil {
		return err
	}
	p.Notef("%s; iwx-queued tries again", fault.Message(fmt.Errorf("not all addresses are here: %w", takeErr)))
	return nil
}
