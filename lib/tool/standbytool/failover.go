package standbytool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster/failover"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/takeover"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Failover is iwx-standby failover.
type Failover struct {
	Arm      armVerb         `cmd:"" help:"Check the prerequisites and turn on automatic failover."`
	Disarm   disarmVerb      `cmd:"" help:"Turn automatic failover off."`
	Pause    pauseVerb       `cmd:"" help:"Suspend automatic failover for maintenance."`
	Resume   resumeVerb      `cmd:"" help:"Resume automatic failover after a pause."`
	Test     fenceTestVerb   `cmd:"" help:"Test the fence device without using it."`
	Override overrideVerb    `cmd:"" help:"Let a manager that has booted serve without waiting for its peers."`
	Run      failoverRunVerb `cmd:"" hidden:"" help:"Run a failover on behalf of iwx-queued (internal)."`
}

// onServer opens this server, which must be set up, and calls do.
func onServer(c *cli.Context, do func(*setup.Host) error) error {
	here, err := setup.OpenSetUp(c, local.At(c))
	if err != nil {
		return err
	}
	return do(here)
}

type armVerb struct {
	Witness string        `placeholder:"NODE" complete:"node" help:"Node that acts as the witness (default: the current one, or the first other node)."`
	When    *string       `enum:"lost,broken" placeholder:"STATE" help:"Replace the manager when it is lost, or also when it is broken (default: the current choice, or lost)."`
	Timeout time.Duration `aliases:"wait-timeout" default:"2m" placeholder:"TIME" help:"How long to wait until the standby is ready."`
}

// Run turns automatic failover on.
func (v *armVerb) Run(c *cli.Context) error {
	var broken *bool
	if v.When != nil {
		broken = new(*v.When == "broken")
	}
	return onServer(c, func(here *setup.Host) error { return takeover.Arm(here, v.Witness, broken, v.Timeout) })
}

type disarmVerb struct{}

// Run turns automatic failover off.
func (*disarmVerb) Run(c *cli.Context) error { return onServer(c, takeover.Disarm) }

type pauseVerb struct {
	For time.Duration `default:"1h" placeholder:"TIME" help:"How long to pause automatic failover."`
}

// Run suspends automatic failover.
func (v *pauseVerb) Run(c *cli.Context) error {
	if v.For < time.Minute || v.For > failover.MaxPause {
		return fault.New(fault.Usage, "--for %s is out of range 1m..%s", human.Duration(v.For), human.Duration(failover.MaxPause))
	}
	return onServer(c, func(here *setup.Host) error { return takeover.Pause(here, v.For) })
}

type resumeVerb struct{}

// Run ends a pause.
func (*resumeVerb) Run(c *cli.Context) error {
	return onServer(c, func(here *setup.Host) error { return takeover.Pause(here, 0) })
}

type fenceTestVerb struct{}

// Run tests the fence.
func (*fenceTestVerb) Run(c *cli.Context) error { return onServer(c, takeover.TestFence) }

type overrideVerb struct{}

// Run ends the wait at boot.
func (*overrideVerb) Run(c *cli.Context) error { return onServer(c, takeover.Override) }

type rebuildVerb struct{}

// Run copies the databases again.
func (*rebuildVerb) Run(c *cli.Context) error { return onServer(c, takeover.RebuildReplica) }

type failoverRunVerb struct{}

// Run is the command of iwx-failover.service.
func (*failoverRunVerb) Run(c *cli.Context) error { return onServer(c, takeover.RunFailover) }
