package mailtool

import (
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/accountlist"
	"iwx/lib/mail/mailserver"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type addVerb struct {
	password
	Quota    string `placeholder:"SIZE" help:"Mailbox size limit, such as 5G (default: no limit)."`
	Hourly   string `placeholder:"N" help:"Maximum recipients per hour, or none (default: the cluster's limit)."`
	KeepMail bool   `help:"Reuse the mailbox left by a deleted account with the same name, instead of moving it aside."`
	From     string `placeholder:"FILE" complete:"file" help:"Create the accounts listed in a file (- for standard input): a password file, or CSV."`
	Domain   string `placeholder:"DOMAIN" complete:"domain" help:"With --from: the domain to use for names without one."`
	Plain    bool   `help:"With --from: the passwords are plain text."`
	Address  string `arg:"" optional:"" help:"The address, such as ann@example.org."`
}

// Run creates an account and prints the settings for a mail client. With --from, it creates all accounts of a list,
// or none.
func (v *addVerb) Run(c *cli.Context, m *mailboxes) (err error) {
	var a mail.Address
	if a.Quota, err = parseQuota(v.Quota); err != nil {
		return err
	}
	if a.Hourly, err = parseHourly(v.Hourly); err != nil {
		return err
	}
	switch {
	case v.From != "" && v.Address != "":
		return fault.New(fault.Usage, "specify either an address or --from, not both")
	case v.From != "":
		return v.addList(c, m, a)
	case v.Domain != "" || v.Plain:
		return fault.New(fault.Usage, "--domain and --plain require --from")
	case v.Address == "":
		return fault.Hint(fault.New(fault.Usage, "no address was specified"), "iwx-mail add ann@example.org; or in bulk: iwx-mail add --from FILE")
	}
	if a.Name, err = mail.ParseOwn(v.Address); err != nil {
		return err
	}
	if err := m.checkFree(a.Name); err != nil {
		return err
	}
	if a.Hash, err = v.read(c, m, a.Name); err != nil {
		return err
	}
	if err := v.create(c, m, []mail.Address{a}); err != nil {
		return err
	}
	return printSettings(c, &a)
}

// create saves new accounts and serves them. Each starts with an empty mailbox, unless --keep-mail is given.
func (v *addVerb) create(c *cli.Context, m *mailboxes, list []mail.Address) error {
	err := m.Store.AddMailAccounts(c, list, func(a *mail.Address) error {
		if v.KeepMail { // the mailbox, and with it the account, is older
			return nil
		}
		a.Created = c.Now().UTC()
		former, err := mailserver.SetAside(m.Root, a.Name, a.Created)
		noteSetAside(c, a.Name, former)
		return err
	})
	if err != nil {
		return err
	}
	return m.serve(c)
}

func noteSetAside(c *cli.Context, name, former string) {
	if former != "" {
		c.Notef("moved the mailbox of the former %s to %s", name, former)
	}
}

// addList creates the accounts of a list, with the limits of defaults where it has none. It skips those that exist
// with the same password, so it can be repeated.
func (v *addVerb) addList(c *cli.Context, m *mailboxes, defaults mail.Address) (err error) {
	options := accountlist.Options{Plain: v.Plain}
	if v.Domain != "" {
		if options.Domain, err = site.ParseDomain(v.Domain); err != nil {
			return err
		}
	}
	const most = 16 << 20 // bytes
	text, source, err := c.ReadInput(v.From, most)
	if err != nil {
		return err
	}
	schemes, err := m.schemes(c)
	if err != nil {
		return err
	}
	entries, ignored := accountlist.Parse(string(text), options)
	var list []mail.Address
	var wrong fault.List
	seen := map[string]*accountlist.Entry{}
	for i := range entries {
		e := &entries[i]
		switch first := seen[e.Name]; {
		case e.Err != nil:
		case first == nil:
			seen[e.Name] = e
			a := e.Address
			if a.Hourly = defaults.Hourly; !e.HasQuota {
				a.Quota = defaults.Quota
			}
			var exists bool
			if exists, e.Err = m.checkListed(c, &a, e.Password, schemes); !exists {
				list = append(list, a)
			}
		case first.Hash != e.Hash || first.Password != e.Password || first.Quota != e.Quota || first.Suspended != e.Suspended:
			e.Err = fault.New(fault.Usage, "line %d has a conflicting password, quota or state for %s", first.Line, e.Name)
		}
		if e.Err != nil {
			wrong.Add(fault.New(fault.Usage, "%s:%d: %w", source, e.Line, e.Err))
		}
	}
	if wrong != nil {
		return wrong.Join()
	}
	if len(seen) == 0 {
		return fault.New(fault.Usage, "%s lists no accounts", source)
	}
	if err := v.create(c, m, list); err != nil {
		return err
	}
	if ignored != nil {
		c.Warnf("ignored in %s: %s", source, human.JoinAtMost(ignored, 10))
	}
	c.Notef("created %s; %d already existed", human.Count(len(list), "account", "accounts"), len(seen)-len(list))
	return nil
}

// checkListed checks an account of a list, and hashes its password if that is plain text. It reports whether the
// account already exists with this password.
func (m *mailboxes) checkListed(c *cli.Context, a *mail.Address, password string, schemes []string) (exists bool, err error) {
	var former string
	if existing := m.directory.Find(a.Name); existing != nil {
		former = existing.Hash
	}
	if password != "" {
		if a.Hash, err = mail.Rehash(c, password, former); err != nil {
			return false, err
		}
	}
	if a.Hash == former {
		return true, nil
	}
	if err := m.checkFree(a.Name); err != nil {
		return false, err
	}
	return false, checkScheme(a.Hash, schemes)
}

// schemes returns the password schemes of the installed Dovecot. Without a domain it need not be installed, and no
// account can be created either.
func (m *mailboxes) schemes(c *cli.Context) ([]string, error) {
	if m.directory.Revision == "" {
		return nil, nil
	}
	return mailserver.Schemes(c, m.Root)
}

// checkScheme fails if nobody could log in with a hash, because Dovecot lacks its scheme.
func checkScheme(hash string, schemes []string) error {
	if scheme := mail.Scheme(hash); !slices.Contains(schemes, scheme) {
		return fault.Hint(fault.New(fault.Usage, "the installed Dovecot cannot check %s hashes", scheme), "set a new password, or use one of: %s", strings.Join(schemes, " "))
	}
	return nil
}
