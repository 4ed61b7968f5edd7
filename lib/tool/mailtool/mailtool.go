// Package mailtool is iwx-mail(8). It changes the mail addresses in the manager's state, and has the
// manager's mail server use them at once. The nodes get them with their profiles.
package mailtool

import (
	"maps"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/mail"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/tool/view"
)

// Tool returns iwx-mail.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-mail",
		Summary:  "mailboxes",
		Grammar:  func() any { return &grammar{} },
		Complete: view.Completer(complete),
		Examples: map[string]string{
			"domain add": `iwx-mail domain add example.org
				iwx-mail domain add shop.example --send-only
				iwx-mail domain add example.org --mx in.filter.example --filter-from 192.0.2.0/24`,
			"release": `iwx-mail release ann@example.org
				iwx-mail release --customer shop`,
			"discard": `iwx-mail discard shop.example
				iwx-mail discard 20017
				iwx-mail discard --spam`,
			"add": `iwx-mail add ann@example.org
				iwx-mail add bob@example.org --quota 5G <password
				echo '{BLF-CRYPT}$2y$05$…' | iwx-mail add eve@example.org --hash
				iwx-mail add --from accounts.csv
				iwx-mail add --from shadow --domain example.org`,
			"autoconfig":       `iwx-mail autoconfig example.org`,
			"password-service": `systemctl enable --now iwx-mail-password`,
			"rename":           `iwx-mail rename ann@example.org ann.other@example.org`,
			"import": `iwx-mail import ann@example.org imap.former.example <password
				iwx-mail import ann@example.org imap.former.example --user ann1 --starttls
				iwx-mail import ann@example.org /var/vmail/example.org/ann`,
			"vacation": `echo 'I am back on Monday.' | iwx-mail vacation ann@example.org
				iwx-mail vacation ann@example.org --delete`,
			"edit": `iwx-mail edit ann@example.org --quota 10G
				iwx-mail edit ann@example.org --forward ann@elsewhere.example
				iwx-mail edit ann@example.org --send-as bob@example.org`,
			"sender allow": `iwx-mail sender allow ann@example.org joe@supplier.example
				iwx-mail sender allow example.org supplier.example`,
			"sender block":   `iwx-mail sender block example.org --from spammers.txt`,
			"smart-host set": `iwx-mail smart-host set smtp.example.net --user NAME --spf include:spf.example.net`,
			"delete":         `iwx-mail delete ann@example.org --purge`,
			"alias add": `iwx-mail alias add info@example.org ann@example.org bob@elsewhere.example
				iwx-mail alias add @example.net @example.org`,
			"alias delete": `iwx-mail alias delete info@example.org bob@elsewhere.example`,
		},
	}
}

type grammar struct {
	Domain          domainVerbs         `cmd:"" help:"Manage mail domains."`
	Add             addVerb             `cmd:"" help:"Create one or more accounts."`
	Alias           aliasVerbs          `cmd:"" help:"Manage aliases, which redirect mail to other addresses."`
	List            listVerb            `cmd:"" journal:"no" help:"List accounts and aliases."`
	Show            showVerb            `cmd:"" journal:"no" help:"Show an address and its mail client settings."`
	Edit            editVerb            `cmd:"" help:"Change an account's limits, forwarding, senders and spam folder."`
	Rename          renameVerb          `cmd:"" help:"Rename an account; the old address becomes an alias."`
	Password        passwdVerb          `cmd:"" help:"Change an account's password."`
	Suspend         suspendVerb         `cmd:"" help:"Block an account from logging in, sending and redirecting. Mail is still delivered to it."`
	Resume          resumeVerb          `cmd:"" help:"Resume a suspended account."`
	Sender          senderVerbs         `cmd:"" help:"Manage the senders that an account or a domain allows or blocks."`
	Vacation        vacationVerb        `cmd:"" help:"Set or turn off an automatic vacation reply."`
	Delete          deleteVerb          `cmd:"" help:"Delete an account."`
	Import          importVerb          `cmd:"" help:"Copy mail from another server or from a directory."`
	Autoconfig      autoconfigVerb      `cmd:"" help:"Publish mail client settings on a domain's website."`
	PasswordService passwordServiceVerb `cmd:"" help:"Handle password changes from webmail (run by systemd)."`
	SmartHost       smartHostVerbs      `cmd:"" help:"Manage the server through which outgoing mail is sent."`
	Check           checkVerb           `cmd:"" journal:"no" help:"Check a domain's DNS records, and send test messages through all servers."`
	Log             logVerb             `cmd:"" journal:"no" help:"Show what happened to recent messages."`
	Queue           queueVerb           `cmd:"" journal:"no" help:"List deferred and held messages, with the reason."`
	Release         releaseVerb         `cmd:"" group:"repair" help:"Deliver an account's or a site's queued mail now."`
	Discard         discardVerb         `cmd:"" group:"repair" help:"Delete an account's or a site's queued mail."`
	Failures        failuresVerb        `cmd:"" journal:"no" help:"List recent failed logins and blocked clients."`
	Unblock         unblockVerb         `cmd:"" group:"repair" help:"Clear the failed logins for an account or a client."`
}

