package mailserver

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"iwx/lib/converge/firewall"
	"iwx/lib/mail/mailitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// smtpTable is the table of nftables, nft(8), that closes SMTP to the programs of sites. They can then send mail by
// sendmail(1) only, which has a limit.
const smtpTable firewall.Table = "iwx-mail"

// smtpChains returns the rules for the users with these ids, "20000-29999"; "" is for none.
func smtpChains(uids string) string {
	if uids == "" {
		return ""
	}
	return firewall.Chain("filter", "output", 0, "meta skuid "+uids+" tcp dport { 25, 465, 587 } reject with tcp reset\n")
}

// isClosed reports whether SMTP is closed to these users, and to nobody else.
func isClosed(uids string) bool { return smtpTable.Has(smtpChains(uids)) }

// closeSMTP closes the ports for SMTP to these users, instead of former ones.
func closeSMTP(ctx context.Context, uids string) error {
	err := smtpTable.Put(ctx, smtpChains(uids))
	if errors.Is(err, exec.ErrNotFound) {
		return fault.Hint(fault.New(fault.Failed, "mail.sendmail_only requires nft, which is not installed"), "on the manager, for all servers: iwx-queue run -- %s", host.FamilyOf("").InstallPackages("nftables"))
	}
	return err
}

// proxyRules are the firewall rules that enforce a mailitem.Proxy.
type proxyRules mailitem.Proxy

const proxyTable firewall.Table = "iwx-mail-proxy"

// chains returns the content of proxyTable. p may be nil.
func (p *proxyRules) chains() (input string) {
	if p == nil {
		return ""
	}
	ports := "tcp dport { " + strings.ReplaceAll(strings.Trim(fmt.Sprint(p.Ports), "[]"), " ", ", ") + " }"
	for _, balancer := range p.Balancers {
		input += fmt.Sprintf("%s %s saddr %s accept\n", ports, firewall.Family(balancer.Addr()), balancer)
	}
	input += fmt.Sprintf("%s %s daddr %s reject with tcp reset\n", ports, firewall.Family(p.Addr), p.Addr)
	return firewall.Chain("filter", "input", 0, input) + firewall.Chain("filter", "output", 0, "meta skuid "+p.SiteUIDs+" "+ports+" reject with tcp reset\n")
}

// isGuarded reports whether the kernel has the rules for p, or none for nil. Without nftables there is nothing to do.
func (p *proxyRules) isGuarded(ctx context.Context) bool {
	if proxyTable.Has(p.chains()) {
		return true
	}
	_, err := command.Output(ctx, "nft", "list", "tables")
	return err != nil
}

// guard gives the kernel the rules for p, in the place of former ones.
func (p *proxyRules) guard(ctx context.Context) error {
	if p.isGuarded(ctx) {
		return nil
	}
	err := proxyTable.Put(ctx, p.chains())
	if err != nil && strings.Contains(err.Error(), "not supported") { // a kernel without tables for IP
		return nil
	}
	return err
}

// isOpen reports whether the ports are in use, and the kernel lacks the rules for them.
func (p *proxyRules) isOpen() bool {
	return p != nil && !proxyTable.Has(p.chains())
}

// openMark is the file that exists while the server cannot restrict the ports that expect the PROXY protocol.
func (p Places) openMark() string { return filepath.Join(p.Dovecot, "iwx/proxy-open") }

// ProxyIsOpen reports whether a server accepts the PROXY protocol from anyone, because it has no working nftables.
func ProxyIsOpen(root string) bool { return atomicfile.Exists(PlacesAt(root).openMark()) }

// guardProxy restricts the ports in spec, and records for the status if that is not possible.
func (p Places) guardProxy(ctx context.Context, spec *mailitem.Proxy) error {
	proxy := (*proxyRules)(spec)
	err := proxy.guard(ctx)
	if proxy.isOpen() {
		return errors.Join(err, atomicfile.Write(p.openMark(), nil, 0o644))
	}
	return errors.Join(err, atomicfile.Remove(p.openMark()))
}
