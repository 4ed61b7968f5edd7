package mailtool

import (
	"slices"
	"sync"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/tool/view"
)

type listVerb struct {
	cli.Output
	Domain string `arg:"" optional:"" complete:"domain" help:"List only the addresses in this domain."`
}

// Run lists the addresses.
func (v *listVerb) Run(c *cli.Context, m *mailboxes) error {
	rows := m.directory.Addresses
	if v.Domain != "" {
		domain, err := m.domain(v.Domain)
		if err != nil {
			return err
		}
		rows = slices.DeleteFunc(rows, func(a mail.Address) bool { return mail.Domain(a.Name) != domain })
	}
	table := m.addressTable(c, rows)
	if m.directory.Revision == "" {
		table.Empty = "no domains yet: iwx-mail domain add example.org"
	}
	return table.Write(c, v.Output, rows)
}

// domain returns the domain with mailboxes that an argument names.
func (m *mailboxes) domain(text string) (string, error) {
	domain, err := site.ParseDomain(text)
	if err == nil && !m.hasDomain(domain) {
		err = fault.Hint(fault.New(fault.Failed, "%s has no mailboxes in this cluster", domain), "iwx-mail domain list; to add it: iwx-mail domain add %s", domain)
	}
	return domain, err
}

// hasDomain reports whether a domain can have addresses. A send-only domain can, to prepare for moving it here.
func (m *mailboxes) hasDomain(domain string) bool {
	return slices.Contains(m.directory.Domains, domain) || slices.Contains(m.directory.SendOnly, domain)
}

// addressTable returns the columns for these addresses.
func (m *mailboxes) addressTable(c *cli.Context, rows []mail.Address) cli.Table[mail.Address] {
	usage := sync.OnceValue(func() map[string]int64 { // only if the column is printed
		var accounts []string
		for i := range rows {
			if !rows[i].IsAlias() {
				accounts = append(accounts, rows[i].Name)
			}
		}
		usage, err := mailserver.Usage(c, m.Root, accounts)
		if err != nil {
			c.Warnf("cannot get the size of some mailboxes: %v", err)
		}
		return usage
	})
	used := func(a mail.Address) any {
		if bytes, known := usage()[a.Name]; known {
			return cli.Bytes(bytes)
		}
		return nil
	}
	hourly := func(a mail.Address) any { // as with sites, 0 is no limit
		if a.Hourly == 0 {
			return nil
		}
		return max(0, a.Hourly)
	}
	state := func(a mail.Address) any {
		switch {
		case a.IsAlias():
			return human.Mark{Text: "alias"}
		case m.directory.IsSuspended(&a):
			return human.Mark{Text: "suspended", Level: human.Warn}
		}
		return human.Mark{Text: "active", Level: human.Good}
	}
	filter := func(a mail.Address) (f mailserver.UserFilter) {
		if !a.IsAlias() {
			f = mailserver.ReadUserFilter(m.Root, a.Name)
		}
		return f
	}
	vacation := func(a mail.Address) any {
		switch on, _ := mailserver.ReadVacation(m.Root, a.Name, c.Now()); {
		case on && !a.IsAlias():
			return "on"
		case filter(a).Vacation:
			return "filter"
		}
		return nil
	}
	until := func(a mail.Address) any {
		if on, day := mailserver.ReadVacation(m.Root, a.Name, c.Now()); on && day != "" && !a.IsAlias() {
			return day
		}
		return nil
	}
	spam := func(a mail.Address) any { return map[bool]any{true: "inbox"}[a.SpamToInbox] }
	return cli.Table[mail.Address]{Singular: "address", Plural: "addresses", Empty: "no addresses yet: iwx-mail add ann@example.org", Columns: []cli.Column[mail.Address]{
		{Name: "address", Value: func(a mail.Address) any { return a.Name }},
		{Name: "state", Value: state},
		{Name: "quota", Value: func(a mail.Address) any { return view.UnlessZero(cli.Bytes(a.Quota)) }, OmitIfEmpty: true},
		{Name: "to", Value: func(a mail.Address) any { return a.Targets() }, OmitIfEmpty: true},
		{Name: "used", Value: used, OmitIfEmpty: true},
		{Name: "hourly", Value: hourly, OmitIfEmpty: true},
		{Name: "vacation", Value: vacation, OmitIfEmpty: true},
		{Name: "spam", Value: spam, OmitIfEmpty: true},
		{Name: "send_as", Value: func(a mail.Address) any { return a.SendAs }, OmitIfEmpty: true},
		{Name: "redirects", Value: func(a mail.Address) any { return filter(a).Redirects }, OmitIfEmpty: true},
		{Name: "vacation_until", Value: until, OmitIfEmpty: true},
		{Name: "incoming", Value: func(a mail.Address) any { return map[bool]any{true: "discard"}[a.Discard] }, OmitIfEmpty: true},
	}}
}

type showVerb struct {
	cli.Output
	Address string `arg:"" complete:"address" help:"The address."`
}

// Run shows an address, and for people what to enter in a mail client.
func (v *showVerb) Run(c *cli.Context, m *mailboxes) error {
	name, err := mail.ParseAny(v.Address)
	if err != nil {
		return err
	}
	a := m.directory.Find(name)
	if a == nil {
		return fault.Hint(fault.New(fault.Failed, "there is no address %s", name), "iwx-mail list")
	}
	if err := m.addressTable(c, []mail.Address{*a}).Show(c, v.Output, *a); err != nil || a.IsAlias() || !v.Human() {
		return err
	}
	return printSettings(c, a)
}
