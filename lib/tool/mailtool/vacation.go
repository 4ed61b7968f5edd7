package mailtool

import (
	"strings"
	"time"
	"unicode/utf8"

	"iwx/lib/cli"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

type vacationVerb struct {
	Until   string `xor:"end" placeholder:"DATE" help:"Last day on which to reply, such as 2027-08-31."`
	End     bool   `xor:"end" name:"delete" help:"Turn off the vacation reply."`
	Address string `arg:"" complete:"account" help:"The account."`
}

// Run has an account answer mail with the text on standard input.
func (v *vacationVerb) Run(c *cli.Context, m *mailboxes) error {
	a, err := m.account(v.Address)
	if err != nil {
		return err
	}
	if _, err := time.Parse(time.DateOnly, v.Until); v.Until != "" && (err != nil || v.Until < c.Now().Local().Format(time.DateOnly)) {
		return fault.New(fault.Usage, "--until %.30q: expected today or a later date, as YYYY-MM-DD", v.Until)
	}
	text := ""
	if !v.End {
		if !host.HasSieve(c) {
			return fault.Hint(fault.New(fault.Failed, "Dovecot's Sieve is not installed"), mailserver.InstallHint)
		}
		if c.IsTerminal(c.Stdin) {
			c.Notef("type the reply, and finish with Ctrl-D on a line of its own")
		}
		const most = 64 << 10 // bytes
		read, _, err := c.ReadInput("-", most)
		if err != nil {
			return err
		}
		if !utf8.Valid(read) {
			return fault.Hint(fault.New(fault.Usage, "the reply is not UTF-8"), "convert it, for example: iconv -f WINDOWS-1252 FILE | iwx-mail vacation %s", a.Name)
		}
		if text = string(read); strings.TrimSpace(text) == "" {
			return fault.Hint(fault.New(fault.Usage, "the reply is empty"), "to stop replying: iwx-mail vacation %s --delete", a.Name)
		}
		if m.warnIfSuspended(c, a, "no reply is sent"); a.Discard {
			warnNoReply(c, a.Name)
		}
	}
	if err := mailserver.SetVacation(c, m.Root, a.Name, text, v.Until); err != nil {
		return err
	}
	if own := mailserver.ReadUserFilter(m.Root, a.Name).Vacation; own && !v.End {
		c.Warnf("%s has a vacation reply in its own filter, which is not sent while this one is", a.Name)
		c.Hint("to send that one instead: iwx-mail vacation " + a.Name + " --delete")
	} else if own {
		c.Notef("note: the account's own filter still has a vacation reply")
	}
	return nil
}

// warnNoReply is for an account that has a vacation reply and discards its mail.
func warnNoReply(c *cli.Context, account string) {
	c.Warnf("%s discards its mail, so no reply is sent until: iwx-mail edit %[1]s --incoming keep", account)
}

// hasVacation reports whether an account has a vacation reply, from the administrator or in its own filter.
func (m *mailboxes) hasVacation(c *cli.Context, account string) bool {
	on, _ := mailserver.ReadVacation(m.Root, account, c.Now())
	return on || mailserver.ReadUserFilter(m.Root, account).Vacation
}
