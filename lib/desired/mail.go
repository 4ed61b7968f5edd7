package desired

import (
	"fmt"
	"net/netip"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/mail/mailitem"
	"iwx/lib/sys/host"
)

// Mail holds the settings of mail that the profiles need.
type Mail struct {
	Revision string   // of its directory; "" without any
	Hosts    []string // names with certificates
	LogsIn   bool     // to a smart host
}

// addMail adds the item for a server's mail, if the cluster has mailboxes. n is the node, or nil for the
// manager. A node delivers mail to the addresses in alerts itself, not through the manager.
func (c *Cluster) addMail(profile *items, n *cluster.Registration, alerts []string) {
	if c.Mail.Revision == "" {
		return
	}
	spec := mailitem.Spec{Manager: c.Identity.Manager.Addr(), HasMailboxes: n == nil, Revision: c.Mail.Revision, Hosts: c.Mail.Hosts, Alerts: alerts}
	addresses := []netip.Addr{c.ownAddress(), spec.Manager}
	if n != nil {
		addresses = []netip.Addr{n.Address}
	} else {
		spec.Nodes, spec.FormerNodeAddr, spec.SiteHourly = c.senders(), c.ownAddress(), c.Config.Mail.SiteHourly
		spec.SiteUIDs = c.siteUIDs()
		spec.Expiry = mailitem.Expiry{Junk: c.Config.Mail.ExpireJunk, Trash: c.Config.Mail.ExpireTrash}
		spec.AccountHourly, spec.SRSDomain = c.Config.Mail.AccountHourly, c.Config.Mail.SRSDomain
	}
	spec.MessageMiB = c.Config.Mail.MessageMiB

	if c.Config.Mail.SendmailOnly {
		spec.SendmailOnly = c.siteUIDs()
	}

	// Only local addresses may relay. The balancer's may not, since every client comes from it.
	spec.Local = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}
	if c.Sandboxed {
		spec.Local = []netip.Prefix{host.Single(addresses[0])}
		if n == nil { // Dovecot connects from there
			spec.Local = append(spec.Local, netip.MustParsePrefix("127.0.0.1/32"))
		}
	}
	switch {
	case c.Sandboxed:
		spec.Listen = addresses
	case n == nil && c.restrictsMail():
		spec.Listen = append(slices.Compact(addresses), netip.AddrFrom4([4]byte{127, 0, 0, 1}))
	}
	profile.add(converge.Make(mailitem.Kind, "mailboxes", spec))
}

// siteUIDs returns the range of the customers' UIDs, as FIRST-LAST.
func (c *Cluster) siteUIDs() string {
	first, last := c.Config.Site.UIDs()
	return fmt.Sprintf("%d-%d", first, last)
}

// restrictsMail reports whether the manager's mail servers listen only on its cluster addresses, to make room for HAProxy.
func (c *Cluster) restrictsMail() bool {
	return c.Mail.Revision != "" && c.Balancing.Engine == "haproxy" && !c.Config.LB.SharePorts && len(c.Balancing.VIPs) > 0
}

// senders returns the addresses from which the nodes send mail through the manager. It leaves out those of an
// external balancer, which may run on a node: every client comes from them.
func (c *Cluster) senders() (list []netip.Prefix) {
	proxies := c.Config.LB.TrustedProxies()
	for _, addr := range c.memberAddresses() {
		if !slices.ContainsFunc(proxies, func(p netip.Prefix) bool { return p.Contains(addr) }) {
			list = append(list, host.Single(addr))
		}
	}
	return list
}

// ManagerMail returns the mail item of the manager's profile, or none if the cluster has no mail.
func (c *Cluster) ManagerMail() ([]converge.Item, error) {
	var profile items
	c.addMail(&profile, nil, nil)
	return profile.list, profile.err
}
