package mailtool

import (
	"slices"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/fault"
)

type renameVerb struct {
	Address string `arg:"" complete:"account" help:"The account."`
	New     string `arg:"" help:"The new address, in any of the cluster's domains."`
}

// Run renames an account, which keeps its mail, filters and password. The old address becomes an alias.
func (v *renameVerb) Run(c *cli.Context, m *mailboxes) error {
	a, err := m.account(v.Address)
	if err != nil {
		return err
	}
	name, err := mail.ParseOwn(v.New)
	if err != nil {
		return err
	}
	// An alias for the account alone gives way, so that a rename can be undone.
	if alias := m.directory.Find(name); alias == nil || !slices.Equal(alias.To, []string{a.Name}) {
		if err := m.checkFree(name); err != nil {
			return err
		}
	}
	if err := m.checkNothingWaits(c, a.Name); err != nil {
		return err
	}
	var finish func() error
	err = m.Store.RenameMailAccount(c, a.Name, name, c.Now(), func() (err error) {
		var former string
		former, finish, err = mailserver.MoveMailbox(c, m.Root, a.Name, name, c.Now())
		noteSetAside(c, name, former)
		return err
	})
	if err != nil {
		return err
	}
	if err := m.serve(c); err != nil {
		return err
	}
	if err := mailserver.Kick(c, m.Root, a.Name); err != nil {
		return err
	}
	if err := finish(); err != nil {
		return err
	}
	c.Notef("%s is now an alias for %s", a.Name, name)
	return printSettings(c, &mail.Address{Name: name})
}

// checkNothingWaits fails if mail for an account is queued on the manager. Postfix has already resolved its aliases, and
// would bounce it once the address is an alias itself.
func (m *mailboxes) checkNothingWaits(c *cli.Context, account string) error {
	waiting, err := mailserver.Queue(c, m.Root)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(waiting, func(w mailserver.Waiting) bool { return mail.Base(w.To) == account }) {
		return fault.Hint(fault.New(fault.Busy, "mail for %s is waiting to be delivered", account),
			"iwx-mail queue shows why; try again once it has been delivered")
	}
	return nil
}
