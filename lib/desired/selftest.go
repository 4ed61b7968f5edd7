package desired

import (
	"net/netip"
	"path"

	"iwx/lib/converge"
	"iwx/lib/lb"
	"iwx/lib/site"
	"iwx/lib/site/siteitem"
)

// SelfTestDir returns the directory of the self-test's page, or "" unless there are sites and their visitors are balanced.
func (c *Cluster) SelfTestDir() string {
	balanced := c.hasPolicy(func(p *lb.Policy) bool { return p.ServerPort == 80 || p.ServerPort == 443 })
	if homes := c.Config.Homes(); balanced && c.Sites && homes != "" && c.Config.Site.WebServer != "none" {
		return path.Join(homes, site.SelfTestDir)
	}
	return ""
}

// addSelfTest adds the items of a server's self-test, for those of its services that are balanced. addr is its address.
func (c *Cluster) addSelfTest(profile *items, id string, addr netip.Addr) {
	serves := func(plain, secure uint16) bool {
		return addr.IsValid() && c.hasPolicy(func(p *lb.Policy) bool {
			return p.MayUse(id) && !p.Check.Proxy && (p.ServerPort == plain || p.ServerPort == secure)
		})
	}
	var spec siteitem.SelfTest
	if dir := c.SelfTestDir(); dir != "" && serves(80, 443) {
		spec.Dir, spec.Web = dir, netip.AddrPortFrom(addr, 80)
		profile.add(siteitem.ClientAddressItem(siteitem.NameSelfTest, siteitem.ClientAddress{Dir: spec.Dir}))
	}
	if c.Mail.Revision != "" && serves(143, 993) {
		spec.IMAP = netip.AddrPortFrom(c.Identity.Manager.Addr(), 143)
	}
	if c.Mail.Revision != "" && serves(110, 995) {
		spec.POP3 = netip.AddrPortFrom(c.Identity.Manager.Addr(), 110)
	}
	if spec != (siteitem.SelfTest{}) {
		profile.add(converge.Make(siteitem.KindSelfTest, "services", spec))
	}
}
