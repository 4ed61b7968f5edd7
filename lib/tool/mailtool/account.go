package mailtool

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// password is how verbs read the password of an account.
type password struct {
	Hash bool `help:"Read a password hash exported from another server instead of a password."`
}

// read returns the hash of a password from standard input. On a terminal, it asks for the password twice.
func (p password) read(c *cli.Context, m *mailboxes, name string) (string, error) {
	text, err := c.ReadNewSecret("password for " + name)
	if err != nil {
		return "", err
	}
	if !p.Hash {
		return mail.Hash(c, text)
	}
	if plain, found := mail.Plaintext(text); found {
		return mail.Rehash(c, plain, "")
	}
	hash, err := mail.ParseHash(text)
	if err != nil {
		return "", err
	}
	schemes, err := m.schemes(c)
	if err != nil {
		return "", err
	}
	return hash, checkScheme(hash, schemes)
}

// parseQuota reads a size; "none" is 0.
func parseQuota(text string) (int64, error) {
	if text == "none" || text == "" {
		return 0, nil
	}
	size, err := input.Size(text)
	if err != nil {
		err = fault.New(fault.Usage, `quota %.30q is neither a size such as 500M, 5G or 1T, nor "none"`, text)
	}
	return size, err
}

// parseHourly reads a limit of recipients per hour, as mail.Address has it.
func parseHourly(text string) (int, error) {
	switch text {
	case "", "default":
		return 0, nil
	case "none":
		return -1, nil
	}
	n, err := input.Number(text, 1, 1e6)
	if err != nil {
		err = fault.New(fault.Usage, `--hourly %.30q: expected a number from 1 to 1000000, "none" or "default"`, text)
	}
	return int(n), err
}

// checkFree fails if an account or alias with this name exists, or its domain has no mailboxes in the cluster.
func (m *mailboxes) checkFree(name string) error {
	domain := mail.Domain(name)
	if !m.hasDomain(domain) {
		return fault.Hint(fault.New(fault.Failed, "%s has no mailboxes in this cluster", domain), "iwx-mail domain add %s", domain)
	}
	switch a := m.directory.Find(name); {
	case a == nil:
		return nil
	case a.IsAlias():
		return fault.Hint(fault.New(fault.Failed, "%s is already an alias for %s", name, strings.Join(a.To, " and ")), "to create an account instead, first run: iwx-mail alias delete %s", name)
	default:
		return fault.Hint(fault.New(fault.Failed, "account %s already exists", name), "to change its password: iwx-mail password %s", name)
	}
}

// printSettings prints what to enter in a mail client: RFC 8314 §3.
func printSettings(c *cli.Context, a *mail.Address) error {
	return c.Printf("User name  %s\nIncoming   IMAP, %[2]s, port 993, SSL/TLS\nOutgoing   SMTP, %[2]s, port 465, SSL/TLS\n", a.Name, mail.Host(mail.Domain(a.Name)))
}

type editVerb struct {
	Quota     string   `placeholder:"SIZE" help:"Mailbox size limit, such as 5G, or none."`
	Hourly    string   `placeholder:"N" help:"Maximum recipients per hour: a number, none, or default to use the cluster's limit."`
	Forward   []string `placeholder:"ADDRESS" complete:"address" help:"Also send a copy of the account's mail to this address."`
	NoForward []string `placeholder:"ADDRESS" complete:"address" help:"Stop forwarding to this address."`
	SendAs    []string `placeholder:"ADDRESS" complete:"address" help:"Also let the account send as this address, or as all of @DOMAIN."`
	NoSendAs  []string `placeholder:"ADDRESS" complete:"address" help:"Revoke that permission."`
	Spam      string   `enum:",junk,inbox" default:"" placeholder:"FOLDER" help:"Where spam is delivered: junk, or inbox for users of POP3."`
	Incoming  string   `enum:",keep,discard" default:"" placeholder:"ACTION" help:"What to do with incoming mail: keep, or discard for an address such as noreply@."`
	NoFilter  bool     `help:"Turn off the user's own filter, such as one that a thief has left."`
	Address   string   `arg:"" complete:"account" help:"The account."`
}

