package takeover

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/sites/walmode"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Times in which a new manager begins to serve.
const (
	engineLimit   = 20 * time.Second // for the engine; clients wait
	firstChecks   = time.Second      // for the balancer to check the services that are running
	headStart     = time.Second      // for the first pages, before mail and the daemon take up the processors
	mailHeadStart = 5 * time.Second  // at most, for mail to start before the daemon
	filterLimit   = 5 * time.Second  // for the administrator's own PHP-FPM and Apache to restart; clients wait
	freeLimit     = 30 * time.Second // for an old manager to give up its addresses
	routeLimit    = time.Minute      // for one run of standby.address_command
)

// serve starts the services of the new manager and enables their units.
func (p *promotion) serve() error {
	balancing, err := p.Store.Balancing(p.Ctx)
	if err != nil {
		return err
	}
	if err := walmode.RunHere(p.Paths); err != nil {
		return err
	}
	awaitFilter := p.filterLocks()
	defer awaitFilter()
	p.startCaches()
	if p.HasSystemd() && !p.QueueDaemon().Runs() { // else the daemon has done it
		if err := p.beginServing(&balancing); err != nil {
			return err
		}
	} else if err := p.routeAddresses(); err != nil {
		return err
	}
	if p.closeHandover(); p.reloadLater {
		if err := systemd.Do(p.Ctx, "daemon-reload"); err != nil {
			return err
		}
	}
	_, err = p.TakeSteps([]setup.Step{p.UnitStep(managerUnits(&balancing)...)})
	if err == nil && !p.QueueDaemon().Runs() {
		err = fault.Hint(fault.New(fault.Busy, "the promotion is not complete: iwx-queued is not running, so the other nodes cannot connect"),
			"%s\nthen: iwx-standby promote", p.QueueDaemon().Hint())
	}
	return err
}

// filterLocks restarts the administrator's own PHP-FPM and Apache, so that the nodes see their file locks. It waits only
// up to filterLimit, since a worker that hangs on the old manager's share may not end until this server exports that.
// finish waits for the result, and warns of a failure.
func (p *promotion) filterLocks() (finish func()) {
	pending, done := context.WithCancel(p.Ctx)
	result := p.inBackground(func(ctx context.Context) error {
		defer done()
		return p.EnableLockFilter(ctx)
	})
	_ = wait.Sleep(pending, filterLimit) // It ends early once the restart is done.
	return func() {
		if err := <-result; err != nil {
			p.Warnf("file locks do not hold between servers yet: %s", fault.Message(err))
		}
	}
}

// managerUnits returns the units that a manager with these balancer settings runs.
func managerUnits(balancing *lb.Setup) []string {
	units := []string{local.DaemonUnit, setup.BackupTimer}
	if len(balancing.Policies) > 0 {
		units = append(units, local.BalanceUnit)
	}
	return units
}

// beginServing exports the shares, starts the engine, takes the addresses, and starts the daemon. Clients
// wait until the addresses are here, so what they need comes first. It ignores errors of units, which serve
// returns when it enables them, and of profile items, which the daemon reports.
func (p *promotion) beginServing(balancing *lb.Setup) error {
	profile, err := desired.Desired(p.Ctx, p.Server)
	if err != nil {
		return err
	}
	if err := p.startMail(); err != nil || p.mail == nil { // the daemon has just started
		return err
	}
	defer p.awaitMail()
	for _, kind := range []string{storage.KindExport, siteitem.KindHostKeys} {
		items, err := p.begin(profile.Document, kind)
		for _, item := range items {
			if err == nil {
				err = p.Converger().Appliers[kind].Apply(p.Ctx, item)
			}
		}
	}
	storage.EndGrace()
	release := p.holdClients(balancing)
	defer release()
	balance := p.startBalancer(balancing)
	defer balance()
	p.closeHandover()
	if err := p.routeAddresses(); err != nil {
		return err
	}
	if err := p.takeAddresses(profile.Document); err != nil {
		return err
	}
	_ = os.WriteFile(p.SiteRush, []byte("\n"), 0o644) // Without it, slow sites refuse visitors as usual.
	if p.pagesFirst() {
		if balance(); !balances(balancing) || p.awaitPool(firstChecks, 1) {
			release()
			_ = wait.Sleep(p.Ctx, headStart)
			p.mail.begin()
			_ = wait.Sleep(p.mail.pending, mailHeadStart)
		}
	}
	p.mail.begin()
	if balance(); balances(balancing) && p.awaitPool(firstChecks, len(balancing.Policies)) { // before the daemon takes up the processors
		release()
	}
	_ = systemd.Do(p.Ctx, "start", local.DaemonUnit)
	return nil
}

// startBalancer starts iwx-lb. Unless pages come first, it waits for mail, because a service that fails its first check
// takes seconds to enter the pool. now starts it in any case, and waits for that.
func (p *promotion) startBalancer(balancing *lb.Setup) (now func()) {
	if len(balancing.Policies) == 0 {
		return func() {}
	}
	due, hurry := context.WithCancel(p.mail.pending)
	if p.pagesFirst() {
		hurry()
	}
	started := p.inBackground(func(ctx context.Context) error {
		<-due.Done()
		return systemd.Do(ctx, "start", local.BalanceUnit)
	})
	return sync.OnceFunc(func() { hurry(); <-started })
}

