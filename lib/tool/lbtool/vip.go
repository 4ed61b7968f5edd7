package lbtool

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/vip"
	"iwx/lib/ops/balancer"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
)

type vipVerbs struct {
	Add    vipAddVerb    `cmd:"" help:"Add a virtual IP to the manager."`
	Edit   vipEditVerb   `cmd:"" help:"Choose whether a virtual IP is the address of the sites and mail."`
	Delete vipDeleteVerb `cmd:"" help:"Remove a virtual IP."`
	List   vipListVerb   `cmd:"" journal:"no" help:"List the virtual IPs."`
}

type vipAddVerb struct {
	IP string `arg:"" name:"ip" help:"An unused address in one of this server's networks, or a floating IP."`

	Publish string `placeholder:"WHEN" complete:"publish" help:"Use it as the address of the sites and mail: auto (the default), on or off."`
}

// Run adds the address, and waits until the manager holds it. Repeating it is no error.
func (v *vipAddVerb) Run(c *cli.Context, b *balancing) error {
	addr, err := parseVIP(v.IP)
	if err != nil {
		return err
	}
	publish, err := parsePublish(cmp.Or(v.Publish, "auto"))
	if err != nil {
		return err
	}
	if existing := b.Setup.VIP(addr); existing != nil {
		if v.Publish != "" && existing.Publish != publish {
			err := fault.New(fault.Failed, "virtual IP %s already exists with another value of --publish", addr)
			return fault.Hint(err, "iwx-lb vip edit %s --publish %s", addr, v.Publish)
		}
		c.Notef("virtual IP %s already exists; nothing changed", addr)
		return nil
	}

	// No server of the cluster may have the address, and no other host in its network.
	usedAs := ""
	for _, api := range b.Identity.ManagerAddresses() {
		if api.Addr() == addr {
			usedAs = "the quorum IP, at which the nodes reach the manager"
		}
	}
	if addr == b.Identity.Address {
		usedAs = "the manager's own address"
	}
	members, err := b.Store.Members(c)
	if err != nil {
		return err
	}
	for _, n := range members {
		if n.Address == addr || n.FormerAddr == addr {
			usedAs = "the address of node " + n.Name
		}
	}
	if usedAs != "" {
		return fault.Hint(fault.New(fault.Failed, "virtual IP %s is %s", addr, usedAs), "choose an unused address: iwx-lb vip add IP")
	}
	facts, err := host.Read(b.Root)
	if err != nil {
		return err
	}
	if link, err := vip.Network(facts.Addresses, addr); err == nil && !b.Sandboxed() && host.IsPublic(addr) && !host.IsPublic(link.Addr()) {
		c.Warnf("this server seems to be behind NAT; there, add a private address instead, and map it to %s in cluster.public_addresses", addr)
	}
	// With --root, the real network is not probed: only check that the address is in one of the server's
	// networks.
	if !b.Sandboxed() {
		if err := vip.Usable(c, facts.Addresses, addr, host.ProbeAddress); err != nil {
			return err
		}
	} else if !slices.ContainsFunc(facts.Addresses, func(a host.Address) bool { return a.Prefix.Contains(addr) }) {
		var networks []string
		for _, a := range facts.Addresses {
			name := a.Prefix.Masked().String() + " on " + a.Interface
			if !slices.Contains(networks, name) && !a.Addr().IsLinkLocalUnicast() {
				networks = append(networks, name)
			}
		}
		return fault.Hint(fault.New(fault.Failed, "virtual IP %s is not in any of this server's networks", addr), "its networks are %s", strings.Join(networks, ", "))
	}
	err = b.Change(c, func(setup *lb.Setup) error {
		if !setup.HasVIP(addr) {
			setup.VIPs = append(setup.VIPs, lb.VIP{Addr: addr, AddedAt: c.Now(), Publish: publish})
			slices.SortFunc(setup.VIPs, func(a, b lb.VIP) int { return a.Addr.Compare(b.Addr) })
		}
		return nil
	})
	if err != nil {
		return err
	}
	c.Notef("added virtual IP %s", addr)
	withheld, err := b.noteWithheld(c, addr)
	if err != nil {
		return err
	}
	if !b.WarnIfDown("the address will be added once it is running") && len(b.Setup.Policies) == 0 && !withheld {
		c.Notef("hint: iwx-lb add web")
	}
	if err := b.AwaitVIPs(c); err != nil || len(members) == 0 || !b.QueueDaemon().Runs() {
		return err
	}
	results, err := balancer.TestPaths(c, b.Server)
	balancer.WarnOfPaths(c, slices.DeleteFunc(results, func(r balancer.PathResult) bool { return r.Node != "" || r.VIP != addr }))
	return err
}

