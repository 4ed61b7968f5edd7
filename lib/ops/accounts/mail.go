package accounts

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// addresses returns the names of the mailboxes and aliases that an action applies to.
func addresses(a *plan.Account, action string) []string {
	return a.Names(action, reconcile.Mailbox, reconcile.MailAlias)
}

// addMail puts the steps for mail domains and addresses into the change.
func (x *Executor) addMail() (err error) {
	ch := x.Sites.Change
	for _, a := range x.accounts {
		domains := lists.Set(append(a.Names(reconcile.Create, reconcile.MailDomain), a.Names(reconcile.Change, reconcile.MailDomain)...))
		for _, d := range lists.Filter(a.After.MailDomains, func(d archive.MailDomain) bool { return domains[d.Name] }) {
			if d.Key == "" {
				if d.Key, err = mail.NewKey(); err != nil {
					return err
				}
			}
			ch.MailDomains = append(ch.MailDomains, mail.HostedDomain(d))
		}
		created, changed := lists.Set(addresses(a, reconcile.Create)), lists.Set(addresses(a, reconcile.Change))
		for _, address := range a.After.Addresses {
			if changed[address.Name] {
				ch.ChangedAddresses = append(ch.ChangedAddresses, address)
			} else if created[address.Name] {
				if !address.IsAlias() && a.Op != reconcile.Restore {
					address.Created = x.Now().UTC()
				}
				ch.Addresses = append(ch.Addresses, address)
			}
		}
		ch.DeletedMail = slices.Concat(ch.DeletedMail, addresses(a, reconcile.Delete), a.Names(reconcile.Delete, reconcile.MailDomain))
	}
	changesAddresses := ch.ChangesMail()
	if err := x.addGrants(); err != nil || !changesAddresses {
		return err
	}
	domains, present, err := x.Store.HostedMail(x.ctx)
	if err == nil && x.accounts[0].Op == reconcile.Apply {
		err = x.checkTargets(domains, present)
	}
	if err != nil || len(domains) > 0 {
		return err
	}
	if _, err = mailserver.Found(x.ctx, x.Root); err == nil && !x.DryRun && x.ConfirmMail != nil {
		err = x.ConfirmMail()
	}
	if x.accounts[0].Op == reconcile.Import {
		return fault.Hint(err, "%s", strings.TrimPrefix(fault.HintOf(err)+"\nor leave the mail out: --no-mail", "\nor "))
	}
	return err
}

// addGrants puts the accounts' mail grants into the change. It names the owner of each new one, since the domain may
// have changed hands since the file was written.
func (x *Executor) addGrants() error {
	change := x.Sites.Change
	changing := lists.Filter(x.accounts, func(a *plan.Account) bool { return !slices.Equal(a.Have.MailGrants, a.After.MailGrants) })
	if changing == nil {
		return nil
	}
	owners, err := x.Store.Owners(x.ctx)
	if err != nil {
		return err
	}
	change.MailGrants = map[string][]string{}
	for _, a := range changing {
		user := a.After.User
		change.MailGrants[user] = a.After.MailGrants
		for _, domain := range a.After.MailGrants {
			owner := owners.Of(domain).User
			if owner != "" && owner != user && !slices.Contains(a.Have.MailGrants, domain) {
				warning := fmt.Sprintf("account %s gets a grant to send as %s, which belongs to account %s", user, domain, owner)
				change.Warnings = append(change.Warnings, warning)
			}
		}
	}
	return nil
}

// holdStopped holds the queued mail of the accounts and sites that the plans have suspended, and of the mailboxes that
// they have suspended or deleted.
func (x *Executor) holdStopped() {
	var senders mailops.Senders
	for _, a := range x.accounts {
		senders.Mailboxes = append(senders.Mailboxes, a.Names(reconcile.Delete, reconcile.Mailbox)...)
		if !x.LeaveMail {
			senders.Mailboxes = append(senders.Mailboxes, suspendedMailboxes(a.Have.Addresses, a.After.Addresses)...)
		}
		if a.Op != reconcile.Apply || len(a.Before) == 0 {
			continue
		}
		whole := a.After.AccountSuspended && !a.Have.AccountSuspended
		newlySuspended := func(now archive.Site) bool {
			before := a.Have.Site(now.Domain)
			return now.Suspended && before != nil && !before.Suspended
		}
		if whole || slices.ContainsFunc(a.After.Sites, newlySuspended) {
			senders.UIDs = append(senders.UIDs, a.Before[0].UID)
		}
		if whole {
			senders.Domains = append(senders.Domains, lists.Map(a.Have.MailDomains, func(d archive.MailDomain) string { return d.Name })...)
		}
	}
	if len(senders.UIDs)+len(senders.Mailboxes) > 0 {
		mailops.HoldQueued(x.ctx, x.Server, senders)
	}
}

// suspendedMailboxes returns the names of the mailboxes that a change suspends.
func suspendedMailboxes(before, after []mail.Address) (names []string) {
	have := mail.Directory{Addresses: before}
	for _, now := range after {
		if old := have.Find(now.Name); old != nil && now.Suspended && !old.Suspended {
			names = append(names, now.Name)
		}
	}
	return names
}

