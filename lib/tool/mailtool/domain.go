package mailtool

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	dnsops "iwx/lib/ops/dns"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/ops/mail/mailcheck"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type domainVerbs struct {
	Add     domainAddVerb     `cmd:"" help:"Add a mail domain, or change where its mail goes."`
	Records domainRecordsVerb `cmd:"" journal:"no" help:"Print the DNS records that a domain needs."`
	List    domainListVerb    `cmd:"" journal:"no" help:"List the domains."`
	Delete  domainDeleteVerb  `cmd:"" help:"Delete a domain and its addresses."`
}

type domainAddVerb struct {
	cli.Yes
	SendOnly   bool     `help:"Only sign the domain's mail; its mailboxes are hosted elsewhere."`
	MX         []string `name:"mx" placeholder:"HOST" help:"Replace the MX records with this provider or filter, as HOST or 'PREFERENCE HOST' (repeatable)."`
	FilterFrom []string `placeholder:"RANGE" help:"Trust an outside filter at these addresses to name the original sender (repeatable)."`
	LocalMX    bool     `name:"local-mx" help:"Replace the MX records with the cluster's."`
	Domain     string   `arg:"" help:"The domain, such as example.org."`
}

// Run adds a domain, or changes its route. It creates its DKIM key, updates the mail server,
// and adds or prints its DNS records. The first domain replaces the mail configuration of every server, so Run asks
// for confirmation.
func (v *domainAddVerb) Run(c *cli.Context, m *mailboxes) error {
	domain, err := site.ParseDomain(v.Domain)
	if err != nil {
		return err
	}
	records, err := v.mxRecords(domain)
	if err != nil {
		return err
	}
	change, err := dnsops.BeginMail(c, m.Server, domain, records)
	if err != nil {
		return err
	}
	known, before := m.hasDomain(domain), m.directory.Routes[domain]
	wasArriving := m.directory.IsArriving(domain)
	finder := maildns.NewFinder(m.Server, change.Cluster, m.directory.Domains)
	finder.Limit = 3 * time.Second // The daemon keeps asking.
	change.Undelegated = change.Zone != nil && finder.IsServedElsewhere(c, change.Zone.Name, change.NameServers())
	outside, missing := lookUpMX(c, finder, domain, records.MX)
	route, err := v.route(before, outside)
	if err != nil {
		return err
	}
	switch {
	case known && route.Equal(before):
		c.Notef("%s is already a mail domain", domain)
	case known && route.SendOnly != before.SendOnly:
		if err := v.confirmRoute(c, domain); err != nil {
			return err
		}
	case m.checkHasMail() != nil:
		found, err := mailserver.Found(c, m.Root)
		if err != nil {
			return err
		}
		for _, setting := range found {
			c.Notef("Postfix here has the setting %s", setting)
		}
		if err := c.Confirm(v.Yes.Yes, "replace the configuration of Dovecot and Postfix on the manager and all nodes?"); err != nil {
			return fault.Hint(err, "the existing files are kept as dovecot.conf%[1]s, main.cf%[1]s and master.cf%[1]s\nadd --yes to confirm", mailserver.Former)
		}
	}
	key, err := mail.NewKey()
	if err != nil {
		return err
	}
	hosted := mail.HostedDomain{Name: domain, Route: route, Key: cmp.Or(m.directory.Keys[domain], key)}
	if err := m.Store.AddMailDomain(c, domain, hosted.Key, route); err != nil {
		return err
	}
	if err := mailops.Serve(c, m.Server, c.Now); err != nil {
		if !known {
			err = errors.Join(err, m.Store.DeleteMailDomain(c, domain))
		}
		return err
	}
	if !mail.HasFilter() {
		c.Warnf("%s", mailcheck.NoFilter)
		c.Hint(mailserver.InstallHint)
	}
	m.WarnIfDown("the nodes get the change when it runs")
	if !route.Equal(before) || wasArriving {
		reportRoute(c, domain, before, route)
	}
	if err := m.publishRecords(c, change, hosted, records.MX); err != nil {
		return err
	}
	for _, host := range missing {
		host.warn(c, domain, route.SendOnly)
	}
	if route.Filtered && len(route.FilterFrom) == 0 {
		detail, hint := mailcheck.NoRanges(domain)
		c.Warnf("%s", detail)
		c.Hint(hint)
	}
	// This comes after the change of the zone, or the resolver would keep the former record.
	routing, err := m.followMX(c, finder, domain, records.MX)
	if err != nil {
		return err
	}
	if change.Undelegated && route.SendOnly && records.MX == nil {
		warnOfShadow(c, finder, domain)
	}
	m.reportMX(c, routing, change.Zone != nil && !change.Undelegated)
	return nil
}

