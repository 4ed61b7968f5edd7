package lbtool

import (
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/sys/human"
)

type drainVerb struct {
	Node string `arg:"" complete:"server" help:"Server name, list or pattern (nodes or the manager)."`
	cli.Except
	Services []string      `arg:"" name:"service" optional:"" complete:"policy" help:"Only affect these services or groups (web, mail)."`
	Wait     bool          `help:"Wait until all connections have closed."`
	Timeout  time.Duration `name:"wait-timeout" placeholder:"TIME" help:"Maximum time to wait; the server stays drained. Implies --wait."`
}

// Run drains a server; draining it twice is no error.
func (v *drainVerb) Run(c *cli.Context, b *balancing) error {
	drain, err := b.drain(v.Node, v.Exclude, v.Services)
	if err != nil {
		return err
	}
	if err := drain.Begin(c, b.Balancing); err != nil {
		return err
	}
	if err := b.warnOfManagerSites(c, drain); err != nil {
		return err
	}
	if v.Wait || v.Timeout > 0 {
		return drain.Wait(c, b.Balancing, v.Timeout)
	}
	b.warnIdle(c)
	return nil
}

// warnOfManagerSites names the sites that the manager keeps running although its web traffic is drained.
func (b *balancing) warnOfManagerSites(c *cli.Context, drains client.Drains) error {
	if !slices.ContainsFunc(drains, b.drainsManagersWeb) {
		return nil
	}
	rows, err := b.Store.ManagerOnlySites(c)
	if err != nil {
		return err
	}
	var domains []string
	for _, row := range rows {
		if !row.Deleted && !row.Suspended {
			domains = append(domains, row.Domain)
		}
	}
	if domains != nil {
		c.Warnf("%s keeps running the sites that have an SQLite database in WAL mode: %s", b.Identity.Name, human.JoinAtMost(domains, 20))
	}
	return nil
}

func (b *balancing) drainsManagersWeb(drain client.Drain) bool {
	if drain.Node != b.Identity.Name {
		return false
	}
	return len(drain.Services) == 0 || slices.ContainsFunc(b.Setup.Policies, func(p lb.Policy) bool {
		return p.Check.Kind.Web() && slices.Contains(drain.Services, p.Name())
	})
}

// drain returns the drains for the arguments. It fails for a service without a policy.
func (b *balancing) drain(nodes string, exclude, words []string) (client.Drains, error) {
	drains, err := b.Drains(nodes, exclude) // first, in case server and service are swapped
	if err != nil {
		return nil, err
	}
	for _, word := range words {
		services, err := servicesOf([]string{word})
		if err != nil {
			return nil, err
		}
		var names []string
		for i := range b.Setup.Policies {
			p := &b.Setup.Policies[i]
			if slices.ContainsFunc(services, func(s lb.Service) bool { return s.Port == p.Port }) && !slices.Contains(names, p.Name()) {
				names = append(names, p.Name())
			}
		}
		if names == nil {
			return nil, noPolicy(word, "")
		}
		for i := range drains {
			drains[i].Services = append(drains[i].Services, names...)
		}
	}
	return drains, nil
}

type undrainVerb struct {
	Node string `arg:"" complete:"server" help:"Server name, list or pattern (nodes or the manager)."`
	cli.Except
	Services []string `arg:"" name:"service" optional:"" complete:"policy" help:"Only affect these services or groups (web, mail)."`
}

// Run lets a server have new connections again; it is no error if it has them.
func (v *undrainVerb) Run(c *cli.Context, b *balancing) error {
	drain, err := b.drain(v.Node, v.Exclude, v.Services)
	if err != nil {
		return err
	}
	if err := drain.End(c, b.Balancing); err != nil {
		return err
	}
	b.warnIdle(c)
	return nil
}
