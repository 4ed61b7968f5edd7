package mailtool

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

type checkVerb struct {
	cli.Output
	Within time.Duration `name:"timeout" default:"1m" placeholder:"TIME" help:"Wait no longer than this for messages to arrive."`
	Domain string        `arg:"" complete:"domain" help:"The domain."`
}

// Run checks the mail of a domain: its DNS records, and that a message which any server accepts can be read
// through every server. It prints a summary and the faults.
func (v *checkVerb) Run(c *cli.Context, m *mailboxes) error {
	domain, err := m.domain(v.Domain)
	if err != nil {
		return err
	}
	cluster, err := desired.Load(c, m.Server)
	if err != nil {
		return err
	}
	defaults, err := cluster.ZoneDefaults(m.Server)
	if err != nil {
		return err
	}
	d := &domainChecker{mailboxes: m, domain: domain, resolver: m.resolver(), defaults: defaults}
	d.checkNames(c)
	if !mailserver.SignerInstalled() {
		d.add("filter", "missing", cli.Warning, "rspamd is not installed: mail leaves without a signature, sites can send without a limit, and spam arrives as other mail", host.FamilyOf(d.mailboxes.Root).InstallAndEnable(host.Rspamd))
	}
	if err := d.checkServers(c, v.Within); err != nil {
		return err
	}
	worst := cli.NeedingAttention(d.list)
	if v.Human() {
		c.Printf("%s\n", cli.Tally(cli.Count(len(d.list), "check", "checks")+" of "+domain, d.list))
	}
	if len(worst) > 0 || !v.Human() {
		now := c.Now()
		table := cli.Table[cli.Condition]{Singular: "fault", Plural: "faults", Columns: []cli.Column[cli.Condition]{
			{Name: "check", Value: func(c cli.Condition) any { return c.Item }},
			{Name: "state", Value: func(c cli.Condition) any { return c.Mark() }},
			{Name: "fault", Value: func(c cli.Condition) any { return c.Detail }, Wrap: true},
			{Name: "conditions", Value: func(c cli.Condition) any { return cli.Conditions([]cli.Condition{c}, now) }, Detail: true},
		}}
		if err := table.Write(c, v.Output, worst); err != nil {
			return err
		}
	}
	return c.FinishStatus(v.Output, worst)
}

// domainChecker collects what it finds about a domain.
type domainChecker struct {
	mailboxes *mailboxes
	domain    string
	resolver  resolver
	defaults  *dns.Defaults
	list      []cli.Condition
}

func (d *domainChecker) add(item, state string, severity cli.Severity, detail, hint string) {
	d.list = append(d.list, cli.Condition{Kind: "mail", Item: item, State: state, Severity: severity, Detail: detail, Hint: hint})
}

// addDNSResult adds the result of a DNS check. It is unknown if the lookup has failed with err, ok if detail
// is empty, and otherwise has the given severity.
func (d *domainChecker) addDNSResult(item string, err error, severity cli.Severity, detail, hint string) {
	if err != nil {
		severity, detail, hint = cli.Unknown, fault.Message(err), ""
	}
	if detail == "" {
		severity = cli.OK
	}
	d.add(item, severity.String(), severity, detail, hint)
}

