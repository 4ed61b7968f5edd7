package nodetool

import (
	"cmp"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/node/maintenance"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type rebootVerb struct {
	Names    []string      `arg:"" name:"name" optional:"" complete:"server" help:"Server names or patterns (nodes or the manager)."`
	All      bool          `xor:"mode" help:"Reboot all servers; the standby becomes the manager."`
	IfNeeded bool          `help:"Skip servers that have no new kernel, no replaced code and no /run/reboot-required."`
	Timeout  time.Duration `aliases:"wait-timeout" default:"15m" placeholder:"TIME" help:"How long to wait for each step."`
	DryRun   bool          `xor:"dry" help:"Run the checks and show the plan."`
	Follow   bool          `xor:"mode" journal:"no" help:"Show the progress of the current run, or why the last one stopped."`
	Cancel   bool          `xor:"mode,dry" help:"Stop the current run, or dismiss the error of the last one."`
	cli.Except
	cli.Yes

	Work   bool `xor:"mode,dry" hidden:"" help:"Carry out the stored plan, as iwx-reboot.service does."`
	Accept bool `xor:"mode,dry" hidden:"" help:"Take over the manager's plan from standard input."`
}

// Run shows the plan, starts it, and follows it.
func (v *rebootVerb) Run(c *cli.Context) error {
	switch here := local.At(c); {
	case v.Accept:
		return maintenance.Accept(c, here, c.Stdin)
	case v.Work:
		return maintenance.Run(c, here, func() (*local.Server, error) { return local.Open(c) }, c.LogStream())
	}
	o := maintenance.Options{Names: v.Names, IfNeeded: v.IfNeeded, Timeout: v.Timeout}
	return rolling{"reboot", o, v.Exclude, v.All, v.DryRun, v.Follow, v.Cancel, v.Yes.Yes}.run(c)
}

// rolling is what the verbs reboot and upgrade have in common.
type rolling struct {
	verb string
	maintenance.Options
	exclude                          []string
	all, dryRun, follow, cancel, yes bool
}

func (v rolling) run(c *cli.Context) error {
	here := local.At(c)
	switch {
	case len(v.Names) > 0 == (v.all || v.follow || v.cancel):
		return fault.Hint(fault.New(fault.Usage, "give either server names or one of --all, --follow and --cancel"), "iwx-node %s --all --dry-run", v.verb)
	case v.Timeout < time.Second || v.Timeout > 24*time.Hour:
		return fault.New(fault.Usage, "--timeout must be between 1s and 24h")
	case v.follow && maintenance.Read(here.Paths) != nil:
		return maintenance.Follow(c, here, v.Upgrade)
	case v.cancel:
		return maintenance.Cancel(c, here)
	}
	server, err := local.OpenManager(c, "servers are "+strings.TrimSuffix(v.verb, "e")+"ed from the manager")
	if err != nil {
		return err
	}
	if v.follow { // Only the manager can tell that nothing is left to do.
		return maintenance.Follow(c, here, v.Upgrade)
	}
	if len(v.Names)+len(v.exclude) > 0 {
		if v.Names, err = server.SelectServers(c, v.Names, v.exclude); err != nil {
			return err
		}
	}
	plan, lines, err := maintenance.Prepare(c, server, v.Options)
	if err != nil {
		return err
	}
	if lines == nil {
		c.Notef("no server needs a reboot")
		return nil
	}
	for _, line := range lines {
		err = cmp.Or(err, c.Printf("%s\n", line))
	}
	what := human.Count(len(plan.Servers), "server", "servers")
	if plan.InPlace {
		what += ", and accept that outage"
		c.Warnf("the manager %s has no standby, so the whole cluster is down while it upgrades or restarts its services, or reboots", server.Identity.Name)
		c.Hint("to avoid that, first: iwx-node edit NAME --standby --wait")
	}
	if err != nil || v.dryRun {
		return err
	}
	if err := c.Confirm(v.yes, "%s %s?", v.verb, what); err != nil {
		return err
	}
	server.Store.Close() // A rejoin replaces the state.
	if err := maintenance.Start(c, server, plan); err != nil {
		return err
	}
	c.Notef("this continues without the terminal; to stop it: iwx-node %s --cancel", v.verb)
	return maintenance.Follow(c, server, v.Upgrade)
}
