package mailtool

import (
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

type aliasVerbs struct {
	Add    aliasAddVerb    `cmd:"" help:"Create an alias, or add targets to one."`
	Delete aliasDeleteVerb `cmd:"" help:"Delete an alias, or some of its targets."`
}

type aliasAddVerb struct {
	Replace bool     `help:"Replace an account of this name; its mail stays on disk."`
	Alias   string   `arg:"" complete:"alias" help:"The address, such as info@example.org, or @example.org for a catch-all."`
	Targets []string `arg:"" name:"target" complete:"address" help:"Local or external addresses to deliver to, or @DOMAIN to map each name to that domain."`
}

// Run makes an alias, or adds targets to it.
func (v *aliasAddVerb) Run(c *cli.Context, m *mailboxes) error {
	name, err := mail.ParseAlias(v.Alias)
	if err != nil {
		return err
	}
	a := m.directory.Find(name)
	switch {
	case a == nil:
		err = m.checkFree(name)
	case !a.IsAlias() && !v.Replace:
		err = fault.Hint(fault.New(fault.Failed, "%s is an account, not an alias", name),
			"to keep its mail and forward a copy: iwx-mail edit %s --forward ADDRESS\nto make it an alias, add --replace", name)
	case a.AliasedDomain() != "" && !slices.Equal(v.Targets, a.To):
		err = fault.Hint(fault.New(fault.Failed, "%s is an alias for the domain %s and cannot have other targets", name, a.AliasedDomain()), "iwx-mail alias delete %s", name)
	}
	if err != nil {
		return err
	}
	var targets []string
	if isDomain(name) && len(v.Targets) == 1 && isDomain(v.Targets[0]) {
		targets, err = m.domainTarget(name, v.Targets[0])
	} else {
		targets, err = m.newTargets(name, v.Targets)
	}
	if err != nil {
		return err
	}
	if a == nil || a.IsAlias() {
		return m.changeAlias(c, name, targets, nil)
	}
	if err := m.checkNothingWaits(c, name); err != nil {
		return err
	}
	alias := mail.Address{Name: name, To: changeTargets(nil, targets, nil)}
	if err := m.changeAccount(c, name, func(a *mail.Address) error { *a = alias; return nil }); err != nil {
		return err
	}
	if dir := filepath.Join(m.Root, mailserver.Mailbox(name), "Maildir"); atomicfile.Exists(dir) {
		c.Notef("its mail is still on disk; to copy it to an account: iwx-mail import ADDRESS %s", dir)
	}
	return mailserver.Kick(c, m.Root, name)
}

// isDomain reports whether an argument stands for a whole domain: "@example.org".
func isDomain(text string) bool { return strings.HasPrefix(strings.TrimSpace(text), "@") }

// domainTarget returns the target of a domain alias. Domain aliases do not form chains.
func (m *mailboxes) domainTarget(alias, text string) ([]string, error) {
	target, err := mail.ParseAlias(text)
	if err != nil {
		return nil, err
	}
	if _, err := m.domain(mail.Domain(target)); err != nil {
		return nil, err
	}
	if target == alias {
		return nil, fault.New(fault.Usage, "%s cannot be an alias for itself", alias)
	}
	for i := range m.directory.Addresses {
		switch a := &m.directory.Addresses[i]; {
		case a.Name == alias && !slices.Equal(a.To, []string{target}):
			return nil, fault.Hint(fault.New(fault.Failed, "%s is already an alias for %s", alias, strings.Join(a.To, " and ")), "iwx-mail alias delete %s", alias)
		case a.Name == target && a.AliasedDomain() != "", slices.Contains(a.To, alias):
			return nil, fault.Hint(fault.New(fault.Failed, "%s is an alias for %s, and domain aliases cannot be chained", a.Name, a.To[0]), "point each one at the domain that has the accounts")
		}
	}
	return []string{target}, nil
}

// newTargets reads addresses that are to get the mail of name. It fails for one that leads back to name, that is in
// a domain of the cluster and does not exist, or that Postfix would take for a command or a file.
func (m *mailboxes) newTargets(name string, texts []string) (targets []string, err error) {
	for _, text := range texts {
		target, err := mail.Parse(text)
		if err != nil {
			return nil, err
		}
		switch {
		case target == name:
			err = fault.New(fault.Usage, "%s cannot be an alias for itself", name)
		case m.directory.LeadsTo(target, name):
			err = fault.Hint(fault.New(fault.Usage, "mail for %s would loop back through %s", name, target), "iwx-mail show %s", target)
		case slices.Contains(m.directory.Domains, mail.Domain(target)):
			if _, err = mail.ParseOwn(target); err == nil && m.directory.Find(target) == nil {
				err = fault.Hint(fault.New(fault.Failed, "%s does not exist, so it cannot receive mail for %s", target, name), "iwx-mail add %s", target)
			}
		case !mail.IsPlain(target):
			err = fault.New(fault.Usage, "%s cannot be a target: Postfix treats anything that starts with %s as a command or a file", target, target[:1])
		}
		if err != nil {
			return nil, err
		}
		targets = append(targets, target)
	}
	return targets, nil
}

// presentTargets reads addresses, and fails for one that does not get the mail of a.
func presentTargets(a *mail.Address, texts []string) (targets []string, err error) {
	for _, text := range texts {
		target, err := mail.ParseAny(text)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(a.Targets(), target) {
			return nil, fault.Hint(fault.New(fault.Failed, "%s does not receive mail for %s", target, a.Name), "iwx-mail show %s", a.Name)
		}
		targets = append(targets, target)
	}
	return targets, nil
}

// changeTargets returns a sorted list with some targets added and others removed.
func changeTargets(list, added, removed []string) []string {
	list = slices.DeleteFunc(slices.Concat(list, added), func(target string) bool { return slices.Contains(removed, target) })
	return lists.Unique(list)
}

// checkNoAliasLeadsTo fails if the address is the target of an alias or a forward, whose mail would bounce without it.
func (m *mailboxes) checkNoAliasLeadsTo(name string) error {
	for i := range m.directory.Addresses {
		a := &m.directory.Addresses[i]
		if isDomain(name) || !slices.Contains(a.Targets(), name) { // a domain alias does not need its target's catch-all
			continue
		}
		err := fault.New(fault.Failed, "%s receives mail for %s", name, a.Name)
		if a.IsAlias() {
			return fault.Hint(err, "first: iwx-mail alias delete %s %s", a.Name, name)
		}
		return fault.Hint(err, "first: iwx-mail edit %s --no-forward %s", a.Name, name)
	}
	return nil
}

// changeAlias changes the targets of an alias. Without any, it is deleted.
func (m *mailboxes) changeAlias(c *cli.Context, name string, added, removed []string) error {
	return m.changeAddress(c, name, func(alias *mail.Address) (*mail.Address, error) {
		if alias == nil {
			alias = &mail.Address{Name: name}
		} else if !alias.IsAlias() {
			return nil, fault.New(fault.Busy, "%s became an account in the meantime", name)
		}
		targets := changeTargets(alias.To, added, removed)
		if len(targets) == 0 {
			return nil, nil
		}
		if !slices.Equal(targets, alias.To) {
			alias.To, alias.Created = targets, time.Time{} // It no longer stands for an account that was renamed.
		}
		return alias, nil
	})
}

type aliasDeleteVerb struct {
	Alias   string   `arg:"" complete:"alias" help:"The alias."`
	Targets []string `arg:"" name:"target" optional:"" complete:"address" help:"Remove only these targets."`
}

// Run deletes an alias, or some of its targets.
func (v *aliasDeleteVerb) Run(c *cli.Context, m *mailboxes) error {
	name, err := mail.ParseAlias(v.Alias)
	if err != nil {
		return err
	}
	a := m.directory.Find(name)
	if a == nil || !a.IsAlias() {
		return fault.Hint(fault.New(fault.Failed, "there is no alias %s", name), "iwx-mail list")
	}
	removed, err := presentTargets(a, v.Targets)
	if err != nil {
		return err
	}
	if removed == nil {
		removed = a.To
	}
	if len(changeTargets(a.To, nil, removed)) == 0 {
		if err := m.checkNoAliasLeadsTo(name); err != nil {
			return err
		}
	}
	return m.changeAlias(c, name, nil, removed)
}
