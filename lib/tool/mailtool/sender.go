package mailtool

import (
	"bytes"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/ops/mail/mailcheck"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

type senderVerbs struct {
	Allow  senderAllowVerb  `cmd:"" help:"Never treat mail from these senders as spam, unless it is forged."`
	Block  senderBlockVerb  `cmd:"" help:"Always treat mail from these senders as spam."`
	Delete senderDeleteVerb `cmd:"" help:"Remove senders from the lists."`
	List   senderListVerb   `cmd:"" journal:"no" help:"List the allowed and blocked senders."`
}

// senderArguments name the lists of an account or a domain, and some senders.
type senderArguments struct {
	From    string   `placeholder:"FILE" complete:"file" help:"Read the senders from a file, one per line (- for standard input)."`
	Owner   string   `arg:"" name:"account-or-domain" complete:"owner" help:"Whose lists to change."`
	Senders []string `arg:"" optional:"" name:"sender" complete:"sender" help:"Addresses, domains or IP addresses."`
}

type (
	senderAllowVerb  struct{ senderArguments }
	senderBlockVerb  struct{ senderArguments }
	senderDeleteVerb struct{ senderArguments }
)

// Run moves senders to the allow list.
func (v *senderAllowVerb) Run(c *cli.Context, m *mailboxes) error {
	return v.change(c, m, func(l *mail.Lists, senders []string) error { return l.Change(senders, nil, nil) })
}

// Run moves senders to the block list.
func (v *senderBlockVerb) Run(c *cli.Context, m *mailboxes) error {
	return v.change(c, m, func(l *mail.Lists, senders []string) error { return l.Change(nil, senders, nil) })
}

// Run removes senders from the lists. It fails if one is on neither.
func (v *senderDeleteVerb) Run(c *cli.Context, m *mailboxes) error {
	return v.change(c, m, func(l *mail.Lists, senders []string) error {
		listed := lists.Set(slices.Concat(l.Allow, l.Block))
		if i := slices.IndexFunc(senders, func(sender string) bool { return !listed[sender] }); i >= 0 {
			return fault.Hint(fault.New(fault.Failed, "%s is not on the lists of %s", senders[i], v.Owner), "iwx-mail sender list %s", v.Owner)
		}
		return l.Change(nil, nil, senders)
	})
}

// change applies a change to the stored lists, and updates the manager's mail server.
func (v *senderArguments) change(c *cli.Context, m *mailboxes, change func(*mail.Lists, []string) error) (err error) {
	if v.Owner, err = m.listOwner(v.Owner); err != nil {
		return err
	}
	senders, err := v.read(c)
	if err != nil {
		return err
	}
	if !mail.HasFilter() {
		c.Warnf("%s", mailcheck.NoFilter)
	}
	if strings.Contains(v.Owner, "@") {
		return m.changeAccount(c, v.Owner, func(a *mail.Address) error { return change(&a.Lists, senders) })
	}
	if err := m.Store.ChangeMailLists(c, v.Owner, func(l *mail.Lists) error { return change(l, senders) }); err != nil {
		return err
	}
	return m.serve(c)
}

// listOwner returns the account or the domain that an argument names.
func (m *mailboxes) listOwner(text string) (string, error) {
	if isDomain(text) || !strings.Contains(text, "@") {
		return m.domain(strings.TrimPrefix(strings.TrimSpace(text), "@"))
	}
	if name, err := mail.Parse(text); err == nil && m.directory.Find(name) != nil && m.directory.Find(name).IsAlias() {
		return "", fault.Hint(fault.New(fault.Failed, "%s is an alias and has no lists", name), "use those of an account behind it, or of %s", mail.Domain(name))
	}
	a, err := m.account(text)
	if err != nil {
		return "", err
	}
	return a.Name, nil
}

// read returns the senders of the arguments and the file. It reports every line that is invalid.
func (v *senderArguments) read(c *cli.Context) (senders []string, err error) {
	if v.From == "" && v.Senders == nil {
		return nil, fault.Hint(fault.New(fault.Usage, "expected senders, or --from FILE"), "iwx-mail sender list %s", v.Owner)
	}
	for _, text := range v.Senders {
		sender, err := mail.ParseSender(text)
		if err != nil {
			return nil, err
		}
		senders = append(senders, sender)
	}
	if v.From == "" {
		return senders, nil
	}
	text, source, err := c.ReadInput(v.From, 16<<20)
	if err != nil {
		return nil, err
	}
	var invalid fault.List
	number := 0
	for line := range bytes.Lines(text) {
		number++
		entry, _, _ := strings.Cut(strings.NewReplacer("\t#", " #").Replace(" "+string(line)), " #")
		if entry = strings.Trim(entry, " \t\n,;\""); entry == "" {
			continue
		}
		sender, err := mail.ParseSender(entry)
		if invalid.Add(fault.Wrap(err, "%s, line %d", source, number)); len(invalid) == 20 {
			break
		}
		if senders = append(senders, sender); len(senders) > 2*mail.MaxListed { // Files may repeat entries.
			return nil, fault.Hint(fault.New(fault.Usage, "%s has more than %s", source, human.Count(mail.MaxListed, "sender", "senders")),
				"list whole domains instead of their addresses")
		}
	}
	return senders, fault.WithCode(invalid.Join(), fault.Usage)
}

type senderListVerb struct {
	cli.Output
	Owner string `arg:"" optional:"" name:"account-or-domain" complete:"owner" help:"List only the entries that apply to this account, or in this domain."`
}

// Run lists the entries of the domains, and then those of the accounts.
func (v *senderListVerb) Run(c *cli.Context, m *mailboxes) (err error) {
	if v.Owner != "" {
		if v.Owner, err = m.listOwner(v.Owner); err != nil {
			return err
		}
	}
	type row struct{ owner, list, sender string }
	var rows []row
	add := func(owner string, l mail.Lists) {
		if v.Owner == "" || owner == v.Owner || owner == mail.Domain(v.Owner) || mail.Domain(owner) == v.Owner {
			rows = append(rows, lists.Map(l.Allow, func(sender string) row { return row{owner, "allow", sender} })...)
			rows = append(rows, lists.Map(l.Block, func(sender string) row { return row{owner, "block", sender} })...)
		}
	}
	for _, domain := range slices.Concat(m.directory.Domains, m.directory.SendOnly) {
		add(domain, m.directory.Lists[domain])
	}
	for i := range m.directory.Addresses {
		add(m.directory.Addresses[i].Name, m.directory.Addresses[i].Lists)
	}
	return cli.Table[row]{Singular: "sender", Plural: "senders", Empty: "no senders are allowed or blocked", Columns: []cli.Column[row]{
		{Name: "owner", Value: func(r row) any { return r.owner }},
		{Name: "list", Value: func(r row) any { return r.list }},
		{Name: "sender", Value: func(r row) any { return r.sender }},
	}}.Write(c, v.Output, rows)
}
