package desired

import (
	"net/netip"
	"slices"

	"iwx/lib/lb"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// This file has the one rule for the addresses of the sites and of mail. They are the first of these that exist:
//
//  1. the virtual IPs that balance the service;
//  2. all virtual IPs;
//  3. the manager.
//
// A virtual IP with lb.PublishOff never counts. With lb.PublishAuto, it yields to a public address if it is private,
// and an IPv6 one takes a public IPv4 address away only if the service is balanced over public IPv6 alone.

// An entrance is an address that can be published.
type entrance struct {
	inside netip.Addr // the virtual IP or the manager's cluster address
	public netip.Addr // the same in front of any NAT; it is still private if nothing replaces it
	isAuto bool       // it is a virtual IP that the administrator has not chosen
}

func (e entrance) isPublic() bool { return host.IsPublic(e.public) }

func (e entrance) isPublicIPv4() bool { return e.isPublic() && e.public.Is4() }

// Published has the addresses that the zones, and the records for other DNS providers, give the sites and mail.
type Published struct{ Sites, Mail []netip.Addr }

// Published returns the addresses of the sites and mail, in front of any NAT.
func (c *Cluster) Published() Published {
	return Published{Sites: publicAddresses(c.siteEntrances()), Mail: publicAddresses(c.mailEntrances())}
}

// Equal reports whether both have the same addresses.
func (p Published) Equal(other Published) bool {
	return slices.Equal(p.Sites, other.Sites) && slices.Equal(p.Mail, other.Mail)
}

// PublishedFor returns what has a virtual IP as its address: "sites", "mail", both or neither.
func (c *Cluster) PublishedFor(vip netip.Addr) (uses []string) {
	isVIP := func(e entrance) bool { return e.inside == vip }
	if slices.ContainsFunc(c.siteEntrances(), isVIP) {
		uses = append(uses, "sites")
	}
	if slices.ContainsFunc(c.mailEntrances(), isVIP) {
		uses = append(uses, "mail")
	}
	return uses
}

// MayPublish reports whether a virtual IP would be published if it balanced the services of the sites or mail.
func (c *Cluster) MayPublish(vip netip.Addr) bool {
	return c.virtualEntrances(vip) != nil
}

// MailAddresses returns where mail arrives, after any NAT.
func (c *Cluster) MailAddresses() (list []netip.Addr) {
	for _, e := range c.mailEntrances() {
		list = lists.AppendNew(list, e.inside)
	}
	return list
}

// OtherMailAddresses returns where else the manager accepts mail, although the cluster's zones do not say so. present are
// the addresses of its interfaces.
func (c *Cluster) OtherMailAddresses(present []netip.Addr) []netip.Addr {
	list := []netip.Addr{c.Identity.Manager.Addr()}
	if !c.restrictsMail() {
		list = append(list, lists.Filter(present, netip.Addr.IsGlobalUnicast)...)
	}
	return list
}

func publicAddresses(entrances []entrance) (list []netip.Addr) {
	for _, e := range entrances {
		list = lists.AppendNew(list, e.public)
	}
	return list
}

func (c *Cluster) siteEntrances() []entrance {
	return firstEntrances(c.balancedEntrances("http", "https"), c.spareEntrances(), c.entrancesAt(c.ownAddress()))
}

// mailEntrances returns the entrances for mail. Without lb.share_ports, the mail servers leave the virtual IPs to
// HAProxy, so nothing listens there unless it balances SMTP.
func (c *Cluster) mailEntrances() []entrance {
	own := c.ownAddress()
	manager := c.entrancesAt(own)
	if !c.restrictsMail() {
		return firstEntrances(c.balancedEntrances("smtp"), c.spareEntrances(), manager)
	}
	if c.Config.Cluster.Public(own) == nil { // They listen only on the cluster address then.
		manager = manager[:1]
		if slices.ContainsFunc(c.Balancing.VIPs, func(v lb.VIP) bool { return v.Publish == lb.PublishKept }) {
			manager[0].public = own // Earlier versions published it even if it is private.
		}
	}
	return firstEntrances(c.balancedEntrances("smtp"), manager)
}

// firstEntrances returns the first list that is not empty. If nobody has chosen its entrances and none is IPv4, it adds
// the public IPv4 ones of a later list, because many visitors have no IPv6.
func firstEntrances(choices ...[]entrance) (first []entrance) {
	needsNoMore := func(e entrance) bool { return !e.isAuto || e.public.Is4() }
	for _, choice := range choices {
		if len(first) == 0 {
			first = choice
		} else if !slices.ContainsFunc(first, needsNoMore) {
			first = slices.Concat(lists.Filter(choice, entrance.isPublicIPv4), first)
		}
	}
	return first
}

// balancedEntrances returns the entrances of the virtual IPs that balance one of some services and may be published.
func (c *Cluster) balancedEntrances(services ...string) []entrance {
	var vips []netip.Addr
	for i := range c.Balancing.Policies {
		if p := &c.Balancing.Policies[i]; slices.Contains(services, p.Service) {
			vips = lists.AppendNew(vips, p.VIP)
		}
	}
	list := c.virtualEntrances(vips...)
	for i := range list {
		if list[i].isPublic() && !slices.ContainsFunc(vips, netip.Addr.Is4) { // The policies show that IPv4 is not wanted.
			list[i].isAuto = false
		}
	}
	return list
}

func (c *Cluster) balances(vip netip.Addr, services ...string) bool {
	return c.hasPolicy(func(p *lb.Policy) bool { return p.VIP == vip && slices.Contains(services, p.Service) })
}

// spareEntrances returns the entrances of the virtual IPs that stand in for a service that is not balanced. Nothing
// suggests that a private one is meant for it, so that yields to a public address of either family.
func (c *Cluster) spareEntrances() []entrance {
	hasPublic := c.publicChoices() != nil
	return lists.Filter(c.virtualEntrances(c.Balancing.Addrs()...), func(e entrance) bool {
		return !e.isAuto || e.isPublic() || !hasPublic
	})
}

// virtualEntrances returns those entrances of some virtual IPs that may be published.
func (c *Cluster) virtualEntrances(vips ...netip.Addr) (list []entrance) {
	public := c.publicChoices()
	for _, vip := range vips {
		publish := c.Balancing.Publish(vip)
		for _, e := range c.entrancesAt(vip) {
			e.isAuto = publish == lb.PublishAuto
			yields := e.isAuto && !e.isPublic() && host.OfFamily(public, e.public).IsValid()
			if publish != lb.PublishOff && !yields {
				list = append(list, e)
			}
		}
	}
	return list
}

// publicChoices returns the public addresses that the sites and mail could have.
func (c *Cluster) publicChoices() []netip.Addr {
	vips := lists.Filter(c.Balancing.Addrs(), func(vip netip.Addr) bool { return c.Balancing.Publish(vip) != lb.PublishOff })
	return lists.Filter(c.Public(append(vips, c.ownAddress())...), host.IsPublic)
}

// entrancesAt returns the entrances of a virtual IP or the manager. There is at least one.
func (c *Cluster) entrancesAt(inside netip.Addr) []entrance {
	return lists.Map(c.Public(inside), func(public netip.Addr) entrance { return entrance{inside: inside, public: public} })
}

// WithPublish returns a copy of the cluster in which the setting of some virtual IPs is replaced.
func (c *Cluster) WithPublish(publish lb.Publish, vips ...netip.Addr) *Cluster {
	changed := *c
	changed.Balancing.VIPs = slices.Clone(c.Balancing.VIPs)
	for i := range changed.Balancing.VIPs {
		if vip := &changed.Balancing.VIPs[i]; slices.Contains(vips, vip.Addr) {
			vip.Publish = publish
		}
	}
	return &changed
}

// AfterPromotion returns the cluster with the standby's addresses in place of the manager's. Without a standby, that is c.
func (c *Cluster) AfterPromotion() *Cluster {
	standby := c.member(c.Standby.Node)
	if standby == nil || !standby.Address.IsValid() {
		return c
	}
	outward, routesIPv6 := c.outward(standby.Address)
	changed := *c
	changed.Identity = new(*c.Identity)
	changed.Identity.Address, changed.Outward, changed.Source6 = standby.Address, outward, netip.Addr{}
	if routesIPv6 {
		changed.Source6 = host.OfFamily(outward, netip.IPv6Unspecified())
	}
	return &changed
}

// ReleaseKept gives lb.PublishAuto to each virtual IP of an earlier version for which that changes no address. Call it
// before a change of the balancing, so that only those that are published against the default remain exempt from it.
func (c *Cluster) ReleaseKept() {
	published := c.Published()
	for _, vip := range c.Balancing.VIPs {
		released := c.WithPublish(lb.PublishAuto, vip.Addr)
		if vip.Publish == lb.PublishKept && released.Published().Equal(published) {
			c.Balancing.VIPs = released.Balancing.VIPs
		}
	}
}

// IsForOtherServices reports whether a virtual IP has policies, but none for the services of the sites or mail.
func (c *Cluster) IsForOtherServices(vip netip.Addr) bool {
	names := lists.Map(lb.Services(), func(s lb.Service) string { return s.Name })
	return c.balances(vip, "tcp") && !c.balances(vip, names...)
}
