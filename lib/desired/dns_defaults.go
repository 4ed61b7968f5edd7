package desired

import (
	"cmp"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// ZoneTemplateFile returns the path of the administrator's template of zones.
func ZoneTemplateFile(s *local.Server) string { return filepath.Join(s.Templates, "default.zone") }

// ZoneTemplate returns the administrator's template of zones, "" for none.
func ZoneTemplate(s *local.Server) (string, error) {
	text, err := atomicfile.ReadText(ZoneTemplateFile(s))
	return string(input.Text([]byte(text))), err
}

// ZoneValues returns the template with the values for it: the cluster's servers, and the addresses of web
// and mail.
func (c *Cluster) ZoneValues(template string) *dns.Defaults {
	published := c.Published()
	in := &dns.Defaults{
		Template:    template,
		Nameservers: c.Config.DNS.Names(), Hostmaster: c.Config.DNS.Hostmaster,
		Servers: c.Servers(), Web: published.Sites, Mail: published.Mail,
	}
	for i := range in.Servers {
		in.Servers[i].Addrs = c.Public(in.Servers[i].Addrs...)
	}
	c.addFormerManagers(in)
	in.Backups = lists.Filter(in.Servers, func(server dns.Host) bool {
		return len(server.Addrs) > 0 && slices.ContainsFunc(c.Config.Mail.BackupMX, func(name string) bool { return strings.EqualFold(name, server.Name) })
	})
	return in
}

// Servers returns the manager and then the nodes, each with its cluster address.
func (c *Cluster) Servers() []dns.Host {
	list := []dns.Host{{Name: c.Identity.Name, Addrs: []netip.Addr{c.ownAddress()}}}
	for i := range c.Members {
		if n := &c.Members[i]; n.Membership == cluster.Member && n.Address.IsValid() {
			list = append(list, dns.Host{Name: n.Name, Addrs: []netip.Addr{n.Address}})
		}
	}
	return list
}

// ownAddress returns the manager's own address, or the quorum IP in a cluster that an earlier version set
// up.
func (c *Cluster) ownAddress() netip.Addr {
	return cmp.Or(c.Identity.Address, c.Identity.Manager.Addr())
}
