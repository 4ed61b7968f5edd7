package lbtool

import (
	"net/netip"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

type vipEditVerb struct {
	IP      string `arg:"" name:"ip" complete:"vip" help:"The virtual IP."`
	Publish string `required:"" placeholder:"WHEN" complete:"publish" help:"Use it as the address of the sites and mail: auto, on or off."`
}

// Run sets whether a virtual IP is published. Repeating it is no error.
func (v *vipEditVerb) Run(c *cli.Context, b *balancing) error {
	addr, err := parseVIP(v.IP)
	if err != nil {
		return err
	}
	publish, err := parsePublish(v.Publish)
	if err != nil {
		return err
	}
	existing := b.Setup.VIP(addr)
	if existing != nil && existing.Publish == publish {
		c.Notef("virtual IP %s is already up to date; nothing changed", addr)
		return nil
	}
	err = b.Change(c, func(setup *lb.Setup) error {
		vip := setup.VIP(addr)
		if vip == nil {
			return fault.Hint(fault.New(fault.Failed, "no such virtual IP %s", addr), "iwx-lb vip list")
		}
		vip.Publish = publish
		return nil
	})
	if err != nil {
		return err
	}
	c.Notef("changed virtual IP %s", addr)
	_, err = b.noteWithheld(c, addr)
	return err
}

// parsePublish reads the value of --publish.
func parsePublish(text string) (lb.Publish, error) {
	switch text {
	case "auto":
		return lb.PublishAuto, nil
	case "on", "off":
		return lb.Publish(text), nil
	}
	return "", fault.New(fault.Usage, "--publish must be auto, on or off, not %q", text)
}

// noteWithheld reports whether a virtual IP cannot be published. It says why, unless the administrator has chosen that.
func (b *balancing) noteWithheld(c *cli.Context, addr netip.Addr) (withheld bool, err error) {
	cluster, err := desired.LoadAddresses(c, b.Server)
	if err != nil {
		return false, err
	}
	if cluster.MayPublish(addr) {
		return false, nil
	}
	if cluster.Balancing.Publish(addr) == lb.PublishAuto {
		c.Notef("%s is private and the cluster has a public address, so it is not published for the sites and mail", addr)
		c.Hint("behind NAT, map it in cluster.public_addresses; to publish it as it is: iwx-lb vip edit " + addr.String() + " --publish on")
	}
	return true, nil
}

// noteWithheldPolicies calls noteWithheld for the virtual IPs of new policies for web and mail.
func (b *balancing) noteWithheldPolicies(c *cli.Context, added []lb.Policy) error {
	var vips []netip.Addr
	for _, p := range added {
		if p.Service != "tcp" {
			vips = lists.AppendNew(vips, p.VIP)
		}
	}
	for _, vip := range vips {
		if _, err := b.noteWithheld(c, vip); err != nil {
			return err
		}
	}
	return nil
}

// preferPublishable narrows the virtual IPs for web and mail services: one that cannot be published yields to one of
// the same family that can.
func (b *balancing) preferPublishable(c *cli.Context, vips []netip.Addr, services []lb.Service) ([]netip.Addr, error) {
	if slices.ContainsFunc(services, func(s lb.Service) bool { return s.Name == "tcp" && s != manageSieve() }) {
		return vips, nil
	}
	cluster, err := desired.LoadAddresses(c, b.Server)
	if err != nil {
		return nil, err
	}
	publishable := lists.Filter(vips, cluster.MayPublish)
	return lists.Filter(vips, func(vip netip.Addr) bool {
		return slices.Contains(publishable, vip) || !host.OfFamily(publishable, vip).IsValid()
	}), nil
}