// checkNames checks the DNS records for the mail of the domain: the address of its mail host, MX, SPF, DKIM
// and DMARC, and the reverse names of the addresses from which mail leaves.
func (d *domainChecker) checkNames(ctx context.Context) {
	host := mail.Host(d.domain)
	hint := fmt.Sprintf("iwx-mail domain add %s adds the records that are missing, or prints all", d.domain)
	addrs, err := d.resolver.addresses(ctx, host)
	if missing := (*net.DNSError)(nil); errors.As(err, &missing) {
		d.add("DNS", "unknown", cli.Unknown, fmt.Sprintf("no name server says what others find of %s: %s", d.domain, missing.Err), "see whether the name server in /etc/resolv.conf answers: getent hosts "+host)
		return
	}
	detail := ""
	switch {
	case len(addrs) == 0:
		detail = "mail programs and other servers do not find " + host + ": it has no address"
	case !slices.ContainsFunc(addrs, func(a netip.Addr) bool { return slices.Contains(d.defaults.Mail, a) }) && !slices.ContainsFunc(d.defaults.Mail, netip.Addr.IsPrivate):
		detail = fmt.Sprintf("%s leads to %s, which is not this cluster", host, addrs[0])
	}
	d.addDNSResult("address", err, cli.Failed, detail, hint)

	servers, err := d.resolver.mx(ctx, d.domain)
	detail = ""
	if len(servers) == 0 {
		detail = "others do not know where to send mail for " + d.domain + ": it has no MX record"
	} else if !slices.Contains(servers, host) {
		detail = "mail for " + d.domain + " goes elsewhere, to " + strings.Join(servers, ", ")
	}
	d.addDNSResult("MX", err, cli.Failed, detail, hint)

	// Mail leaves from the manager's public addresses. Behind NAT, assume those of the mail host.
	outbound := slices.DeleteFunc(slices.Clone(d.defaults.Servers[0].Addrs), func(a netip.Addr) bool { return a.IsPrivate() })
	if len(outbound) == 0 {
		outbound = addrs
	}
	policy, err := d.resolver.spfRecords(ctx, d.domain)
	detail = ""
	for _, addr := range outbound {
		lookups := 0
		if err == nil && detail == "" {
			var result spfResult
			result, err = d.resolver.spf(ctx, d.domain, addr, &lookups)
			detail = result.objection(addr, len(policy))
		}
	}
	d.addDNSResult("SPF", err, cli.Failed, detail, hint)

	name := mail.Selector + "._domainkey." + d.domain
	keys, err := d.resolver.txt(ctx, name, "")
	want, keyErr := mail.KeyRecord(d.mailboxes.directory.Keys[d.domain])
	detail = ""
	switch {
	case keyErr != nil:
		detail = "the domain has no key yet, so its mail leaves without a signature"
	case len(keys) == 0:
		detail = "others cannot check the signature of mail: " + name + " has no TXT record"
	case len(keys) > 1 || !sameKey(keys[0], want):
		detail = "others find the signature of mail wrong: the record " + name + " has another key"
	}
	d.addDNSResult("DKIM", err, cli.Failed, detail, hint)

	policy, err = d.resolver.txt(ctx, "_dmarc."+d.domain, "v=DMARC1")
	detail = ""
	if len(policy) != 1 {
		detail = fmt.Sprintf("Google and Yahoo want one DMARC record of a sender, and _dmarc.%s has %d", d.domain, len(policy))
	}
	d.addDNSResult("DMARC", err, cli.Warning, detail, hint)
	for _, addr := range outbound {
		d.checkReverse(ctx, addr)
	}
}

// sameKey compares the public keys in two DKIM records, which may have other tags and spaces: RFC 6376 §3.2.
func sameKey(published, want string) bool {
	key := func(text string) string {
		for tag := range strings.SplitSeq(text, ";") {
			if name, value, _ := strings.Cut(tag, "="); strings.TrimSpace(name) == "p" {
				return strings.Join(strings.Fields(value), "")
			}
		}
		return ""
	}
	return key(published) == key(want)
}

// checkReverse checks the name of an address from which mail leaves. Large providers refuse mail from an
// address whose name does not lead back to it.
func (d *domainChecker) checkReverse(ctx context.Context, addr netip.Addr) {
	names, err := d.resolver.reverseNames(ctx, addr)
	detail := fmt.Sprintf("large providers refuse mail from %s: it has no reverse name", addr)
	for _, name := range names {
		back, _ := d.resolver.addresses(ctx, name)
		if slices.Contains(back, addr) {
			detail = ""
			break
		}
		detail = fmt.Sprintf("large providers refuse mail from %s: its reverse name %s does not lead back to it", addr, name)
	}
	d.addDNSResult("reverse name", err, cli.Failed, detail, fmt.Sprintf("where you rent the server, set the reverse name of %s to %s", addr, mail.Host(d.domain)))
}
