package lifecycle

import (
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/dns"
	"iwx/lib/inventory"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	dnsops "iwx/lib/ops/dns"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// An AccountDeletion is the plan to delete all sites and holdings of an account, or to purge what an earlier deletion
// has left. Restoring the sites brings the holdings back.
type AccountDeletion struct {
	Steps plan.Steps

	options DeleteOptions
	editor  *sites.Editor
	user    string
	account *Account // nil if it is deleted already
	change  state.SiteChange

	// With Purge, these have what earlier deletions have left.
	oldHome *site.Site // nil if there is no such directory
	oldMail []string   // domains
}

// PlanAccountDeletion plans to delete an account. It locks the sites, unless this is a dry run.
func PlanAccountDeletion(ctx context.Context, server *local.Server, user string, o DeleteOptions) (*AccountDeletion, error) {
	_, missing := FindAccount(ctx, server, user)
	if missing != nil && !(o.Purge && errors.Is(missing, errNoAccount)) {
		return nil, missing
	}
	editor, err := sites.Begin(ctx, server, o.DryRun) // The lock may complete an earlier deletion.
	if err != nil {
		return nil, err
	}
	d := &AccountDeletion{options: o, editor: editor, user: user}
	d.account, err = FindAccount(ctx, server, user)
	if err != nil && !errors.Is(err, errNoAccount) {
		return nil, err
	}
	if d.account != nil {
		if err := d.planAccount(ctx); err != nil {
			return nil, err
		}
	}
	if o.Purge && (d.account == nil || d.account.Rows == nil) {
		if err := d.planRemains(ctx); err != nil {
			return nil, err
		}
	}
	if missing != nil && d.account == nil && !d.hasRemains() {
		return nil, missing
	}
	return d, nil
}

// planAccount plans the deletion of an account that exists.
func (d *AccountDeletion) planAccount(ctx context.Context) error {
	server, a := d.editor.Server, d.account
	d.change = state.SiteChange{Purge: d.options.Purge, DeletedAccounts: []string{d.user}}
	if _, err := releaseZones(ctx, server, a.Rows, &d.change); err != nil {
		return err
	}
	if err := a.checkHoldings(ctx, server); err != nil {
		return err
	}
	before, err := server.Store.Holdings(ctx)
	if err != nil {
		return err
	}
	after, err := rehearse(ctx, server, withDeleted(d.change, a.Rows))
	if err != nil {
		return err
	}
	copies, err := CopySteps(ctx, server, sitesOf(a.Rows))
	if err != nil {
		return err
	}

	if a.Rows != nil {
		d.Steps = deletionSteps(sitesOf(a.Rows), nil, d.options.Purge)
	}
	d.Steps = append(d.Steps, holdingSteps(before, after, func(held state.Holding) bool { return held.User == d.user })...)
	messages := "keep"
	if d.options.Purge {
		messages = "delete"
	}
	for _, domain := range sites.MailDomains(a.Holdings) {
		d.Steps.Add(messages, "path", messagesOf(domain), "")
	}
	d.Steps = slices.Concat(d.Steps, queueSteps(ctx, server, mailSenders(a.Rows, a.Holdings)), copies)
	return nil
}

// messagesOf returns the directory with the mailboxes of a domain.
func messagesOf(domain string) string { return path.Join("/", mailserver.Mailboxes, domain) }

// planRemains plans to purge the files and messages of an account that has no sites any more.
func (d *AccountDeletion) planRemains(ctx context.Context) error {
	server := d.editor.Server
	exists := func(name string) bool {
		_, err := os.Lstat(filepath.Join("/", server.Root, name))
		return err == nil
	}
	former, err := server.Store.FormerSiteOfUser(ctx, d.user)
	if err != nil || former == nil {
		return err
	}
	if exists(former.Dir) {
		if err := sites.CheckShare(ctx, server); err != nil {
			return err
		}
		d.oldHome = &former.Site
		d.Steps.Add("delete", "path", former.Dir, "the files and dumps of the deleted site "+former.Domain)
	}
	domains, err := server.Store.DeletedMailDomains(ctx, d.user)
	if err != nil {
		return err
	}
	d.oldMail = lists.Filter(domains, func(domain string) bool { return exists(messagesOf(domain)) })
	for _, domain := range d.oldMail {
		d.Steps.Add("delete", "path", messagesOf(domain), "the messages of the deleted mail domain "+domain)
	}
	return d.planCopiesOfDeleted(ctx)
}

// planCopiesOfDeleted names the clones of the sites that the account had.
func (d *AccountDeletion) planCopiesOfDeleted(ctx context.Context) error {
	server := d.editor.Server
	domains, err := server.Store.FormerDomains(ctx)
	if err != nil {
		return err
	}
	var originals []*site.Site
	for _, domain := range domains[d.user] {
		former, err := server.Store.FormerSiteAt(ctx, domain, d.user)
		if err != nil {
			return err
		}
		originals = append(originals, &former.Site)
	}
	copies, err := CopySteps(ctx, server, originals)
	d.Steps = append(d.Steps, copies...)
	return err
}

func (d *AccountDeletion) hasRemains() bool { return d.oldHome != nil || d.oldMail != nil }

// Run asks, and then carries out the plan.
func (d *AccountDeletion) Run(ctx context.Context) error {
	server := d.editor.Server
	server.WarnAll(d.Steps.Warnings())
	switch {
	case d.account != nil:
		return d.deleteAccount(ctx)
	case !d.hasRemains():
		server.Notef("completed the earlier deletion of account %s", d.user)
		return nil
	}
	if err := server.Confirm(d.options.Yes, "delete the files and messages of the deleted account %s?", d.user); err != nil {
		return err
	}
	if err := d.purgeRemains(ctx); err != nil {
		return err
	}
	server.Notef("purged the files and messages of the deleted account %s", d.user)
	return nil
}

func (d *AccountDeletion) deleteAccount(ctx context.Context) error {
	server, editor, a, user := d.editor.Server, d.editor, d.account, d.user
	parts := slices.Concat(
		lists.Map(a.Rows, func(row state.SiteRow) string { return "site " + row.Domain }),
		lists.Map(site.AllDatabases(a.Sites), func(d *site.Database) string { return "database " + d.Name }),
		lists.Map(a.DatabaseUsers, func(u site.DatabaseUser) string { return "database user " + u.Name }))
	question, result := "its files and messages are kept", "its files and messages were kept"
	if d.options.Purge {
		question, result = "all its files and messages too", "its files and messages were purged"
	}
	unchecked, err := editor.CheckHostWarnings(ctx, presentNames(a.Rows), nil)
	if err != nil {
		return err
	}
	server.WarnAll(unchecked)
	all := slices.Concat(parts, lists.Map(a.Holdings, state.Holding.String))
	if err := server.Confirm(d.options.Yes, "delete account %s with %s (%s)?", user, strings.Join(all, ", "), question); err != nil {
		return err
	}
	senders := mailSenders(a.Rows, a.Holdings)
	mailops.HoldEarly(ctx, server, senders)
	seq, err := editor.Delete(ctx, a.Rows, d.change)
	if err != nil {
		return err
	}
	mailops.HoldQueued(ctx, server, senders)
	err = errors.Join(
		a.closeMail(ctx, server, d.options.Purge),
		finishDeletion(ctx, editor, a.Rows, seq, "account "+user, d.options.Timeout),
		d.purgeRemains(ctx))
	if err != nil {
		return err
	}
	server.Notef("deleted %s; %s", strings.Join(slices.Insert(parts, 0, "account "+user), ", "), result)
	if left, _ := FindAccount(ctx, server, user); left != nil && left.Holdings != nil {
		server.Warnf("kept what the sites of other accounts depend on: %s", lists.Join(left.Holdings, ", ", state.Holding.String))
	}
	return nil
}

// purgeRemains deletes what planRemains has found.
func (d *AccountDeletion) purgeRemains(ctx context.Context) error {
	server := d.editor.Server
	// The lock on the sites does not keep anyone from adding such a domain again while the question is open.
	stillDeleted, err := server.Store.DeletedMailDomains(ctx, d.user)
	if err != nil {
		return err
	}
	domains := lists.Filter(d.oldMail, func(domain string) bool { return slices.Contains(stillDeleted, domain) })
	if err := sites.PurgeMail(server, domains); err != nil || d.oldHome == nil {
		return err
	}
	target, err := os.Readlink(filepath.Join("/", server.Root, d.oldHome.Dir))
	if err == nil {
		server.Warnf("%s was a symbolic link, so the files of user %s remain in %s", d.oldHome.Dir, d.user, target)
	}
	return account.Homes{Root: server.Root}.Remove(ctx, d.oldHome)
}

// checkHoldings fails if a signed zone of the account cannot end yet, and warns of other addresses that lead to its mail.
func (a *Account) checkHoldings(ctx context.Context, server *local.Server) error {
	directory, err := server.Store.MailAsEntered(ctx)
	if err != nil {
		return err
	}
	own := lists.Set(sites.MailDomains(a.Holdings))
	for _, address := range directory.Addresses {
		for _, to := range address.Targets() {
			if own[mail.Domain(to)] && !own[mail.Domain(address.Name)] {
				server.Warnf("%s passes its mail on to %s, which is deleted with account %s", address.Name, to, a.User)
			}
		}
	}
	zones := lists.Filter(a.Holdings, func(held state.Holding) bool {
		stays := slices.ContainsFunc(server.Config.DNS.Names(), func(name string) bool { return dns.Within(name, held.Domain) })
		return held.Part.Name == inventory.ZoneKey && !stays
	})
	return dnsops.CheckDispensable(ctx, server, lists.Map(zones, func(held state.Holding) string { return held.Domain })...)
}

// closeMail ends the mail sessions of a deleted account, and with purge deletes its messages.
func (a *Account) closeMail(ctx context.Context, server *local.Server, purge bool) error {
	domains := sites.MailDomains(a.Holdings)
	if domains == nil {
		return nil
	}
	err := sites.ApplyMail(ctx, server, domains)
	if purge {
		err = errors.Join(err, sites.PurgeMail(server, domains))
	}
	return err
}
