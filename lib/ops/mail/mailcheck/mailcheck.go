// Package mailcheck tests a mail domain as other servers and mail clients see it: its DNS records, and whether a
// message that any server accepts can be read through every server.
package mailcheck

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// NoFilter says what is missing without rspamd.
const NoFilter = "rspamd is not installed: mail is sent unsigned, senders have no hourly limit, and spam is not filtered"

// Options say what to check.
type Options struct {
	Domain  string
	Outside string        // another domain, to whose MX outgoing SMTP is tested; "" for none
	Limit   time.Duration // how long to wait for the test messages
}

// Run returns a condition for each check.
func Run(ctx context.Context, server *local.Server, directory *mail.Directory, o Options) ([]condition.Condition, error) {
	domain := o.Domain
	cluster, err := desired.Load(ctx, server)
	if err != nil {
		return nil, err
	}
	defaults, err := dnsops.ZoneDefaults(ctx, server, cluster)
	if err != nil {
		return nil, err
	}
	outgoing, err := mailserver.FindOutgoing(ctx, server.Root)
	if err != nil {
		return nil, err
	}
	outgoing.SmartHost = cmp.Or(directory.SmartHost, outgoing.SmartHost)
	finder := maildns.NewFinder(server, cluster, directory.Domains)
	answer := finder.Find(ctx, domain)
	routing, err := maildns.Record(ctx, server, domain, answer)
	if err != nil {
		return nil, err
	}
	d := &domainChecker{
		server: server, directory: directory,
		inside: &dns.Defaults{Servers: cluster.Servers(), Mail: cluster.MailAddresses()},
		domain: domain, resolver: resolver{finder.Public}, defaults: defaults, outgoing: outgoing,
		finder: finder, answer: answer, routing: *routing,
	}
	WarnOfUnknownBackups(server, defaults)
	d.checkNames(ctx)
	if directory.SmartHost != nil {
		d.checkSmartHost(ctx)
	}
	if o.Outside != "" {
		other, err := site.ParseDomain(o.Outside)
		if err != nil {
			return nil, err
		}
		d.checkOutside(ctx, other)
	}
	if !mail.HasFilter() {
		d.add("filter", "missing", condition.Warning, NoFilter, mailserver.InstallHint)
	}
	if !mailserver.Has(ctx, server.Root, mailserver.Rewriter) && d.forwardsOutside() {
		d.add("SRS", "missing", condition.Warning, "postsrsd is not installed: when a forward fails, postmaster@"+domain+" is notified instead of the sender", host.FamilyOf(server.Root).InstallPackages("postsrsd"))
	}
	if slices.Contains(directory.Domains, domain) && (!routing.SendOnly || routing.Leaving) {
		if err := d.checkServers(ctx, o.Limit); err != nil {
			return nil, err
		}
	}
	return d.list, nil
}

// WarnOfUnknownBackups warns of the names in mail.backup_mx that no server has.
func WarnOfUnknownBackups(server *local.Server, cluster *dns.Defaults) {
	for _, name := range server.Config.Mail.BackupMX {
		if !slices.ContainsFunc(cluster.Backups, func(s dns.Host) bool { return strings.EqualFold(s.Name, name) }) {
			server.Warnf("mail.backup_mx in iwx.toml lists %q, which is not a server in this cluster", name)
		}
	}
}

// domainChecker collects what it finds about a domain.
type domainChecker struct {
	server    *local.Server
	directory *mail.Directory
	inside    *dns.Defaults // like defaults, but with cluster addresses
	domain    string
	resolver  resolver
	defaults  *dns.Defaults
	outgoing  *mailserver.Outgoing
	finder    *maildns.Finder
	answer    maildns.Answer // about the domain's MX record
	routing   mail.Routing   // after that answer
	list      []condition.Condition
}

func (d *domainChecker) route() mail.Route { return d.directory.Routes[d.domain] }

// forwardsOutside reports whether an address of the domain forwards mail to another server.
func (d *domainChecker) forwardsOutside() bool {
	directory := d.directory
	return slices.ContainsFunc(directory.Addresses, func(a mail.Address) bool {
		return mail.Domain(a.Name) == d.domain && slices.ContainsFunc(a.Targets(), func(to string) bool { return !slices.Contains(directory.Domains, mail.Domain(to)) })
	})
}

