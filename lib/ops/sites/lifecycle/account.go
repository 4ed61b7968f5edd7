package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Account is an account with all that belongs to it. Once its last site is deleted, only User, AccountSuspended and
// Holdings are set.
type Account struct {
	site.Account
	Rows     []state.SiteRow // with the sites that are being deleted
	Sites    []*site.Site    // without them
	Holdings []state.Holding

	MailGrants []string // the domains of others that its sites may send as
}

// Accounts returns all accounts, sorted by user.
func Accounts(ctx context.Context, server *local.Server) ([]*Account, error) {
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	byUser := map[string]*Account{}
	of := func(user string) *Account {
		byUser[user] = cmp.Or(byUser[user], &Account{Account: site.Account{User: user}})
		return byUser[user]
	}
	for i, row := range rows {
		a := of(row.User)
		if a.Rows = append(a.Rows, row); !row.Deleted {
			a.Account, a.Sites = row.Account, append(a.Sites, &rows[i].Site)
		}
	}
	grants, err := server.Store.MailGrants(ctx)
	if err != nil {
		return nil, err
	}
	for user, domains := range grants {
		of(user).MailGrants = domains
	}
	suspended, err := server.Store.SuspendedWithoutSites(ctx)
	if err != nil {
		return nil, err
	}
	holdings, err := server.Store.Holdings(ctx)
	for user, list := range lists.Group(holdings, func(held state.Holding) string { return held.User }) {
		if user != "" {
			a := of(user)
			a.Holdings, a.AccountSuspended = list, a.AccountSuspended || slices.Contains(suspended, user)
		}
	}
	return slices.SortedFunc(maps.Values(byUser), func(a, b *Account) int { return cmp.Compare(a.User, b.User) }), err
}

var errNoAccount = errors.New("no such account")

// FindAccount returns the account of a user, and fails if there is none.
func FindAccount(ctx context.Context, server *local.Server, user string) (*Account, error) {
	list, err := Accounts(ctx, server)
	if err != nil {
		return nil, err
	}
	if a := lists.Find(list, func(a *Account) bool { return a.User == user }); a != nil {
		for _, row := range (*a).Rows {
			local.Concerns(ctx, row.Domain)
		}
		return *a, nil
	}
	err = fault.New(fault.Failed, "%w: %.100q", errNoAccount, user)
	if row, _ := sites.Find(ctx, server, user); row != nil {
		return nil, fault.Hint(err, "that site belongs to account %s", row.User)
	}
	return nil, fault.Hint(err, "iwx-account list")
}

// lockAccount locks the sites unless this is a dry run, and returns an account, with an error if it has none.
func lockAccount(ctx context.Context, server *local.Server, user string, dryRun bool) (*sites.Editor, *Account, error) {
	editor, err := sites.Begin(ctx, server, dryRun)
	if err != nil {
		return nil, nil, err
	}
	a, err := FindAccount(ctx, server, user)
	if err == nil && a.Sites == nil {
		err = fault.Hint(fault.New(fault.Failed, "the sites of account %s have been deleted", user), "iwx-account show %s", user)
	}
	return editor, a, err
}

// Suspend sets or lifts the suspension of a whole account. Sites and mailboxes that are suspended by themselves stay so.
// publish is as in sites.Change. Repeating it completes an interrupted run.
func Suspend(ctx context.Context, server *local.Server, user string, suspended, publish bool, w await.Flags) error {
	editor, a, err := lockAccount(ctx, server, user, false)
	done := "resumed"
	if suspended {
		done = "suspended"
	}
	if a != nil && a.Rows == nil {
		if err := server.Store.SuspendWithoutSites(ctx, user, suspended); err != nil {
			return err
		}
		editor.Poke()
		server.Notef("%s account %s, which has no sites", done, user)
		a.AccountSuspended = suspended
		defer a.reviewMail(ctx, server, suspended)
		return sites.EnforceMailSuspension(ctx, server, &a.Account)
	} else if err != nil {
		return err
	}
	p := plan.New(ctx, editor)
	p.Change.Publish = publish
	for _, row := range lists.Filter(a.Rows, func(row state.SiteRow) bool { return !row.Deleted }) {
		s := row.Site
		if s.AccountSuspended = suspended; suspended {
			p.DropBadCertificate(&s)
		}
		if err := p.Update(&row, s); err != nil {
			return err
		}
	}
	var seq uint64
	if a.AccountSuspended == suspended {
		server.Notef("account %s is already %s", user, done)
	} else if seq, err = cascade.Commit(ctx, editor, p.Change, done+" account "+user, w); err != nil {
		return err
	}
	err = sites.EnforceSuspension(ctx, server, &p.Change.Specs[0].Site)
	a.reviewMail(ctx, server, suspended)
	if err != nil {
		return err
	}
	if !suspended {
		sites.Verify(ctx, server, a.Sites[0])
		directory, err := server.Store.MailAsEntered(ctx)
		if err != nil {
			return err
		}
		if names := a.SuspendedParts(directory.Addresses); names != nil {
			server.Notef("these were suspended separately, and stay so: %s", strings.Join(names, ", "))
		}
	}
	if seq == 0 {
		return cascade.Unchanged(ctx, editor, w, site.Domains(a.Sites)...)
	}
	return cascade.Await(ctx, editor, seq, w)
}

// Addresses returns those of the addresses that belong to the account.
func (a *Account) Addresses(all []mail.Address) []mail.Address {
	own := lists.Set(sites.MailDomains(a.Holdings))
	return lists.Filter(all, func(address mail.Address) bool { return own[mail.Domain(address.Name)] })
}

// SuspendedParts returns the account's sites and mailboxes that have a suspension of their own.
func (a *Account) SuspendedParts(addresses []mail.Address) (names []string) {
	for _, s := range a.Sites {
		if s.OwnSettings().Suspended {
			names = append(names, s.Domain)
		}
	}
	for _, address := range a.Addresses(addresses) {
		if address.Suspended {
			names = append(names, address.Name)
		}
	}
	return names
}
