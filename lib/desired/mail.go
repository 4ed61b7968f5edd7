package desired

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/converge"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailitem"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/daemon"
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
		if n.MailRelay {
			spec.MessageMiB, spec.Proxy, spec.Certified = c.Config.Mail.MessageMiB, c.mailProxy(n.ID, n.Address), true
		}
	} else {
		spec.Nodes, spec.FormerNodeAddr, spec.SiteHourly = c.senders(), c.ownAddress(), c.Config.Mail.SiteHourly
		spec.Expiry = mailitem.Expiry{Junk: c.Config.Mail.ExpireJunk, Trash: c.Config.Mail.ExpireTrash}
		spec.AccountHourly, spec.SRSDomain = c.Config.Mail.AccountHourly, c.Config.Mail.SRSDomain
		spec.CertifiedNodes = slices.DeleteFunc(c.senders(), func(p netip.Prefix) bool {
			return slices.ContainsFunc(c.Members, func(n cluster.Registration) bool {
				return !n.MailRelay && slices.Contains([]netip.Addr{n.Address, n.FormerAddr, n.SourceAddr}, p.Addr())
			})
		})
		spec.MessageMiB, spec.Proxy = c.Config.Mail.MessageMiB, c.mailProxy(lb.ManagerID, c.Identity.Address)
	}

	if c.Config.Mail.SendmailOnly {
		first, last := c.Config.Site.UIDs()
		spec.SendmailOnly = fmt.Sprintf("%d-%d", first, last)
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

// restrictsMail reports whether the manager's mail servers listen only on its cluster addresses, to make room for HAProxy.
func (c *Cluster) restrictsMail() bool {
	return c.Mail.Revision != "" && c.Balancing.Engine == "haproxy" && !c.Config.LB.SharePorts && len(c.Balancing.VIPs) > 0
}

// mailProxy returns who may use the PROXY protocol at a server's mail ports; nil if none expects it.
func (c *Cluster) mailProxy(id string, addr netip.Addr) *mailitem.Proxy {
	first, last := c.Config.Site.UIDs()
	p := &mailitem.Proxy{Addr: addr, Balancers: c.ownAddresses(), SiteUIDs: fmt.Sprintf("%d-%d", first, last)}
	if c.Balancing.External {
		p.Balancers = append(p.Balancers, c.Config.LB.TrustedProxies()...)
	}
	if len(c.Balancing.ProxiedServices(id)) == 0 || !addr.IsValid() {
		return nil
	}
	p.Ports = lb.ProxyPorts(append(lb.Group("mail"), lb.ManageSieve()))
	return p
}

// mailIdentity returns what a server's mail programs use of its keys.
func mailIdentity(s *local.Server) (id mailserver.Identity, err error) {
	keys := pki.Store{Dir: s.PKI}
	encode := func(kind string, der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}) }
	if s.IsManager() {
		ca, err := keys.Root()
		if err != nil {
			return id, err
		}
		secret, err := keys.LogKey()
		return mailserver.Identity{Certificate: encode("CERTIFICATE", ca.Raw), Issuer: ca.Subject.CommonName, Secret: secret}, err
	}
	own, err := keys.Certificate()
	if err != nil {
		return id, err
	}
	key, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	return mailserver.Identity{Certificate: append(encode("PRIVATE KEY", key), encode("CERTIFICATE", own.Certificate[0])...)}, err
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

// mailApplier returns the applier of mailitem.Kind.
func mailApplier(s *local.Server, now func() time.Time) *mailserver.Applier {
	identity := func() (mailserver.Identity, error) { return mailIdentity(s) }
	handingOver := func(ctx context.Context) bool {
		successor, err := s.Store.Successor(ctx)
		return s.IsManager() && (err != nil || successor != nil)
	}
	return &mailserver.Applier{Root: s.Root, Identity: identity, HandingOver: handingOver, Directory: func(ctx context.Context) (*mail.Directory, error) {
		if s.IsManager() {
			return s.Store.Mail(ctx)
		}
		client, err := s.ManagerClient(ctx, nil, now)
		if err != nil {
			return nil, err
		}
		defer client.Close()
		return client.Mail(ctx)
	}}
}

// ServeMail makes the manager's mail server use the present directory, and wakes the daemon for the nodes.
func ServeMail(ctx context.Context, s *local.Server, now func() time.Time) error {
	defer s.Poke()
	lock, err := daemon.WaitLock(ctx, s.ProfileLock, lockWait, "applying this server's profile")
	if err != nil {
		return err
	}
	defer lock.Close()
	c, err := Load(ctx, s)
	if err != nil {
		return err
	}
	var profile items
	if c.addMail(&profile, nil, nil); profile.err != nil {
		return profile.err
	}
	for _, item := range profile.list { // one, or none
		if err := s.Store.Profile().Begin(ctx, item); err != nil {
			return err
		}
		if err := mailApplier(s, now).Apply(ctx, item); err != nil {
			return err
		}
	}
	return nil
}