// ProvideMailboxes opens the manager for verbs that take it, see cli.Tool.
func (*grammar) ProvideMailboxes(c *cli.Context) (*mailboxes, error) {
	server, err := local.OpenManager(c, "mailboxes are managed on its manager")
	if err != nil {
		return nil, err
	}
	d, err := server.Store.MailAsEntered(c)
	return &mailboxes{server, d}, err
}

// mailboxes has the mail addresses as they are before the change, and the manager that stores them.
type mailboxes struct {
	*local.Server
	directory *mail.Directory
}

// account returns the account that an argument names.
func (m *mailboxes) account(text string) (*mail.Address, error) {
	name, err := mail.Parse(text)
	if err != nil {
		return nil, err
	}
	a := m.directory.Find(name)
	switch {
	case a == nil:
		return nil, fault.Hint(fault.New(fault.Failed, "there is no account %s", name), "iwx-mail list; to create it: iwx-mail add %s", name)
	case a.IsAlias():
		return nil, fault.Hint(fault.New(fault.Failed, "%s is an alias and has no mailbox", name), "iwx-mail show %s; to delete it: iwx-mail alias delete %[1]s", name)
	}
	return a, nil
}

// changeAccount applies change to the stored account with this name, and updates the manager's mail server.
func (m *mailboxes) changeAccount(c *cli.Context, name string, change func(*mail.Address) error) error {
	return m.changeAddress(c, name, func(account *mail.Address) (*mail.Address, error) {
		if account == nil || account.IsAlias() {
			return nil, fault.New(fault.Busy, "%s was deleted in the meantime", name)
		}
		return account, change(account)
	})
}

// changeAddress is Store.ChangeMailAddress, and then updates the manager's mail server.
func (m *mailboxes) changeAddress(c *cli.Context, name string, change func(*mail.Address) (*mail.Address, error)) error {
	if err := m.Store.ChangeMailAddress(c, name, change); err != nil {
		return err
	}
	return m.serve(c)
}

// serve has the mail servers use what is saved.
func (m *mailboxes) serve(c *cli.Context) error {
	if err := mailops.Serve(c, m.Server, c.Now); err != nil {
		return fault.Errorf("the change was saved, but has not been applied to the manager's mail server yet: %w", err)
	}
	m.WarnIfDown("the nodes get the change when it runs")
	return nil
}

// complete lists domains or addresses for the shell.
func complete(c *cli.Context, kind string) (list []cli.Candidate) {
	m, err := (*grammar)(nil).ProvideMailboxes(c)
	if err != nil {
		return nil
	}
	if kind == "domain" || kind == "owner" {
		list = view.Offer(m.directory.Domains)
	}
	if kind == "customer" {
		list = view.Offer(slices.Sorted(maps.Keys(m.directory.Senders)))
	}
	if kind == "sender" {
		for _, owner := range c.Args {
			l := m.directory.Lists[owner]
			if a := m.directory.Find(owner); a != nil {
				l = a.Lists
			}
			list = append(list, view.Offer(slices.Concat(l.Allow, l.Block))...)
		}
	}
	if kind != "owner" && kind != "address" && kind != "account" && kind != "alias" {
		return list
	}
	for i := range m.directory.Addresses {
		if a := &m.directory.Addresses[i]; kind == "address" || a.IsAlias() == (kind == "alias") {
			list = append(list, cli.Candidate{Value: a.Name})
		}
	}
	return list
}
