package lbtool

import (
	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/balancer/engines"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/systemd"
)

type startVerb struct{}

// Run starts load balancing, now and at every boot.
func (*startVerb) Run(c *cli.Context, b *balancing) error {
	return b.begin(c, func() error { return systemd.EnableNow(c, local.BalanceUnit) })
}

type restartVerb struct{}

// Run restarts the daemon. Traffic goes on.
func (*restartVerb) Run(c *cli.Context, b *balancing) error {
	return b.begin(c, func() error {
		if err := systemd.EnableNow(c, local.BalanceUnit); err != nil {
			return err
		}
		return systemd.Do(c, "restart", local.BalanceUnit)
	})
}

// begin starts balancing: it clears the setting Stopped, calls start to have systemd run the daemon, and
// waits until the engine matches the setup.
func (b *balancing) begin(c *cli.Context, start func() error) error {
	if _, err := lb.AbilityOf(b.Setup.Engine); err != nil {
		return err
	}
	if err := engines.PrepareStart(c, b.Balancing); err != nil {
		return err
	}
	if err := b.saveStopped(c, false); err != nil {
		return err
	}
	if err := b.withUnit(start); err != nil {
		return err
	}
	if !b.Balancer().Runs() {
		return fault.Hint(fault.New(fault.Failed, "iwx-lb daemon is not running here"), "%s", b.Balancer().Hint())
	}
	if err := b.AwaitEngine(c); err != nil {
		return err
	}
	balancer.WarnOfBlocks(c, b.Server)
	c.Notef("started: %s across %s, using %s", human.Count(len(b.Setup.Policies), "policy", "policies"), human.Count(len(b.Servers), "server", "servers"), b.Setup.Engine)
	return nil
}

type stopVerb struct{}

// Run stops load balancing: the manager alone answers until start. Run waits until
// the engine has no other server, and then ends the daemon.
func (*stopVerb) Run(c *cli.Context, b *balancing) error {
	if err := b.saveStopped(c, true); err != nil {
		return err
	}
	var err error
	if b.Balancer().Runs() {
		err = b.AwaitEngine(c)
	} else {
		_, err = balancer.Converge(c, b.Balancing, true)
	}
	if err != nil {
		return fault.Errorf("%w; the daemon was not stopped", err)
	}
	err = b.withUnit(func() error { return systemd.DisableNow(c, local.BalanceUnit) })
	if err == nil {
		c.Notef("stopped: the manager handles all connections itself")
	}
	return err
}

// saveStopped saves whether balancing is stopped.
func (b *balancing) saveStopped(c *cli.Context, stopped bool) error {
	if b.Setup.Stopped == stopped {
		return nil
	}
	return b.Change(c, func(setup *lb.Setup) error {
		setup.Stopped = stopped
		return nil
	})
}

// withUnit calls do, which runs systemctl for the daemon's unit. It fails without systemd. With --root there
// is no unit, and it does nothing: the user starts and stops the daemon.
func (b *balancing) withUnit(do func() error) error {
	if b.Sandboxed() {
		return nil
	}
	if !host.SystemdRunning() {
		return fault.Hint(fault.New(fault.Failed, "systemd is not running here"), "use this system's service manager to start and stop the daemon: iwx-lb daemon")
	}
	return do()
}
