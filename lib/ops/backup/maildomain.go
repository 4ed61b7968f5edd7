package backup

import (
	"cmp"
	"errors"
	"time"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/accounts"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// MailDomain restores a mail domain from the newest snapshot that has it: its key, the logins and aliases that are
// missing, and the mailboxes whose files are gone too. Existing addresses stay as they are.
func (r *Recovery) MailDomain(domain string) error {
	then, err := r.lastWithMail(domain)
	if err != nil {
		return err
	}
	if err := r.readHistory(); err != nil {
		return err
	}
	x, a, err := r.execute(func(*accounts.Executor) (*plan.Account, error) {
		owners, err := r.Store.Owners(r.ctx)
		user := owners.Of(domain).User
		catalog, readErr := accounts.Read(r.ctx, r.Server, user, then.User)
		if err = cmp.Or(err, readErr); err != nil {
			return nil, err
		}
		if user == "" && r.history.isHeir(catalog.Sites[then.User], then, domain) {
			user = then.User
		} else if user != "" && user != r.User && !r.history.isHeir(catalog.Sites[user], then, domain) {
			return nil, fault.Hint(changedHands(domain, user, r.At), "to give that account the earlier logins and their mail anyway, add --user %s", user)
		}
		have := catalog.Adopt(catalog.Of(user), []string{domain})
		want := *have
		want.MailDomains, want.Addresses = then.MailDomains, then.Addresses
		p, err := reconcile.Make(reconcile.Request{Op: reconcile.Restore, Have: have, Want: &want})
		return &plan.Account{Plan: p, Before: catalog.Sites[user]}, err
	})
	if err != nil {
		return err
	}
	if r.reportCreated(a); a.Changes() == nil {
		r.Notef("%s has all the addresses that it had at %s; for earlier ones, add --at TIME", domain, timeText(r.At))
	}
	for _, step := range lists.Filter(a.Only(reconcile.Keep), func(s reconcile.Step) bool { return s.Fields != nil }) {
		r.Warnf("%s differs from the snapshot", step)
	}
	var failed fault.List
	earlier := mail.Directory{Addresses: then.Addresses}
	for _, address := range a.After.Addresses {
		old := earlier.Find(address.Name)
		if old == nil || address.IsAlias() || !old.Created.Equal(address.Created) || r.exists(mailserver.Mailbox(address.Name)) {
			continue
		}
		if err := r.Mail(address.Name, "", ""); !errors.Is(err, errNotFound) { // It may never have had mail.
			failed.Add(err)
		}
	}
	return errors.Join(failed.Join(), x.Finish())
}

func changedHands(domain, owner string, at time.Time) error {
	return fault.New(fault.Failed, "%s belongs to account %s, which did not have it in the snapshot from %s", domain, owner, timeText(at))
}

// checkMailOwner fails if the domain of an address has passed to another customer since a snapshot, unless --user names
// the account that has it now.
func (r *Recovery) checkMailOwner(address string, from snapshot.Snapshot) error {
	domain := mail.Domain(address)
	owners, err := r.Store.Owners(r.ctx)
	if err != nil {
		return err
	}
	user := owners.Of(domain).User
	if user == "" || user == r.User {
		return nil
	}
	all, _, err := r.descriptions(from)
	if err != nil {
		return err
	}
	if err := r.readHistory(); err != nil {
		return err
	}
	catalog, err := accounts.Read(r.ctx, r.Server, user)
	if err != nil {
		return err
	}
	for _, then := range all {
		if r.history.hasLostMail(then, catalog.Of(user), catalog.Sites[user], domain) {
			return fault.Hint(changedHands(domain, user, from.Time), "to give that account the earlier mail anyway, add --user %s", user)
		}
	}
	return nil
}

// lastWithMail returns the account that last had a mail domain, without its other domains, and sets r.At to that time.
func (r *Recovery) lastWithMail(domain string) (*archive.Account, error) {
	if err := r.open(); err != nil {
		return nil, err
	}
	defer r.AnnounceIfSlow("search the snapshots for " + domain)()
	missing := r.notFound("the addresses of " + domain)
	for _, from := range r.snapshots {
		all, partial, err := r.descriptions(from)
		if err != nil || partial {
			return nil, cmp.Or(err, fault.Hint(missing, "snapshots of version 0.1 have only the messages; add the domain, then: iwx-mail add --keep-mail ADDRESS"))
		}
		for _, a := range all {
			if a.KeepDomains(func(name string) bool { return name == domain }); a.MailDomains != nil {
				r.At = from.Time
				return a, nil
			}
		}
	}
	return nil, missing
}
