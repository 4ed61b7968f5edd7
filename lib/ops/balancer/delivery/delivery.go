// Package delivery makes sure that only one Dovecot opens the mailboxes of an administrator's own mail servers.
//
// Each server's Postfix accepts mail, at its ports and from sendmail(1). If Dovecot delivers that mail, the balancer cannot
// choose the server that does it. So Postfix has to deliver by LMTP to the quorum IP, and POP3 and IMAP have to be on the
// manager alone. Both follow the manager's role in a takeover.
//
// The manager's configuration stands for that of all servers. Transport tables in SQL or LDAP are not searched.
package delivery

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/systemd"
)

// lmtpPort is the usual port of LMTP.
const lmtpPort = 24

// Delivery is how the manager's Postfix passes mail to Dovecot.
type Delivery struct {
	ToManager []string // describes the settings that send mail to the quorum IP

	stray   []route // those whose Dovecot depends on the server, or stays behind in a takeover
	quorum  netip.Addr
	manager string
}

// Read asks the manager's Postfix how it delivers. The result is empty if iwx-mail has configured it.
func Read(ctx context.Context, server *local.Server, setup *lb.Setup) (Delivery, error) {
	d := Delivery{quorum: server.Identity.Manager.Addr(), manager: server.Identity.Name}
	domains, err := server.Store.MailDomains(ctx)
	if err != nil || len(domains) > 0 {
		return d, err
	}
	config, err := readPostfix(ctx, server.Root)
	if err != nil {
		return d, fmt.Errorf("cannot ask Postfix how it delivers: %w", err)
	}
	nodes, err := server.Store.Statuses(ctx)
	if err != nil {
		return d, err
	}
	addresses := append(setup.Addrs(), server.Identity.Address)
	for _, node := range nodes {
		addresses = append(addresses, node.Address)
	}
	names := []string{"", "localhost", strings.ToLower(config.settings["myhostname"])}
	for _, r := range config.routes() {
		address := r.address()
		switch {
		case strings.Contains(r.value, "private/iwx-"): // iwx-mail has only domains that send.
		case address == d.quorum:
			d.ToManager = append(d.ToManager, r.String())
		case slices.Contains(names, r.host), address.IsLoopback(), address.IsValid() && slices.Contains(addresses, address):
			d.stray = append(d.stray, r)
		}
	}
	return d, nil
}

// UsesOwnDovecot reports whether the manager has a Dovecot that iwx-mail has not configured, and that clients reach through
// the balancer.
func UsesOwnDovecot(ctx context.Context, server *local.Server) (bool, error) {
	if !server.HasSystemd() || !systemd.IsWanted(server.Root, "dovecot.service") {
		return false, nil
	}
	domains, err := server.Store.MailDomains(ctx)
	if err != nil || len(domains) > 0 {
		return false, err
	}
	setup, err := server.Store.Balancing(ctx)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(setup.Policies, OpensMailboxes), nil
}

// OpensMailboxes reports whether a policy is for POP3 or IMAP.
func OpensMailboxes(p lb.Policy) bool {
	return slices.Contains([]health.Kind{health.POP3, health.POP3S, health.IMAP, health.IMAPS}, p.Check.Kind)
}

// IsMail reports whether a policy is for SMTP, POP3 or IMAP.
func IsMail(p lb.Policy) bool {
	return OpensMailboxes(p) || slices.Contains([]health.Kind{health.SMTP, health.Submission, health.SMTPS}, p.Check.Kind)
}

// isSpread reports whether a policy lets several servers open mailboxes at once, which the administrator has to ask for.
func isSpread(p lb.Policy) bool { return OpensMailboxes(p) && !p.OneServer && len(p.Only) != 1 }

// CheckPostfix fails if Postfix has to change for these policies. It need not if the administrator has said that the mail
// servers can share mailboxes, or if the manager is not one of them.
func (d Delivery) CheckPostfix(policies []lb.Policy) error {
	usesManager := slices.ContainsFunc(policies, func(p lb.Policy) bool { return IsMail(p) && p.HasMember(lb.ManagerID) })
	if len(d.stray) == 0 || !usesManager || slices.ContainsFunc(policies, isSpread) {
		return nil
	}
	lmtp := fmt.Sprintf("lmtp:inet:[%s]:%d", d.quorum, lmtpPort)
	hints := []string{fmt.Sprintf("have Dovecot accept LMTP at port %d, from the cluster only; see MAIL in iwx-balancing(7)", lmtpPort)}
	var found, wanted []string
	for _, r := range d.stray {
		found = append(found, r.String())
		if r.table != "" {
			hints = append(hints, fmt.Sprintf("then replace %s with %s in %s, and push it", r.value, lmtp, r.table))
			continue
		}
		setting := strings.Replace(r.setting, "mailbox_command", "mailbox_transport", 1)
		wanted = append(wanted, fmt.Sprintf("'%s=%s'", setting, lmtp))
	}
	if wanted != nil {
		hints = append(hints, "then set this, and push it: postconf "+strings.Join(wanted, " "))
	}
	err := fault.New(fault.Failed, "several servers' Dovecots could open one mailbox and corrupt it, because Postfix has %s",
		strings.Join(found, " and "))
	return fault.Hint(err, "%s", strings.Join(hints, "\n"))
}

// CheckClients fails if mail is delivered on the manager, and one of the policies sends mail clients elsewhere. verb is that
// of iwx-lb in the hint.
func (d Delivery) CheckClients(policies []lb.Policy, verb string) error {
	if len(d.ToManager) == 0 {
		return nil
	}
	for _, p := range policies {
		if !OpensMailboxes(p) || isSpread(p) || slices.Equal(p.Only, []string{lb.ManagerID}) {
			continue
		}
		err := fault.New(fault.Failed, "two Dovecots could open one mailbox and corrupt it, because Postfix delivers to the manager's, "+
			"and %s can use a node", p.String())
		return fault.Hint(err, "iwx-lb %s %s --vip %s --only %s", verb, p.Name(), p.VIP, d.manager)
	}
	return nil
}

// Conditions reports the faults of Postfix and of the policies in a cluster that balances mail.
func Conditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	setup, err := server.Store.Balancing(ctx)
	if err != nil || !slices.ContainsFunc(setup.Policies, IsMail) {
		return nil, err
	}
	d, err := Read(ctx, server, &setup)
	if err != nil {
		return nil, err
	}
	problem := d.CheckPostfix(setup.Policies)
	if problem == nil {
		problem = d.CheckClients(setup.Policies, "edit")
	}
	if problem == nil {
		return nil, nil
	}
	return []condition.Condition{{
		Kind: condition.KindMail, Item: "delivery", State: "unsafe", Severity: condition.Warning,
		Detail: fault.Message(problem), Hint: fault.HintOf(problem),
	}}, nil
}