// holdClients delays new connections to the virtual IPs. release waits up to engineLimit until the engine has a server,
// and lets the clients in; repeating it does nothing. If this is the only server, iwx-queued has to apply the profile first.
func (p *promotion) holdClients(balancing *lb.Setup) (release func()) {
	if !balances(balancing) {
		return func() {}
	}
	const ssh = 22
	_ = vip.Hold(p.Ctx, command.Run, balancing.Addrs(), freeLimit+engineLimit, ssh) // without nft(8), they are refused
	return sync.OnceFunc(func() {
		defer p.AnnounceIfSlow("wait for the load balancer")()
		p.awaitPool(engineLimit, 1)
		vip.Release(context.WithoutCancel(p.Ctx), command.Run)
	})
}

// balances reports whether these settings use an engine.
func balances(s *lb.Setup) bool { return len(s.Policies) > 0 && !s.Stopped && !s.External }

// awaitPool waits up to limit until this many virtual services have a server for new connections, and reports whether they do.
func (p *promotion) awaitPool(limit time.Duration, services int) bool {
	ctx, cancel := context.WithTimeout(p.Ctx, limit)
	defer cancel()
	return wait.Until(ctx, wait.Every(100*time.Millisecond), func() (bool, error) {
		ready := 0
		for _, engine := range balancer.Engines(p.Server) {
			table, _ := engine.Observe(ctx) // it may not exist here
			for _, service := range table {
				for _, server := range service.Servers {
					if server.Weight > 0 {
						ready++
						break
					}
				}
			}
		}
		return ready >= services, nil
	}) == nil
}

// begin returns the items of a kind, and records them as begun in the journal, so that reset takes them back.
func (p *promotion) begin(profile converge.Document, kind string) (list []converge.Item, err error) {
	for _, item := range profile.Items {
		if item.Kind == kind {
			if err := p.Store.Profile().Begin(p.Ctx, item); err != nil {
				return nil, err
			}
			list = append(list, item)
		}
	}
	return list, nil
}

// takeAddresses adds the quorum IP and the virtual IPs to this server, and waits up to freeLimit for the old
// manager to give them up. It fails if another server still has the quorum IP; other failures are left to the
// daemon.
func (p *promotion) takeAddresses(profile converge.Document) error {
	defer p.AnnounceIfSlow("wait until no other server has the quorum IP")()
	items, err := p.begin(profile, vip.Kind)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(p.Ctx, freeLimit)
	defer cancel()
	takeErr := p.Converger().Appliers[vip.Kind].(*vip.Applier).Take(ctx, items)
	if takeErr == nil {
		return nil
	}
	if err := p.checkQuorumIP(); err != nil {
		return err
	}
	p.Notef("%s; iwx-queued will retry", fault.Message(fmt.Errorf("not all addresses could be taken over: %w", takeErr)))
	return nil
}

// routeAddresses runs standby.address_command for each address that moves with the manager. It tries each three
// times, as an API may be busy.
func (p *promotion) routeAddresses() error {
	command := p.Config.Standby.AddressCommand
	if command == "" {
		return nil
	}
	defer p.AnnounceIfSlow("run standby.address_command")()
	c, err := desired.LoadTraffic(p.Ctx, p.Server, nil)
	if err != nil {
		return err
	}
	for _, addr := range c.Floating() {
		tries := 0
		err := wait.Until(p.Ctx, wait.Every(time.Second), func() (bool, error) {
			err := failover.Shell(p.Ctx, "standby.address_command", command, routeLimit,
				"IWX_ADDRESS="+addr.String(), "IWX_TARGET="+p.Identity.Name, "IWX_TARGET_ADDRESS="+p.Identity.Address.String())
			if tries++; tries < 3 {
				return err == nil, nil
			}
			return true, err
		})
		if err != nil {
			return fault.Hint(fmt.Errorf("cannot move %s to this server: %w", addr, err), "fix the cause, or the command in %s; then: iwx-standby promote", p.Paths.Config)
		}
	}
	return nil
}

// enableUnits starts the optional units that the old manager had enabled.
func (p *promotion) enableUnits() {
	mirror, _ := standby.ReadState(mirrorDir(p.Server))
	units := slices.DeleteFunc(setup.AllOptionalUnits(), func(unit string) bool { return !slices.Contains(mirror.Units, unit) })
	if len(units) == 0 || !p.HasSystemd() {
		return
	}
	if slices.Contains(units, local.MetricsUnit) { // Until now, it may have passed Prometheus on to the old manager.
		_ = systemd.Do(p.Ctx, "stop", local.MetricsUnit)
	}
	if _, err := p.TakeSteps([]setup.Step{p.UnitStep(units...)}); err != nil {
		p.Warnf("%s", fault.Message(err))
	}
}
