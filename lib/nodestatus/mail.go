package nodestatus

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// The note on held messages becomes a warning at this number or age.
const manyHeld, longHeld = 1000, 7 * 24 * time.Hour

// Mail returns the conditions of the cluster's mail. Only the manager can tell.
func Mail(ctx context.Context, server *local.Server) []condition.Condition {
	list := append(limitedSenders(ctx, server), mailLimits(mailserver.NearLimits(ctx, server.Root, true))...)
	list = append(list, openProxy(mailserver.ProxyIsOpen(server.Root))...)
	if sites := mailserver.Ungranted(server.Root); len(sites) > 0 {
		list = append(list, condition.Condition{Kind: condition.KindMailGrant, State: "missing", Advice: true,
			Detail: "not signed: " + human.JoinAtMost(sites, 20) + "; see Grants in iwx-mail-server(7)"})
	}
	backlog, err := mailserver.ReadBacklog(ctx, server.Root, filepath.Join(server.Run, "mail-backlog"), server.Now())
	if err != nil {
		return append(list, condition.Condition{Kind: condition.KindHeldMail, State: "unknown", Severity: condition.Unknown, Detail: fault.Message(err)})
	}
	return slices.Concat(list, heldMail(backlog.Held, server.Now()), smartHost(backlog.Refused), lateMail(backlog.Late.AsLate()))
}

// heldMail returns a warning for each account that has mail on hold, since its owner takes that for sent. Spam and other
// messages get a note each.
func heldMail(held map[string]mailserver.Pile, now time.Time) (list []condition.Condition) {
	for _, name := range slices.Sorted(maps.Keys(held)) {
		pile := held[name]
		c := condition.Condition{Kind: condition.KindHeldMail, Item: name, State: "held", Detail: human.Count(len(pile.IDs), "message", "messages")}
		if strings.Contains(name, "@") {
			c.Severity, c.Since, c.Detail = condition.Warning, pile.Since, c.Detail+" ("+pile.Reason+")"
			c.Hint = fmt.Sprintf("see what is held: iwx-mail queue\nto deliver it: iwx-mail release %[1]s\nto delete it: iwx-mail discard %[1]s", name)
		} else if c.Detail, c.Advice = c.Detail+", see iwx-mail queue", len(pile.IDs) < manyHeld && now.Sub(pile.Since) < longHeld; !c.Advice {
			c.Severity, c.Since, c.Hint = condition.Warning, pile.Since, "deliver it with iwx-mail release, or delete it with iwx-mail discard"
		}
		list = append(list, c)
	}
	return list
}

// lateMail reports the mail that has waited too long. It is only a note while a mistyped address could explain it.
func lateMail(late mail.Late) []condition.Condition {
	if late.Messages == 0 {
		return nil
	}
	c := condition.Condition{Kind: condition.KindLateMail, State: "deferred", Since: late.Since, Advice: !late.Widespread,
		Detail: human.Count(late.Messages, "message", "messages") + " in iwx-mail queue, the last to " + late.To + ": " + late.Reason}
	if !c.Advice {
		c.Severity, c.Hint = condition.Warning, "iwx-mail queue -o id,to,reason\nto give up on a message: iwx-mail discard ID"
	}
	return []condition.Condition{c}
}

// smartHost returns a warning if the smart host is down, or refuses most mail.
func smartHost(refused mailserver.Pile) []condition.Condition {
	if len(refused.IDs) == 0 {
		return nil
	}
	return []condition.Condition{{Kind: condition.KindSmartHost, State: "failing", Severity: condition.Warning, Since: refused.Since,
		Detail: "mail to " + refused.To + " was " + refused.Reason, Hint: "iwx-mail smart-host show\nsee which mail is affected: iwx-mail log"}}
}

// mailLimits returns a warning for each limit that a server has nearly reached.
func mailLimits(loads []mail.Load) (list []condition.Condition) {
	for _, u := range loads {
		list = append(list, condition.Condition{
			Kind: condition.KindMailLimit, Item: u.What, State: "nearly reached", Severity: condition.Warning,
			Detail: fmt.Sprintf("%d of %d are in use", u.Used, u.Limit), Hint: u.Raise,
		})
	}
	return list
}

// openProxy returns the condition of a server that cannot restrict its PROXY protocol ports. It is only a note, because
// another firewall may close them.
func openProxy(open bool) []condition.Condition {
	if !open {
		return nil
	}
	return []condition.Condition{{Kind: condition.KindMailProxy, State: "unprotected", Advice: true,
		Detail: "without nftables, any client of the PROXY protocol ports can forge its address; install it, or close them in your firewall"}}
}

// limitedSenders returns a condition for each site and account that has reached its hourly limit.
func limitedSenders(ctx context.Context, server *local.Server) (list []condition.Condition) {
	limited, err := mailserver.Limited(server.Root, server.Now())
	var sites []state.SiteRow
	if err == nil && len(limited) > 0 {
		sites, err = server.Store.Sites(ctx)
	}
	if err != nil {
		return []condition.Condition{{Kind: condition.KindSiteMail, State: "unknown", Severity: condition.Unknown, Detail: fault.Message(err)}}
	}
	for i := range sites {
		if since, found := limited[fmt.Sprint(sites[i].UID)]; found {
			list = append(list, condition.Condition{
				Kind: condition.KindSiteMail, Item: sites[i].Domain, State: "limited", Severity: condition.Warning, Since: since,
				Detail: "it has reached its hourly limit, and further mail is deferred",
				Hint:   "see what it has sent: iwx-mail queue\nif that is spam: iwx-site suspend DOMAIN, then iwx-mail discard DOMAIN\nif not: iwx-mail release DOMAIN, and raise its limit: iwx-site edit DOMAIN --mail-hourly N",
			})
		}
	}
	for _, account := range slices.Sorted(maps.Keys(limited)) {
		if strings.Contains(account, "@") {
			list = append(list, condition.Condition{
				Kind: condition.KindAccountMail, Item: account, State: "limited", Severity: condition.Warning, Since: limited[account],
				Detail: "it has exceeded its hourly limit, and its password may have been stolen",
				Hint:   "see what it has sent: iwx-mail log ADDRESS\nif that is spam: iwx-mail suspend ADDRESS, then iwx-mail discard ADDRESS\nif not: iwx-mail release ADDRESS, and raise its limit: iwx-mail edit ADDRESS --hourly N",
			})
		}
	}
	return list
}
