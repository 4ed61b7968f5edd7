package mailtool

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
)

// dnsRecord is a DNS record that a domain needs for mail.
type dnsRecord struct {
	name string // relative to the domain, "@" for itself
	kind string
	data string
}

// addressType returns the type of the record for an address.
func addressType(addr netip.Addr) string {
	return map[bool]string{true: "A", false: "AAAA"}[addr.Is4()]
}

// spfTerms returns the SPF mechanisms for the outgoing addresses. Behind NAT, others see the router's instead.
func spfTerms(outgoing []netip.Addr) (terms string) {
	for _, addr := range outgoing {
		if addr.IsGlobalUnicast() && !addr.IsPrivate() {
			terms += map[bool]string{true: " ip4:", false: " ip6:"}[addr.Is4()] + addr.String()
		}
	}
	return terms
}

// backupHost returns the name of a backup MX, relative to each domain.
func backupHost(node string) string { return "mx-" + strings.ReplaceAll(node, ".", "-") }

// records returns the DNS records that a domain needs for mail. key is its DKIM key. Mail arrives at the addresses
// inbound, which a send-only domain lacks, or else at the backups, and leaves from outgoing.
func records(domain, key string, inbound, outgoing []netip.Addr, backups []dns.Host) ([]dnsRecord, error) {
	signature, err := mail.KeyRecord(key)
	if err != nil {
		return nil, err
	}
	sending := []dnsRecord{
		{dns.Apex, "TXT", "v=spf1 mx" + spfTerms(outgoing) + " ~all"},
		{mail.Selector + "._domainkey", "TXT", signature},
		{"_dmarc", "TXT", "v=DMARC1; p=none"}, // RFC 7489 §6.3; Google and Yahoo require one
	}
	if len(inbound) == 0 {
		return sending, nil
	}
	host := mail.Host(domain) + "."
	var list []dnsRecord
	for _, addr := range inbound { // first, since an MX record needs it
		list = append(list, dnsRecord{"mail", addressType(addr), addr.String()})
	}
	list = append(list, dnsRecord{dns.Apex, "MX", "10 " + host})
	for _, node := range backups {
		name := backupHost(node.Name)
		list = append(list, dnsRecord{name, addressType(node.Addrs[0]), node.Addrs[0].String()}, dnsRecord{dns.Apex, "MX", "20 " + name + "." + domain + "."})
	}
	return append(append(list, sending...),
		dnsRecord{"_imaps._tcp", "SRV", "0 1 993 " + host},       // RFC 6186
		dnsRecord{"_submissions._tcp", "SRV", "0 1 465 " + host}, // RFC 8314
	), nil
}

// backupServers returns the nodes in mail.backup_mx.
func (m *mailboxes) backupServers(c *cli.Context, servers []dns.Host) (list []dns.Host) {
	for _, name := range m.Config.Mail.BackupMX {
		if i := slices.IndexFunc(servers, func(s dns.Host) bool { return strings.EqualFold(s.Name, name) }); i >= 0 {
			list = append(list, servers[i])
		} else {
			c.Warnf("mail.backup_mx in iwx.toml lists %q, which is not a server in this cluster", name)
		}
	}
	return list
}

// noticeForeignMX warns if the public DNS sends a domain's mail elsewhere. A name server that does not answer at once
// is not waited for.
func (m *mailboxes) noticeForeignMX(c *cli.Context, domain string, defaults *dns.Defaults) {
	limited, cancel := context.WithTimeout(c, 3*time.Second)
	defer cancel()
	r := m.resolver()
	if hosts, err := r.mx(limited, domain); err == nil && len(hosts) > 0 && !r.leadsHere(limited, domain, hosts, defaults) {
		warnForeignMX(c, domain, hosts, "change its MX record as shown")
	}
}

func warnForeignMX(c *cli.Context, domain string, hosts []string, change string) {
	c.Warnf("the MX record of %s points elsewhere, to %s, but this cluster now delivers its own mail for that domain here", domain, strings.Join(hosts, ", "))
	c.Hint(fmt.Sprintf("if its mailboxes stay there: iwx-mail domain add --send-only %s\nto move them here: %s", domain, change))
}

