package mailserver

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// smtpTable is the table of nftables, nft(8), that closes SMTP to the programs of sites. They can then send mail by
// sendmail(1) only, which has a limit.
const smtpTable = "inet iwx-mail"

// isClosed reports whether SMTP is closed to the users with these ids, "20000-29999", and to nobody else; "" is for none.
func isClosed(ctx context.Context, uids string) bool {
	if uids == "" {
		out, err := command.Output(ctx, "nft", "list", "tables")
		return err != nil || !strings.Contains(out+"\n", "table "+smtpTable+"\n")
	}
	out, err := command.Output(ctx, "nft", "--numeric", "list", "table "+smtpTable)
	return err == nil && strings.Contains(out, "skuid "+uids+" ")
}

// closeSMTP closes the ports for SMTP to these users, instead of former ones.
func closeSMTP(ctx context.Context, uids string) error {
	if isClosed(ctx, uids) {
		return nil
	}
	if _, err := exec.LookPath("nft"); err != nil {
		return fault.Hint(fault.New(fault.Failed, "mail.sendmail_only requires nft, which is not installed"), "on the manager, for all servers: iwx-queue run -- %s", host.FamilyOf("").InstallPackages("nftables"))
	}
	rules := "add table " + smtpTable + "; delete table " + smtpTable
	if uids != "" {
		rules += "; add table " + smtpTable + "; add chain " + smtpTable + " output { type filter hook output priority filter; }; " +
			"add rule " + smtpTable + " output meta skuid " + uids + " tcp dport { 25, 465, 587 } reject with tcp reset"
	}
	_, err := command.Output(ctx, "nft", rules)
	return err
}

// Proxy says who may connect to the mail ports that expect the PROXY protocol. Postfix believes any client there, and
// Dovecot any program at a balancer's address, so the kernel has to keep the others out.
type Proxy struct {
	Addr      netip.Addr     `json:"addr"`
	Ports     []uint16       `json:"ports"`
	Balancers []netip.Prefix `json:"balancers"`
	SiteUIDs  string         `json:"site_uids"` // "20000-29999"; sites on the manager share the balancer's address
}

const proxyTable = "inet iwx-mail-proxy"

// rules returns the commands of nft(8) that fill proxyTable, and a mark by which their result can be recognized.
func (p *Proxy) rules() (rules, mark string) {
	ports := "tcp dport { " + strings.ReplaceAll(strings.Trim(fmt.Sprint(p.Ports), "[]"), " ", ", ") + " }"
	family := map[bool]string{true: "ip", false: "ip6"}
	add := func(format string, args ...any) { rules += "; add " + fmt.Sprintf(format, args...) }
	add("table %s", proxyTable)
	for _, hook := range []string{"input", "output"} {
		add("chain %s %s { type filter hook %[2]s priority filter; }", proxyTable, hook)
	}
	for _, balancer := range p.Balancers {
		add("rule %s input %s %s saddr %s accept", proxyTable, ports, family[balancer.Addr().Is4()], balancer)
	}
	add("rule %s input %s %s daddr %s reject with tcp reset", proxyTable, ports, family[p.Addr.Is4()], p.Addr)
	add("rule %s output meta skuid %s %s reject with tcp reset", proxyTable, p.SiteUIDs, ports)
	mark = fmt.Sprintf("%.8x", sha256.Sum256([]byte(rules)))
	return rules + ` comment "` + mark + `"`, mark
}

// isGuarded reports whether the kernel has the rules for p, or none for nil. Without nftables there is nothing to do.
func (p *Proxy) isGuarded(ctx context.Context) bool {
	tables, err := command.Output(ctx, "nft", "list", "tables")
	if exists := strings.Contains(tables+"\n", "table "+proxyTable+"\n"); err != nil || p == nil || !exists {
		return err != nil || exists == (p != nil)
	}
	_, mark := p.rules()
	out, err := command.Output(ctx, "nft", "list", "table "+proxyTable)
	return err == nil && strings.Contains(out, mark)
}

// guard gives the kernel the rules for p, in the place of former ones.
func (p *Proxy) guard(ctx context.Context) error {
	if p.isGuarded(ctx) {
		return nil
	}
	commands := "add table " + proxyTable + "; delete table " + proxyTable
	if p != nil {
		rules, _ := p.rules()
		commands += rules
	}
	_, err := command.Output(ctx, "nft", commands)
	if err != nil && strings.Contains(err.Error(), "not supported") { // a kernel without tables for IP
		return nil
	}
	return err
}
