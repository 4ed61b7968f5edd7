package mailtool

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/mail"
)

// dnsRecord is a DNS record that a domain needs for mail.
type dnsRecord struct {
	name string // relative to the domain, "@" for itself
	kind string
	data string
}

// records returns the DNS records that a domain needs for mail. key is its DKIM key. Mail arrives at the
// addresses inbound, and leaves from outbound.
func records(domain, key string, inbound, outbound []netip.Addr) ([]dnsRecord, error) {
	signature, err := mail.KeyRecord(key)
	if err != nil {
		return nil, err
	}
	host := mail.Host(domain) + "."
	spf := "v=spf1 mx"
	for _, addr := range outbound {
		if addr.IsGlobalUnicast() && !addr.IsPrivate() { // else others see the address of a router
			spf += map[bool]string{true: " ip4:", false: " ip6:"}[addr.Is4()] + addr.String()
		}
	}
	var list []dnsRecord
	for _, addr := range inbound { // first, since an MX record needs it
		list = append(list, dnsRecord{"mail", map[bool]string{true: "A", false: "AAAA"}[addr.Is4()], addr.String()})
	}
	return append(list,
		dnsRecord{dns.Apex, "MX", "10 " + host},
		dnsRecord{dns.Apex, "TXT", spf + " ~all"},
		dnsRecord{mail.Selector + "._domainkey", "TXT", signature},
		dnsRecord{"_dmarc", "TXT", "v=DMARC1; p=none"},           // RFC 7489 §6.3; Google and Yahoo want any
		dnsRecord{"_imaps._tcp", "SRV", "0 1 993 " + host},       // RFC 6186
		dnsRecord{"_submissions._tcp", "SRV", "0 1 465 " + host}, // RFC 8314
	), nil
}

// addRecords adds the records of a domain to its zone, or prints them if iwx does not serve it.
func (m *mailboxes) addRecords(c *cli.Context, domain string) error {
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
	list, err := records(domain, m.directory.Keys[domain], defaults.Mail, defaults.Servers[0].Addrs)
	if err != nil {
		return err
	}

	// Find the most specific zone that contains the domain.
	slices.SortFunc(zones, func(a, b dns.Zone) int { return len(b.Name) - len(a.Name) })
	i := slices.IndexFunc(zones, func(z dns.Zone) bool { return domain == z.Name || strings.HasSuffix(domain, "."+z.Name) })
	if cluster.DNS == nil || i < 0 {
		// Print them for the web forms of providers: without the quotes and final dots of a zone file.
		c.Notef("add these records where the DNS of %s is kept; @ is the domain itself:", domain)
		for _, r := range list {
			if err := c.Printf("%-18s %-5s %s\n", r.name, r.kind, strings.TrimSuffix(r.data, ".")); err != nil {
				return err
			}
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
		if at >= 0 && (r.kind != "TXT" || slices.ContainsFunc(sets[at].Data, func(is string) bool { return sameKind(unquote(is), r.data) })) {
			if r.kind == "MX" && !slices.Contains(sets[at].Data, r.data) {
				c.Warnf("mail for %s goes elsewhere: its MX record is %s", domain, strings.Join(sets[at].Data, ", "))
				c.Hint(fmt.Sprintf("to have it here: iwx-dns edit %s %s MX %s", zone.Name, name, r.data))
			}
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