// addRecords adds the records of a domain to its zone, or prints them if iwx does not serve it.
func (m *mailboxes) addRecords(c *cli.Context, domain string, sendOnly bool) error {
	cluster, err := desired.Load(c, m.Server)
	if err != nil {
		return err
	}
	zones, err := cluster.Zones(c, m.Server)
	if err != nil {
		return err
	}
	defaults, err := cluster.ZoneDefaults(m.Server)
	if err != nil {
		return err
	}
	outgoing, err := mailserver.FindOutgoing(c, m.Root)
	if err != nil {
		return err
	}
	outgoing.Sources = append(outgoing.Sources, defaults.Managers.Present[1:]...) // the standby sends after a takeover
	inbound := defaults.Mail
	if sendOnly {
		inbound = nil
	}
	list, err := records(domain, m.directory.Keys[domain], inbound, outgoing.Sources, m.backupServers(c, defaults.Servers))
	if err != nil {
		return err
	}
	terms := spfTerms(outgoing.Sources)

	// Find the most specific zone that contains the domain.
	slices.SortFunc(zones, func(a, b dns.Zone) int { return len(b.Name) - len(a.Name) })
	i := slices.IndexFunc(zones, func(z dns.Zone) bool { return domain == z.Name || strings.HasSuffix(domain, "."+z.Name) })
	if cluster.DNS == nil || i < 0 {
		// Print them for the web forms of providers: without the quotes and final dots of a zone file.
		c.Notef("add these records at the DNS provider for %s (@ is the domain itself):", domain)
		for _, r := range list {
			if err := c.Printf("%-18s %-5s %s\n", r.name, r.kind, strings.TrimSuffix(r.data, ".")); err != nil {
				return err
			}
		}
		if !sendOnly {
			m.noticeForeignMX(c, domain, defaults)
		} else if terms != "" {
			c.Notef("if it already has an SPF record, only add%s to that", terms)
		}
		return nil
	}
	zone := &zones[i]
	sets, err := zone.Compose(defaults)
	if err != nil {
		return err
	}
	for _, r := range list {
		// Make the name relative to the zone, which may be above the domain.
		name := strings.TrimPrefix(r.name+"."+strings.TrimSuffix(strings.TrimSuffix(domain, zone.Name), "."), "@.")
		name = strings.TrimSuffix(name, ".")
		if name == "" {
			name = dns.Apex
		}
		at := slices.IndexFunc(sets, func(s dns.Set) bool { return s.Key() == dns.Key{Name: name, Type: r.kind} })
		// Replace a DKIM record with another key: it may be left from a deleted domain.
		if at >= 0 && strings.HasPrefix(r.name, mail.Selector+".") {
			if len(sets[at].Data) != 1 || unquote(sets[at].Data[0]) != r.data {
				if err := m.changeRecord(c, "edit", zone.Name, name, r); err != nil {
					return err
				}
			}
			continue
		}
		// Keep other existing records. A TXT record counts only if it is of the same kind, such as "v=spf1".
		var existing []string
		if at >= 0 {
			existing = sets[at].Data
		}
		switch own := "10 " + mail.Host(domain) + "."; {
		case existing == nil:
		case r.kind == "TXT":
			if i := slices.IndexFunc(existing, func(is string) bool { return sameKind(unquote(is), r.data) }); i >= 0 {
				if sendOnly && isSPF(r.data) && !strings.Contains(unquote(existing[i]), terms) {
					c.Warnf("the SPF record of %s may not allow this cluster: add%s to it", domain, terms)
				}
				continue
			}
		case r.kind == "MX" && !slices.Contains(existing, own):
			if r.data == own {
				warnForeignMX(c, domain, existing, fmt.Sprintf("iwx-dns edit %s %s MX %s", zone.Name, name, own))
			}
			continue
		case r.kind != "MX" || slices.Contains(existing, r.data):
			continue
		}
		if err := m.changeRecord(c, "add", zone.Name, name, r); err != nil {
			return err
		}
	}
	return nil
}

// unquote returns the text of a TXT record that a zone has as one or more quoted strings.
func unquote(data string) string { return strings.Trim(strings.ReplaceAll(data, `" "`, ""), `"`) }

// sameKind reports whether the text of an existing TXT record is of the same kind as want: SPF, or DMARC.
func sameKind(text, want string) bool {
	if isSPF(want) {
		return isSPF(text)
	}
	return strings.Contains(text, want[:6])
}

// changeRecord runs iwx-dns with the verb "add" or "edit" for one record; edit replaces the records of that
// name and type. iwx-dns checks and serves the zone, and prints what it has done.
func (m *mailboxes) changeRecord(c *cli.Context, verb, zone, name string, r dnsRecord) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	args := []string{verb, zone, name, r.kind}
	if r.kind == "TXT" {
		args = append(args, r.data)
	} else {
		args = append(args, strings.Fields(r.data)...)
	}
	if m.Sandboxed() {
		args = append([]string{"--root", m.Root}, args...)
	}
	cmd := exec.CommandContext(c, filepath.Join(filepath.Dir(self), "iwx-dns"), args...)
	_, cmd.Stdout, cmd.Stderr = c.Streams()
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("iwx-dns %s %s %s %s: %w", verb, zone, name, r.kind, err)
	}
	return nil
}