func (d *domainChecker) add(item, state string, severity condition.Severity, detail, hint string) {
	d.list = append(d.list, condition.Condition{Kind: condition.KindMail, Item: item, State: state, Severity: severity, Detail: detail, Hint: hint})
}

// addDNSResult adds the result of a DNS check. It is unknown if the lookup has failed with err, ok if detail
// is empty, and otherwise has the given severity.
func (d *domainChecker) addDNSResult(item string, err error, severity condition.Severity, detail, hint string) {
	if err != nil {
		severity, detail, hint = condition.Unknown, fault.Message(err), ""
	}
	if detail == "" {
		severity = condition.OK
	}
	d.add(item, severity.String(), severity, detail, hint)
}

// checkInbound checks the records by which others find the domain's mail servers. addrs are those of its mail host.
func (d *domainChecker) checkInbound(ctx context.Context, addrs []netip.Addr, hint string) {
	host := mail.Host(d.domain)
	foreign := slices.IndexFunc(addrs, func(a netip.Addr) bool {
		return !slices.Contains(d.defaults.Mail, a) && !slices.ContainsFunc(d.defaults.Servers, func(s dns.Host) bool { return slices.Contains(s.Addrs, a) })
	})
	detail := ""
	switch {
	case len(addrs) == 0:
		detail = host + " has no address, so mail clients and other servers cannot find it"
	case foreign >= 0 && !slices.ContainsFunc(d.defaults.Mail, netip.Addr.IsPrivate) && (addrs[foreign].Is4() || !slices.Contains(d.outgoing.Sources, addrs[foreign])):
		detail = fmt.Sprintf("%s resolves to %s, where this cluster does not accept mail", host, addrs[foreign])
	}
	d.addDNSResult("address", nil, condition.Failed, detail, hint)
	if d.route().Filtered {
		d.checkRanges()
		d.checkMX(hint)
		return
	}
	d.checkMX(hint)
	d.checkBackups(ctx, hint)
}

// checkNames checks the domain's DNS records for mail, and those of the addresses from which mail leaves.
func (d *domainChecker) checkNames(ctx context.Context) {
	host, flag := mail.Host(d.domain), ""
	if d.route().SendOnly {
		flag = "--send-only "
	}
	hint := fmt.Sprintf("iwx-mail domain add %s%s adds the missing records, or prints them", flag, d.domain)
	addrs, err := d.resolver.addresses(ctx, host)
	if err != nil {
		d.add("DNS", "unknown", condition.Unknown, fmt.Sprintf("cannot look up the records of %s: %v", d.domain, err), "check the name server in /etc/resolv.conf: dig "+host)
		return
	}
	if !d.route().SendOnly {
		d.checkInbound(ctx, addrs, hint)
	} else {
		d.checkMX(hint)
		addrs, _ = d.resolver.addresses(ctx, d.outgoing.HELO) // the mail host is another provider's
	}

	if d.outgoing.SmartHost != nil {
		d.checkSmartHostSPF(ctx, hint)
	} else {
		d.checkSources(ctx, addrs, hint)
	}

	name := mail.Selector + "._domainkey." + d.domain
	keys, err := d.resolver.txt(ctx, name, "")
	want, keyErr := mail.KeyRecord(d.directory.Keys[d.domain])
	detail := ""
	switch {
	case keyErr != nil:
		detail = "the domain has no key yet, so its mail is sent unsigned"
	case len(keys) == 0:
		detail = "signatures cannot be verified: " + name + " has no TXT record"
	case len(keys) > 1 || !sameKey(keys[0], want):
		detail = "signatures fail verification: the record " + name + " has a different key"
	}
	d.addDNSResult("DKIM", err, condition.Failed, detail, hint)

	policy, err := d.resolver.txt(ctx, "_dmarc."+d.domain, "v=DMARC1")
	detail = ""
	if len(policy) != 1 {
		detail = fmt.Sprintf("Google and Yahoo require exactly one DMARC record, and _dmarc.%s has %d", d.domain, len(policy))
	}
	d.addDNSResult("DMARC", err, condition.Warning, detail, hint)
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
