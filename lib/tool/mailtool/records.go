package mailtool

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/mail"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/mail/mailcheck"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// route returns where the flags want the MX records to lead. Hosts without a preference get 10, 20 and so on.
func (v *domainAddVerb) route(domain string) (dnsops.MailRoute, error) {
	route := dnsops.MailRoute{Local: v.LocalMX}
	if v.LocalMX && (v.SendOnly || v.MX != nil) {
		return route, fault.Hint(fault.New(fault.Usage, "--local-mx cannot be combined with --send-only or --mx"), "iwx-mail domain add --help")
	}
	for i, text := range v.MX {
		words := strings.Fields(text)
		if len(words) == 1 {
			words = []string{fmt.Sprint(10 * (i + 1)), words[0]}
		}
		data, err := dns.ParseData(domain, "MX", words)
		if err != nil {
			return route, err
		}
		route.MX = append(route.MX, data)
	}
	return route, nil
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
		return change.Finish(c)
	}
	if err := dnsops.AddSenders(c, m.Server, change.Cluster, change.Defaults); err != nil { // This may be the first domain.
		return err
	}
	sets := (&dns.Zone{Name: d.Name}).MailRecords(change.Defaults, dnsops.MailDomain(d))
	if mx != nil {
		sets = append(slices.DeleteFunc(sets, func(s dns.Set) bool { return s.Type == "MX" }), dns.Set{Name: dns.Apex, Type: "MX", Data: mx})
	}
	// Print them for the web forms of providers: without the quotes and final dots of a zone file.
	c.Notef("add these records at the DNS provider for %s (@ is the domain itself):", d.Name)
	for _, set := range sets {
		for _, data := range set.Data {
			if err := c.Printf("%-18s %-5s %s\n", set.Name, set.Type, strings.TrimSuffix(dns.Unquote(data), ".")); err != nil {
				return err
			}
		}
	}
	if terms := change.Defaults.SPFTerms(); d.SendOnly && terms != nil {
		c.Notef("if it already has an SPF record, only add %s to that", strings.Join(terms, " "))
	}
	if d.SendOnly || mx != nil {
		return nil
	}
	if hosts := mailcheck.ForeignMX(c, m.Server, d.Name, change.Defaults); len(hosts) > 0 {
		c.Warnf("the MX record of %s points elsewhere, to %s, but this cluster now delivers its own mail for that domain here", d.Name, strings.Join(hosts, ", "))
		c.Hint("if its mailboxes stay there: iwx-mail domain add --send-only " + d.Name + "\nto move them here: change its MX record as shown")
	}
	return nil
}
