package lifecycle

import (
	"context"

	"iwx/lib/local"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// mailSenders selects the mail of some sites, and of the mailboxes among some holdings. The sites of a user share its
// UID, so their mail cannot be told apart.
func mailSenders(rows []state.SiteRow, holdings []state.Holding) mailops.Senders {
	uids := lists.Map(rows, func(row state.SiteRow) uint32 { return row.UID })
	return mailops.Senders{UIDs: lists.Unique(uids), Domains: sites.MailDomains(holdings)}
}

// queueSteps lists the queued mail that a deletion puts on hold. A queue that cannot be read must not prevent the
// deletion, so that is a step too.
func queueSteps(ctx context.Context, server *local.Server, senders mailops.Senders) (steps plan.Steps) {
	list, err := mailops.ListQueued(ctx, server, senders)
	for _, pending := range list {
		steps.Add("hold", "queued mail", pending.Owner, pending.Summary)
	}
	if err != nil {
		steps.Add("hold", "queued mail", "unknown", "there may be more: "+fault.Message(err))
	}
	return steps
}

// reviewMail holds the queued mail of an account that has been suspended, or names what a resumed one still has on hold.
func (a *Account) reviewMail(ctx context.Context, server *local.Server, suspended bool) {
	senders := mailSenders(a.Rows, a.Holdings)
	senders.Customer = a.User
	if suspended {
		mailops.HoldQueued(ctx, server, senders)
	} else {
		mailops.NoteHeld(ctx, server, senders)
	}
}

// HoldSiteMail holds the queued mail of a site's user, if the site is suspended. Call it even if the suspension has
// returned an error, which may only be that a node is late.
func HoldSiteMail(ctx context.Context, server *local.Server, name string) {
	row, _ := sites.Find(ctx, server, name) // The suspension has reported this error.
	if row != nil && row.Suspended {
		mailops.HoldQueued(ctx, server, mailSenders([]state.SiteRow{*row}, nil))
	}
}

// NoteSiteMail names the mail that a site's user has on hold, if the site has been resumed.
func NoteSiteMail(ctx context.Context, server *local.Server, name string) {
	row, _ := sites.Find(ctx, server, name) // The resumption has reported this error.
	if row != nil && !row.Suspended {
		mailops.NoteHeld(ctx, server, mailSenders([]state.SiteRow{*row}, nil))
	}
}
