package mailtool

import (
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/desired/zonestate"
	"iwx/lib/dns"
	"iwx/lib/mail"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/mail/mailcheck"
	"iwx/lib/sys/human"
)

type domainRecordsVerb struct {
	Domain string `arg:"" complete:"domain" help:"The domain."`
}

// Run prints the DNS records that a domain needs.
func (v *domainRecordsVerb) Run(c *cli.Context, m *mailboxes) error {
	domain, err := m.domain(v.Domain)
	if err != nil {
		return err
	}
	change, err := dnsops.BeginMail(c, m.Server, domain, dnsops.MailRoute{})
	if err != nil {
		return err
	}
	if change.Zone != nil {
		c.Notef("this cluster serves the zone; to see what it has: iwx-dns list %s", change.Zone.Name)
	}
	d := mail.HostedDomain{Name: domain, Route: m.directory.Routes[domain], Key: m.directory.Keys[domain]}
	return m.printRecords(c, change, d, nil)
}

// publishRecords serves the records of a domain, or prints them if its zone is elsewhere.
func (m *mailboxes) publishRecords(c *cli.Context, change *dnsops.MailChange, d mail.HostedDomain, mx []string) error {
	if private, _ := change.Cluster.Unpublished(); private != nil && !m.Sandboxed() {
		c.Notef("note: the internet cannot reach %s; behind NAT, set cluster.public_addresses and run this again, see iwx-network(7)", human.JoinAtMost(private, 4))
	}
	mailcheck.WarnOfUnknownBackups(m.Server, change.Defaults)
	if d.SendOnly && mx != nil {
		c.Notef("note: the generated SPF and DKIM records do not cover mail that the provider sends; add those that it asks for")
	}
	if change.Zone != nil {
		err := change.Finish(c)
		if err != nil || !change.Undelegated {
			return err
		}
		c.Notef("the zone %s is not delegated to this cluster, so nobody sees its records here", change.Zone.Name)
	}
	c.Notef("add these records at the DNS provider for %s (@ is the domain itself):", d.Name)
	if err := m.printRecords(c, change, d, mx); err != nil {
		return err
	}
	if d.SendOnly && slices.Contains(m.directory.Domains, d.Name) {
		c.Notef("keep the address of %s until senders have forgotten the former MX record", mail.Host(d.Name))
	}
	return nil
}

// printRecords prints the records of a domain for the web forms of providers: without the quotes and final dots of a zone
// file. mx has the data of MX records that replace the cluster's, if any.
func (m *mailboxes) printRecords(c *cli.Context, change *dnsops.MailChange, d mail.HostedDomain, mx []string) error {
	if err := dnsops.AddSenders(c, m.Server, change.Cluster, change.Defaults); err != nil { // This may be the first domain.
		return err
	}
	sets := (&dns.Zone{Name: d.Name}).MailRecords(change.Defaults, zonestate.MailDomain(d))
	if mx != nil || d.Filtered {
		sets = append(slices.DeleteFunc(sets, func(s dns.Set) bool { return s.Type == "MX" }), dns.Set{Name: dns.Apex, Type: "MX", Data: mx})
	}
	for _, set := range sets {
		for _, data := range set.Data {
			if err := c.Printf("%-18s %-5s %s\n", set.Name, set.Type, strings.TrimSuffix(dns.Unquote(data), ".")); err != nil {
				return err
			}
		}
	}
	if d.Filtered {
		c.Notef("the MX records name the filter; have it deliver to %s", mail.Host(d.Name))
	}
	if terms := change.Defaults.SPFTerms(); d.SendOnly && terms != nil {
		c.Notef("if it already has an SPF record, only add %s to that", strings.Join(terms, " "))
	}
	return nil
}
