package desired

import (
	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/mail/mailitem"
	"iwx/lib/site/siteitem"
)

// knows reports whether a node's version of iwx knows an item. A node fails at an item with a field that its
// version lacks, so decide here, for each new field, which nodes get the item. SharesKey identifies the
// first release, which has no default host.
func knows(n *cluster.Registration, item converge.Item) bool {
	if item.Kind == firewall.Kind && item.Name == firewall.BansItem || item.Kind == siteitem.KindClientAddress && (item.Name == siteitem.NameBans || item.Name == siteitem.NameLoginLimit) {
		return n.SelfTests // The same version has brought both.
	}
	if item.Kind == firewall.Kind {
		return n.Network != nil
	}
	if item.Kind == mailitem.Kind {
		return n.Mail
	}
	if item.Kind == siteitem.KindPasswords || item.Kind == siteitem.KindClientAddress && item.Name == lb.ManageSieve().Name {
		return n.MailRelay
	}
	return !n.SharesKey || item.Kind != siteitem.KindClientAddress || item.Name != siteitem.NameDefaultHost
}
