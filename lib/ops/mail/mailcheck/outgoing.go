package mailcheck

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/textproto"
	"slices"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/dns/lookup"
	"iwx/lib/mail"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// checkSources checks the addresses from which mail leaves without a smart host. addrs are those of the mail host.
func (d *domainChecker) checkSources(ctx context.Context, addrs []netip.Addr, hint string) {
	var err error
	sources, detail := d.publicSources(addrs), ""
	if len(sources) == 0 {
		err = errors.New("cannot determine the public address that mail is sent from")
	}
	for _, addr := range sources {
		if err == nil && detail == "" {
			detail, err = d.resolver.spfObjection(ctx, d.domain, d.outgoing.HELO, addr)
		}
	}
	d.addDNSResult("SPF", err, condition.Failed, detail, hint)
	for _, addr := range sources {
		d.checkReverse(ctx, addr)
	}
	d.checkHELO(ctx, sources)
}

// publicSources returns the addresses that others see mail come from. Behind NAT, those of the mail host are the best guess.
func (d *domainChecker) publicSources(host []netip.Addr) (list []netip.Addr) {
	for _, source := range d.outgoing.Public(d.server.Config.Cluster) {
		if source.Is6() && d.outgoing.Temporary {
			d.add("IPv6", "temporary", condition.Failed, "mail leaves from a temporary IPv6 address, which fails SPF", fmt.Sprintf("postconf smtp_bind_address6=%s && postfix reload", source))
		}
		if !source.IsPrivate() {
			list = append(list, source)
			continue
		}
		if !d.server.Sandboxed() {
			d.add("NAT", "unknown", condition.Warning, fmt.Sprintf("mail leaves from the private address %s, so the SPF record may omit the address that others see", source),
				fmt.Sprintf("iwx-cluster-setup config set cluster.public_addresses='%s=PUBLIC-IP ...'; see iwx-network(7)", source))
		}
		list = append(list, slices.DeleteFunc(slices.Clone(host), func(a netip.Addr) bool { return a.Is4() != source.Is4() })...)
	}
	return list
}

// checkReverse checks the reverse name of an outgoing address. Large providers refuse mail unless it resolves back
// to the address.
func (d *domainChecker) checkReverse(ctx context.Context, addr netip.Addr) {
	names, err := d.resolver.reverseNames(ctx, addr)
	detail := fmt.Sprintf("large providers reject mail from %s: it has no reverse DNS name", addr)
	for _, name := range names {
		back, _ := d.resolver.addresses(ctx, name)
		if slices.Contains(back, addr) {
			detail = ""
			break
		}
		detail = fmt.Sprintf("large providers reject mail from %s: its reverse DNS name %s does not resolve back to it", addr, name)
	}
	hint := fmt.Sprintf("ask the hosting provider to set the reverse DNS name of %s to a name that resolves to it, ideally %s", addr, d.outgoing.HELO)
	if addr.Is6() {
		hint += "\nor send over IPv4 only: postconf inet_protocols=ipv4 && systemctl restart postfix"
	}
	d.addDNSResult("reverse name", err, condition.Failed, detail, hint)
}

// checkHELO checks that the name with which the manager greets other servers resolves to each outgoing address.
func (d *domainChecker) checkHELO(ctx context.Context, sources []netip.Addr) {
	name := d.outgoing.HELO
	addrs, err := d.resolver.addresses(ctx, name)
	detail := ""
	if i := slices.IndexFunc(sources, func(a netip.Addr) bool { return !slices.Contains(addrs, a) }); !strings.Contains(name, ".") {
		detail, err = "the HELO name "+name+" is not fully qualified", nil
	} else if i >= 0 {
		detail = fmt.Sprintf("the HELO name %s does not resolve to %s, which spam filters penalize", name, sources[i])
	}
	d.addDNSResult("HELO", err, condition.Warning, detail, "postconf smtp_helo_name=NAME && postfix reload, with a name such as "+mail.Host(d.domain)+" that resolves to the outgoing addresses")
}

// checkOutside tests what needs servers elsewhere: that each outgoing address reaches another domain's MX at port 25,
// and that a blocklist answers this server's resolver.
func (d *domainChecker) checkOutside(ctx context.Context, other string) {
	hosts, err := lookUp(ctx, other, d.finder.Servers)
	var addrs []netip.Addr
	if err == nil {
		addrs, err = d.resolver.addresses(ctx, append(hosts, maildns.Server{Host: other})[0].Host) // RFC 5321 §5.1
	}
	if err == nil && len(addrs) == 0 {
		err = fault.Errorf("%s has no mail server", other)
	}
	usable := func(source netip.Addr) bool { return host.OfFamily(addrs, source).IsValid() }
	if err == nil && d.outgoing.SmartHost == nil && !slices.ContainsFunc(d.outgoing.Sources, usable) {
		err = fault.Errorf("the mail server of %s has no address in the IP version that this cluster sends with", other)
	}
	if err != nil {
		d.addDNSResult("port 25", err, condition.Unknown, "", "")
	}
	for _, source := range d.outgoing.Sources {
		if !usable(source) || d.outgoing.SmartHost != nil {
			continue
		}
		detail := ""
		if err := greet(ctx, source, host.OfFamily(addrs, source), d.server.Now); err != nil {
			detail = fmt.Sprintf("mail from %s cannot reach %s: %s", source, other, fault.Message(err))
		}
		d.addDNSResult("port 25", nil, condition.Failed, detail, "ask the hosting provider to open outgoing port 25, or use a smart host: iwx-mail smart-host set HOST --user NAME")
	}

	// Every blocklist has this test entry (RFC 5782 §5). Spamhaus gives other answers to public resolvers.
	listed, err := lookup.New(d.server.Root).Addresses(ctx, "2.0.0.127.zen.spamhaus.org")
	detail := ""
	if !slices.Contains(listed, netip.AddrFrom4([4]byte{127, 0, 0, 2})) {
		detail = "Spamhaus blocks queries from this server's resolver, so rspamd misses a lot of spam"
	}
	d.addDNSResult("blocklists", err, condition.Warning, detail, "run a recursive resolver such as unbound, and list it in /etc/resolv.conf")
}

// greet connects to an SMTP server and waits for its greeting. It sends no mail.
func greet(ctx context.Context, source, server netip.Addr, now func() time.Time) error {
	const limit = 20 * time.Second
	dialer := net.Dialer{Timeout: limit, LocalAddr: &net.TCPAddr{IP: source.AsSlice()}}
	conn, err := dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(server, 25).String())
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(now().Add(limit)); err != nil {
		return err
	}
	smtp := textproto.NewConn(conn)
	if _, _, err := smtp.ReadResponse(220); err != nil {
		return err
	}
	return smtp.PrintfLine("QUIT")
}