// parseVIP reads an address that can be a virtual IP.
func parseVIP(text string) (netip.Addr, error) {
	addr, err := netip.ParseAddr(text)
	switch {
	case err != nil:
		return addr, fault.Hint(fault.New(fault.Usage, "virtual IP %q is not an IP address", text), "for example 192.0.2.80 or 2001:db8::80")
	case addr.Zone() != "" || addr.IsUnspecified() || addr.IsMulticast() || addr.IsLinkLocalUnicast():
		return addr, fault.New(fault.Usage, "virtual IP %s is not an address that clients can connect to", addr)
	}
	return addr.Unmap(), nil
}

type vipDeleteVerb struct {
	cli.Yes
	IP string `arg:"" name:"ip" complete:"vip" help:"The virtual IP."`
}

// Run deletes a virtual IP. It refuses to delete one with policies.
func (v *vipDeleteVerb) Run(c *cli.Context, b *balancing) error {
	addr, err := parseVIP(v.IP)
	if err != nil {
		return err
	}
	if !b.Setup.HasVIP(addr) {
		c.Notef("no such virtual IP %s; nothing changed", addr)
		return nil
	}
	if err := inUse(&b.Setup, addr); err != nil {
		return err
	}
	err = b.ConfirmChange(c, v.Yes.Yes, "delete virtual IP "+addr.String()+"?", func(setup *lb.Setup) error {
		setup.VIPs = slices.DeleteFunc(setup.VIPs, func(v lb.VIP) bool { return v.Addr == addr })
		return inUse(setup, addr)
	})
	if err == nil {
		c.Notef("deleted virtual IP %s", addr)
	}
	return err
}

// inUse returns an error with the policies of a virtual IP.
func inUse(setup *lb.Setup, addr netip.Addr) error {
	names := servicesAt(setup, addr)
	if names == nil {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "virtual IP %s still has policies: %s", addr, human.JoinAtMost(names, 5)),
		"iwx-lb delete %s --vip %s", strings.Join(names, " "), addr)
}

// servicesAt returns the names of the services at a virtual IP.
func servicesAt(setup *lb.Setup, addr netip.Addr) (names []string) {
	for i := range setup.Policies {
		if p := &setup.Policies[i]; p.VIP == addr {
			names = append(names, p.Name())
		}
	}
	return names
}

type vipListVerb struct {
	cli.Output
}

// Run lists the virtual IPs.
func (v *vipListVerb) Run(c *cli.Context, b *balancing) error {
	cluster, err := desired.LoadAddresses(c, b.Server)
	if err != nil {
		return err
	}
	cluster.ReleaseKept() // The next change does so, and it makes no difference before that.
	return cli.Table[lb.VIP]{Singular: "vip", Plural: "vips", Empty: "no virtual IPs yet: iwx-lb vip add IP", Columns: []cli.Column[lb.VIP]{
		{Name: "vip", Value: func(v lb.VIP) any { return v.Addr.String() }},
		{Name: "services", Value: func(v lb.VIP) any { return servicesAt(&b.Setup, v.Addr) }},
		{Name: "added", Value: func(v lb.VIP) any { return v.AddedAt }},
		{Name: "publish", Value: func(v lb.VIP) any { return cmp.Or(string(v.Publish), "auto") }},
		{Name: "published", Value: func(v lb.VIP) any { return cluster.PublishedFor(v.Addr) }},
	}}.Write(c, v.Output, cluster.Balancing.VIPs)
}
