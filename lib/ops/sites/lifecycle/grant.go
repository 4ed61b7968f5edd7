package lifecycle

import (
	"context"
	"slices"

	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// Grant lets the sites of an account send as domains that it does not own. Repeating it is safe.
func Grant(ctx context.Context, server *local.Server, user string, names []string) error {
	domains, err := site.ParseMailGrants(names)
	if err != nil {
		return err
	}
	editor, account, err := lockAccount(ctx, server, user, false)
	if err != nil {
		return err
	}
	granted, err := site.ParseMailGrants(slices.Concat(account.MailGrants, domains))
	if err != nil {
		return err
	}
	directory, err := server.Store.MailAsEntered(ctx)
	if err != nil {
		return err
	}
	owners, err := server.Store.Owners(ctx)
	if err != nil {
		return err
	}
	if err := saveGrants(ctx, editor, user, granted); err != nil {
		return err
	}
	for _, domain := range domains {
		if owner := owners.Of(domain).User; owner != "" {
			server.Notef("account %s may send as %s, which belongs to account %s", user, domain, owner)
		} else {
			server.Notef("account %s may send as %s", user, domain)
		}
		if directory.Keys[domain] == "" {
			server.Warnf("%s has no DKIM key here; to create one: iwx-mail domain add --send-only %[1]s", domain)
		}
	}
	return nil
}

// Revoke undoes Grant. Repeating it is safe.
func Revoke(ctx context.Context, server *local.Server, user string, names []string) error {
	domains, err := site.ParseMailGrants(names)
	if err != nil {
		return err
	}
	editor, account, err := lockAccount(ctx, server, user, false)
	if err != nil {
		return err
	}
	kept := lists.Filter(account.MailGrants, func(domain string) bool { return !slices.Contains(domains, domain) })
	if err := saveGrants(ctx, editor, user, kept); err != nil {
		return err
	}
	for _, domain := range domains {
		if slices.Contains(account.MailGrants, domain) {
			server.Notef("revoked the grant of account %s for %s", user, domain)
		} else {
			server.Notef("account %s has no grant for %s, unless main.cf has one; see Grants in iwx-mail-server(7)", user, domain)
		}
	}
	return nil
}

func saveGrants(ctx context.Context, editor *sites.Editor, user string, domains []string) error {
	if _, err := editor.Save(ctx, &state.SiteChange{MailGrants: map[string][]string{user: domains}}); err != nil {
		return err
	}
	editor.Unlock()
	return sites.ApplyMail(ctx, editor.Server, nil)
}
