package mailtool

import (
	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/sys/human"
)

type suspendVerb struct {
	Address string `arg:"" complete:"account" help:"The account."`
}

// Run blocks an account's logins, sending and redirects, ends its connections, and holds what it has queued. The
// manager holds whatever the nodes still pass on.
func (v *suspendVerb) Run(c *cli.Context, m *mailboxes) error {
	a, err := m.account(v.Address)
	if err != nil {
		return err
	}
	if err := m.changeAccount(c, a.Name, func(a *mail.Address) error { a.Suspended = true; return nil }); err != nil {
		return err
	}
	a.Suspended = true
	if away, _ := mailserver.ReadVacation(m.Root, a.Name, c.Now()); away || len(a.Forward) > 0 {
		m.warnIfSuspended(c, a, "it neither forwards nor replies")
	}
	err = mailserver.Kick(c, m.Root, a.Name)
	m.noteRedirects(c, a.Name)
	mailops.HoldQueued(c, m.Server, mailops.Senders{Mailboxes: []string{a.Name}})
	return err
}

// warnIfSuspended says what a suspension keeps from working, and how else to lock out someone who has left.
func (m *mailboxes) warnIfSuspended(c *cli.Context, a *mail.Address, effect string) {
	if user := m.directory.SuspendedUsers[mail.Domain(a.Name)]; user != "" {
		c.Warnf("%s is suspended with its customer, so %s until: iwx-account resume %s", a.Name, effect, user)
	} else if a.Suspended {
		c.Warnf("%s is suspended, so %s", a.Name, effect)
		c.Hint("to lock out only its user: iwx-mail password " + a.Name + ", then iwx-mail resume " + a.Name)
		c.Hint("to make it an alias: iwx-mail alias add --replace " + a.Name + " TARGET")
	}
}

// noteRedirects names the addresses to which an account's filter sends mail, since a thief may have added one.
func (m *mailboxes) noteRedirects(c *cli.Context, account string) {
	if list := mailserver.ReadUserFilter(m.Root, account).Redirects; list != nil {
		c.Notef("note: the filter of %s redirects mail to %.300q", account, human.JoinAtMost(list, 10))
		c.Hint("if its owner has not set that up: iwx-mail edit " + account + " --no-filter")
	}
}

type resumeVerb suspendVerb

// Run resumes a suspended account, and resets its hourly count. Its held mail stays held.
func (v *resumeVerb) Run(c *cli.Context, m *mailboxes) error {
	a, err := m.account(v.Address)
	if err != nil {
		return err
	}
	if err := m.changeAccount(c, a.Name, func(a *mail.Address) error { a.Suspended = false; return nil }); err != nil {
		return err
	}
	if a.Suspended {
		if err := mailserver.Credit(m.Root, a.Name, 0, true, c.Now()); err != nil {
			return err
		}
	}
	if user := m.directory.SuspendedUsers[mail.Domain(a.Name)]; user != "" {
		c.Warnf("%s stays suspended until its customer is resumed: iwx-account resume %s", a.Name, user)
	}
	m.noteRedirects(c, a.Name)
	mailops.NoteHeld(c, m.Server, mailops.Senders{Mailboxes: []string{a.Name}})
	return nil
}
