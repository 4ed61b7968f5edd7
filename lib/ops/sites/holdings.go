package sites

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"iwx/lib/inventory"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Save writes a change to the state, and reports what that has done to the holdings of its accounts.
func (e *Editor) Save(ctx context.Context, ch *state.SiteChange) (queue.OpID, error) {
	ch.NameServers = e.Config.DNS.Names()
	op, err := e.Store.ChangeSites(ctx, ch)
	if err != nil {
		return op, err
	}
	if ch.SetAside != nil {
		e.Notef("removed %s; a restore undoes that", lists.Join(ch.SetAside, ", ", state.Holding.String))
	}
	if ch.Returned != nil {
		e.Notef("restored %s", lists.Join(ch.Returned, ", ", state.Holding.String))
	}
	for _, held := range ch.Withheld {
		e.Warnf("account %s keeps %s; to change that: iwx-account assign USER %s", held.User, held, held.Domain)
	}
	for _, grant := range ch.EndedGrants {
		e.Notef("revoked the grant of account %s to send as %s", grant.User, grant.Domain)
	}
	if MailDomains(ch.Returned) != nil || ch.EndedGrants != nil {
		if err := ApplyMail(ctx, e.Server, nil); err != nil {
			e.Warnf("%s", fault.Message(err))
		}
	}
	return op, nil
}

// MailDomains returns the domains of the mail among some holdings.
func MailDomains(holdings []state.Holding) (domains []string) {
	for _, held := range holdings {
		if held.Part.Name == inventory.Mail {
			domains = append(domains, held.Domain)
		}
	}
	return domains
}

// ApplyMail makes the manager's mail server follow the state, and ends the sessions in the closed domains.
func ApplyMail(ctx context.Context, server *local.Server, closed []string) error {
	err := mailops.Serve(ctx, server, server.Now)
	for _, domain := range closed {
		if err == nil {
			err = mailserver.Kick(ctx, server.Root, "*@"+domain)
		}
	}
	return fault.Wrap(err, "the change was saved, but has not been applied to the manager's mail server yet")
}

// EnforceSuspension makes the database and mail servers follow the stored suspensions of a site's account.
// Repeating it is safe.
func EnforceSuspension(ctx context.Context, server *local.Server, s *site.Site) error {
	PauseDatabases(ctx, server, s)
	return EnforceMailSuspension(ctx, server, &s.Account)
}

// EnforceMailSuspension is EnforceSuspension for the mail server alone.
func EnforceMailSuspension(ctx context.Context, server *local.Server, s *site.Account) error {
	holdings, err := server.Store.Holdings(ctx)
	domains := MailDomains(lists.Filter(holdings, func(held state.Holding) bool { return held.User == s.User }))
	if domains == nil {
		return err
	}
	if !s.AccountSuspended {
		domains = nil
	}
	return ApplyMail(ctx, server, domains)
}

// PurgeMail deletes the messages of mail domains that have been deleted.
func PurgeMail(server *local.Server, domains []string) (err error) {
	for _, domain := range domains {
		err = errors.Join(err, os.RemoveAll(filepath.Join(server.Root, mailserver.Mailboxes, domain)))
	}
	return err
}
