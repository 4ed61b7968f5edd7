package mailtool

import (
	"net/netip"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/mail/guard"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// askGuard puts a question to the manager's daemon.
func (m *mailboxes) askGuard(c *cli.Context, q *guard.Question) (*guard.Answer, error) {
	if err := m.checkHasMail(); err != nil {
		return nil, err
	}
	a, err := guard.Ask(c, mailserver.GuardEndpoints(m.Root).Logins, q)
	if err != nil {
		return nil, fault.Hint(fault.Errorf("cannot query iwx-queued for failed logins: %w", err), "iwx-cluster-setup status")
	}
	return a, nil
}

type failuresVerb struct {
	cli.Output
}

// Run lists the recent failed logins on all servers.
func (v *failuresVerb) Run(c *cli.Context, m *mailboxes) error {
	a, err := m.askGuard(c, &guard.Question{Kind: guard.List})
	if err != nil {
		return err
	}
	state := func(f guard.Failure) any {
		if f.Blocked {
			return human.Mark{Text: "blocked", Level: human.Bad}
		}
		return human.Mark{Text: "failing", Level: human.Warn}
	}
	return cli.Table[guard.Failure]{Singular: "client", Plural: "clients", Empty: "no failed logins in the last 15 minutes", Columns: []cli.Column[guard.Failure]{
		{Name: "last", Head: "AGE", Value: func(f guard.Failure) any { return f.Last }},
		{Name: "client", Value: func(f guard.Failure) any { return strings.TrimSuffix(f.Client.String(), "/32") }},
		{Name: "login", Value: func(f guard.Failure) any { return f.Login }},
		{Name: "passwords", Value: func(f guard.Failure) any { return f.Passwords }},
		{Name: "state", Value: state},
	}}.Write(c, v.Output, a.Failures)
}

type unblockVerb struct {
	Who string `arg:"" name:"login-or-ip" complete:"account" help:"A login, or a client's IP address."`
}

// Run forgets the failed logins of an account or a client.
func (v *unblockVerb) Run(c *cli.Context, m *mailboxes) error {
	q := &guard.Question{Kind: guard.Clear, Login: strings.ToLower(strings.TrimSpace(v.Who))}
	addr, _, _ := strings.Cut(q.Login, "/") // failures prints IPv6 clients as networks
	q.Client, _ = netip.ParseAddr(addr)
	a, err := m.askGuard(c, q)
	if err == nil && a.Status == 0 {
		c.Notef("%s has no failed logins; nothing changed", v.Who)
	}
	return err
}