type domainListVerb struct {
	cli.Output
}

// Run lists the domains.
func (v *domainListVerb) Run(c *cli.Context, m *mailboxes) error {
	accounts, aliases := map[string]int{}, map[string]int{}
	for i := range m.directory.Addresses {
		if a := &m.directory.Addresses[i]; a.IsAlias() {
			aliases[mail.Domain(a.Name)]++
		} else {
			accounts[mail.Domain(a.Name)]++
		}
	}
	routes := m.directory.Routes
	domains := slices.Sorted(slices.Values(slices.Concat(m.directory.Domains, m.directory.SendOnly)))
	anySendOnly := slices.ContainsFunc(domains, func(d string) bool { return routes[d].SendOnly })
	anyDetour := slices.ContainsFunc(domains, func(d string) bool {
		return routes[d].Filtered || m.directory.IsLeaving(d) || m.directory.IsArriving(d)
	})
	return cli.Table[string]{Singular: "domain", Plural: "domains", Empty: "no domains yet: iwx-mail domain add example.org", Columns: []cli.Column[string]{
		{Name: "domain", Value: func(d string) any { return d }},
		{Name: "accounts", Value: func(d string) any { return accounts[d] }},
		{Name: "aliases", Value: func(d string) any { return aliases[d] }},
		{Name: "send_only", Value: func(d string) any { return routes[d].SendOnly }, Detail: !anySendOnly},
		{Name: "route", Value: func(d string) any { return m.routeName(d) }, Detail: !anyDetour},
		{Name: "filter_from", Value: func(d string) any { return routes[d].FilterFrom }, Detail: true},
	}}.Write(c, v.Output, domains)
}

type domainDeleteVerb struct {
	cli.Yes
	Domain string `arg:"" complete:"domain" help:"The domain."`
}

// Run deletes a domain with its addresses. The mail stays on the disk.
func (v *domainDeleteVerb) Run(c *cli.Context, m *mailboxes) error {
	domain, err := m.domain(v.Domain)
	if err != nil {
		return err
	}
	// Count the domain's addresses. Refuse if an alias of another domain leads to one of them.
	inDomain := func(address string) bool { return mail.Domain(address) == domain }
	addresses := 0
	for i := range m.directory.Addresses {
		a := &m.directory.Addresses[i]
		if inDomain(a.Name) {
			addresses++
		} else if at := slices.IndexFunc(a.To, inDomain); at >= 0 {
			return fault.Hint(fault.New(fault.Failed, "%s receives mail for %s", a.To[at], a.Name), "first: iwx-mail alias delete %s %s", a.Name, a.To[at])
		} else if at := slices.IndexFunc(a.Forward, inDomain); at >= 0 {
			c.Warnf("%s forwards to %s; to stop that: iwx-mail edit %[1]s --no-forward %[2]s", a.Name, a.Forward[at])
		}
	}
	if err := c.Confirm(v.Yes.Yes, "delete %s with %s, and keep the mail?", domain, human.Count(addresses, "address", "addresses")); err != nil {
		return err
	}
	change, err := dnsops.BeginMail(c, m.Server, domain, dnsops.MailRoute{})
	if err != nil {
		return err
	}
	senders := mailops.Senders{Domains: []string{domain}}
	mailops.HoldEarly(c, m.Server, senders)
	if err := m.Store.DeleteMailDomain(c, domain); err != nil {
		return err
	}
	if err := m.serve(c); err != nil {
		return err
	}
	mailops.HoldQueued(c, m.Server, senders)
	if err := mailserver.Kick(c, m.Root, "*@"+domain); err != nil {
		return err
	}
	mailboxes := filepath.Join(m.Root, mailserver.Mailboxes, domain)
	if _, err := os.Stat(mailboxes); err == nil {
		c.Notef("its mail is still in %s", mailboxes)
	}
	if change.Zone == nil || slices.ContainsFunc(change.Zone.Mail, func(d dns.MailDomain) bool { return d.Name == domain && d.Copied }) {
		c.Notef("its mail records are still in DNS")
	} else if err := change.Finish(c); err != nil {
		return err
	}
	if m.Config.Backup.Repository != "" {
		c.Hint("to get its addresses back from a snapshot: iwx-backup restore --mail-domain " + domain)
	}
	return nil
}