// checkTargets fails if the change would make mail bounce or loop, or let a mailbox send as another customer.
func (x *Executor) checkTargets(domains []mail.HostedDomain, present []mail.Address) error {
	ch, isLocal := x.Sites.Change, map[string]bool{}
	for _, d := range slices.Concat(domains, ch.MailDomains) {
		isLocal[d.Name] = !d.SendOnly
	}
	byName := lists.ByKey(slices.Concat(present, ch.Addresses, ch.ChangedAddresses), func(a mail.Address) string { return a.Name })
	for _, name := range ch.DeletedMail {
		delete(byName, name)
	}
	before := mail.Directory{Addresses: present}
	after := mail.Directory{Addresses: slices.SortedFunc(maps.Values(byName), func(a, b mail.Address) int { return cmp.Compare(a.Name, b.Name) })}
	owners, err := x.Store.Owners(x.ctx)
	var wrong fault.List
	wrong.Add(err)
	for _, a := range x.accounts {
		refuse := func(field, format string, args ...any) {
			wrong.Add(a.At(field, fault.New(fault.Usage, format, args...)))
		}
		for _, name := range addresses(a, reconcile.Delete) {
			if from := lists.Find(after.Addresses, func(o mail.Address) bool { return slices.Contains(o.Targets(), name) }); from != nil && name[0] != '@' {
				refuse("addresses", "%s cannot be deleted, because it receives mail for %s", name, from.Name)
			}
		}
		for _, name := range append(addresses(a, reconcile.Create), addresses(a, reconcile.Change)...) {
			address, old, field := byName[name], cmp.Or(before.Find(name), &mail.Address{}), "addresses["+name+"]"
			if old.Name != "" && old.IsAlias() != address.IsAlias() {
				refuse(field+".to", "to turn a mailbox into an alias, or an alias into a mailbox, delete it first")
			}
			for _, to := range lists.Filter(address.Targets(), func(to string) bool { return !slices.Contains(old.Targets(), to) }) {
				switch target := byName[to]; {
				case to == name || after.LeadsTo(to, name):
					refuse(field, "its mail would loop back through %s", to)
				case to[0] == '@' && (!isLocal[to[1:]] || target.AliasedDomain() != ""):
					refuse(field+".to", "%s is not a domain with mailboxes here", to[1:])
				case to[0] != '@' && isLocal[mail.Domain(to)] && target.Name == "":
					refuse(field, "%s does not exist, so it cannot receive this mail", to)
				}
			}
			for _, as := range address.SendAs {
				if user := owners.Of(mail.Domain(as)).User; user != "" && user != a.After.User && !slices.Contains(old.SendAs, as) {
					refuse(field+".send_as", "%s belongs to account %s; to allow it anyway: iwx-mail edit %s --send-as %[1]s", as, user, name)
				}
			}
		}
	}
	return wrong.Join()
}

// clearMailboxes sets aside the mail that former owners of the new addresses have left. settle says where it is, or
// puts it back if the change was not saved.
func (x *Executor) clearMailboxes() (settle func(), err error) {
	var moved [][2]string
	for _, a := range x.Sites.Change.Addresses {
		if former := ""; err == nil && !a.IsAlias() && x.accounts[0].Op != reconcile.Restore {
			if former, err = mailserver.SetAside(x.Root, a.Name, x.Now()); former != "" {
				moved = append(moved, [2]string{a.Name, former})
			}
		}
	}
	return func() {
		for _, m := range moved {
			if x.Saved || atomicfile.RenameNew(m[1], filepath.Join("/", x.Root, mailserver.Mailbox(m[0]))) != nil {
				x.Notef("the mail of an earlier %s is in %s", m[0], m[1])
			}
		}
	}, err
}

// serveMail has the manager's mail server load the change, and ends the sessions whose logins no longer work.
func (x *Executor) serveMail() error {
	defer x.holdStopped()
	var closed []string
	changed := x.Sites.Change.ChangesMail()
	for _, a := range x.accounts {
		closed = append(closed, a.Names(reconcile.Delete, reconcile.Mailbox)...)
		closed = append(closed, suspendedMailboxes(a.Have.Addresses, a.After.Addresses)...)
		have := mail.Directory{Addresses: a.Have.Addresses}
		for _, now := range a.After.Addresses {
			if old := have.Find(now.Name); old != nil && now.Hash != old.Hash {
				closed = lists.AppendNew(closed, now.Name)
			}
		}
		for _, d := range a.Have.MailDomains {
			if changed = changed || a.After.AccountSuspended != a.Have.AccountSuspended; a.After.AccountSuspended && !a.Have.AccountSuspended {
				closed = append(closed, "*@"+d.Name)
			}
		}
	}
	if !changed || x.LeaveMail {
		return nil
	}
	if err := sites.ApplyMail(x.ctx, x.Server, nil); err != nil {
		return err
	}
	var failed fault.List
	for _, name := range closed {
		failed.Add(mailserver.Kick(x.ctx, x.Root, name))
	}
	return failed.Join()
}