// Run changes the settings of an account.
func (v *editVerb) Run(c *cli.Context, m *mailboxes) error {
	if v.Quota+v.Hourly+v.Spam+v.Incoming == "" && !v.NoFilter && len(v.Forward)+len(v.NoForward)+len(v.SendAs)+len(v.NoSendAs) == 0 {
		return fault.Hint(fault.New(fault.Usage, "nothing to change"), "specify --quota, --hourly, --spam, --incoming, --forward, --no-forward, --send-as, --no-send-as or --no-filter")
	}
	quota, err := parseQuota(v.Quota)
	if err != nil {
		return err
	}
	hourly, err := parseHourly(v.Hourly)
	if err != nil {
		return err
	}
	a, err := m.account(v.Address)
	if err != nil {
		return err
	}
	added, err := m.newTargets(a.Name, v.Forward)
	if err != nil {
		return err
	}
	removed, err := presentTargets(a, v.NoForward)
	if err != nil {
		return err
	}
	if err := v.readSendAs(m, a); err != nil {
		return err
	}
	if v.NoFilter {
		if err := mailserver.DisableUserFilter(m.Root, a.Name); err != nil {
			return err
		}
	}
	if added != nil {
		m.warnIfSuspended(c, a, "nothing is forwarded")
	}
	if v.Incoming == "discard" && m.hasVacation(c, a.Name) {
		warnNoReply(c, a.Name)
	}
	err = m.changeAccount(c, a.Name, func(a *mail.Address) error {
		if v.Incoming != "" {
			a.Discard = v.Incoming == "discard"
		}
		if v.Spam != "" {
			a.SpamToInbox = v.Spam == "inbox"
		}
		if v.Quota != "" {
			a.Quota = quota
		}
		if v.Hourly != "" {
			a.Hourly = hourly
		}
		a.Forward = changeTargets(a.Forward, added, removed)
		if a.SendAs = changeTargets(a.SendAs, v.SendAs, v.NoSendAs); len(a.SendAs) > mail.MaxSendAs {
			return fault.Hint(fault.New(fault.Usage, "%s can send as at most %d further addresses", a.Name, mail.MaxSendAs), "grant a whole domain: --send-as @DOMAIN")
		}
		return nil
	})
	if err != nil || v.Quota == "" {
		return err
	}
	return mailops.FollowQuota(c, m.Server, a.Name, quota)
}

// readSendAs parses the arguments of --send-as and --no-send-as. An address in one of the cluster's domains must exist.
func (v *editVerb) readSendAs(m *mailboxes, a *mail.Address) (err error) {
	for i := range v.SendAs {
		name := &v.SendAs[i]
		if *name, err = mail.ParseAny(*name); err != nil {
			return err
		}
		if isDomain(*name) {
			continue
		}
		if *name = mail.Base(*name); slices.Contains(m.directory.Domains, mail.Domain(*name)) && m.directory.Find(*name) == nil {
			return fault.Hint(fault.New(fault.Failed, "%s does not exist, so replies to it would bounce", *name), "iwx-mail alias add %s %s", *name, a.Name)
		}
	}
	for i := range v.NoSendAs {
		if v.NoSendAs[i], err = mail.ParseAny(v.NoSendAs[i]); err != nil {
			return err
		}
		if !slices.Contains(a.SendAs, v.NoSendAs[i]) {
			return fault.Hint(fault.New(fault.Failed, "%s was not granted to %s", v.NoSendAs[i], a.Name), "iwx-mail show %s", a.Name)
		}
	}
	return nil
}

type passwdVerb struct {
	password
	Address string `arg:"" complete:"account" help:"The account."`
}

// Run gives an account another password, ends its connections, and resets its hourly count, which a thief may have used up.
func (v *passwdVerb) Run(c *cli.Context, m *mailboxes) error {
	a, err := m.account(v.Address)
	if err != nil {
		return err
	}
	hash, err := v.read(c, m, a.Name)
	if err != nil {
		return err
	}
	if err := m.changeAccount(c, a.Name, func(a *mail.Address) error { a.Hash = hash; return nil }); err != nil {
		return err
	}
	m.noteRedirects(c, a.Name)
	return errors.Join(mailserver.Kick(c, m.Root, a.Name), mailserver.Credit(m.Root, a.Name, 0, true, c.Now()))
}

type deleteVerb struct {
	cli.Yes
	Purge   bool   `help:"Also delete the mailbox and all mail in it."`
	Address string `arg:"" complete:"account" help:"The account."`
}

// Run deletes an account after a confirmation, and ends its connections. Its mail stays, unless --purge is
// given. It refuses an account that is the target of an alias.
func (v *deleteVerb) Run(c *cli.Context, m *mailboxes) error {
	a, err := m.account(v.Address)
	if err != nil {
		return err
	}
	if err := m.checkNoAliasLeadsTo(a.Name); err != nil {
		return fault.Hint(err, "%s\nor make it an alias: iwx-mail alias add --replace %s TARGET", fault.HintOf(err), a.Name)
	}
	what := ", and keep its mail"
	if v.Purge {
		what = " and all its mail"
	}
	if err := c.Confirm(v.Yes.Yes, "delete %s%s?", a.Name, what); err != nil {
		return err
	}
	err = m.changeAddress(c, a.Name, func(*mail.Address) (*mail.Address, error) { return nil, nil }) // nil deletes it
	if err != nil {
		return err
	}
	mailops.HoldQueued(c, m.Server, mailops.Senders{Mailboxes: []string{a.Name}})
	if err := mailserver.Kick(c, m.Root, a.Name); err != nil {
		return err
	}
	mailbox := filepath.Join(m.Root, mailserver.Mailbox(a.Name))
	if v.Purge {
		return os.RemoveAll(mailbox)
	}
	if _, err := os.Stat(mailbox); err == nil {
		c.Notef("its mail is still in %s; to get it back: iwx-mail add --keep-mail %s", mailbox, a.Name)
	}
	return nil
}
