package mail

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

// Conditions returns the conditions of the cluster's mail. Call it on the manager.
func Conditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	list := append(limitedSenders(ctx, server), MailLimits(mailserver.NearLimits(ctx, server.Root, true))...)
	list = append(list, backupOnManager(server)...)
	if sites := mailserver.Ungranted(server.Root); len(sites) > 0 {
		list = append(list, condition.Condition{Kind: condition.KindMailGrant, State: "missing", Advice: true,
			Detail: "not signed: " + human.JoinAtMost(sites, 20) + "; see Grants in iwx-mail-server(7)"})
	}
	if grants := mailserver.StaleGrants(server.Root); len(grants) > 0 {
		list = append(list, condition.Condition{Kind: condition.KindMailGrant, Item: "main.cf", State: "stale", Advice: true,
			Detail: "ignored: " + human.JoinAtMost(grants, 20) + "; see Grants in iwx-mail-server(7)"})
	}
	list = append(list, routeConditions(ctx, server)...)
	backlog, err := mailserver.ReadBacklog(ctx, server.Root, filepath.Join(server.Run, "mail-backlog"), server.Now())
	if err != nil {
		return append(list, condition.Condition{Kind: condition.KindHeldMail, State: "unknown", Severity: condition.Unknown, Detail: fault.Message(err)}), nil
	}
	return slices.Concat(list, heldMail(backlog.Held, server.Now()), smartHost(ctx, server, backlog), rejectedMail(backlog.Rejected),
		LateMail(backlog.LateMail())), nil
}

// rejectedMail returns a warning for each provider that rejects most mail.
func rejectedMail(rejected map[string]mailserver.Pile) (list []condition.Condition) {
	for _, provider := range slices.Sorted(maps.Keys(rejected)) {
		pile := rejected[provider]
		list = append(list, condition.Condition{
			Kind: condition.KindRejectedMail, Item: provider, State: "failing", Severity: condition.Warning, Since: pile.Since,
			Detail: fmt.Sprintf("it rejects most mail; the last, to %.200s, was %.500s", pile.To, pile.Reason),
			Hint: "see which mail is affected: iwx-mail log " + mail.Domain(pile.To) +
				"\ntest the sender's records: iwx-mail check DOMAIN\nto send by another route: iwx-mail smart-host set HOST",
		})
	}
	return list
}

// heldMail returns a warning for each account that has mail on hold, since its owner takes that for sent. Spam and other
// messages get a note each.
func heldMail(held map[string]mailserver.Pile, now time.Time) (list []condition.Condition) {
	for _, name := range slices.Sorted(maps.Keys(held)) {
		pile := held[name]
		if !strings.Contains(name, "@") {
			list = append(list, HeldMail(name, pile.AsHeld(), now)...)
			continue
		}
		list = append(list, condition.Condition{
			Kind: condition.KindHeldMail, Item: name, State: "held", Severity: condition.Warning, Since: pile.Since,
			Detail: human.Count(len(pile.IDs), "message", "messages") + " (" + pile.Reason + ")",
			Hint:   fmt.Sprintf("see what is held: iwx-mail queue\nto deliver it: iwx-mail release %[1]s\nto delete it: iwx-mail discard %[1]s", name),
		})
	}
	return list
}

// smartHost returns a warning if the smart host is down or refuses most mail, or else one for each sender whose mail it refuses.
func smartHost(ctx context.Context, server *local.Server, backlog mailserver.Backlog) (list []condition.Condition) {
	refused := backlog.Refused
	if len(refused.IDs) == 0 {
		return nil
	}
	example := fmt.Sprintf("mail to %.200s was %.500s", refused.To, refused.Reason)
	c := condition.Condition{
		Kind: condition.KindSmartHost, State: "failing", Severity: condition.Warning, Since: refused.Since, Detail: example,
		Hint: "iwx-mail smart-host show\nsee which mail is affected: iwx-mail log",
	}
	if len(backlog.RefusedSenders) == 0 {
		return []condition.Condition{c}
	}
	directory, err := server.Store.MailAsEntered(ctx)
	if err != nil {
		directory = &mail.Directory{} // A site then appears as its UID.
	}
	for _, sender := range backlog.RefusedSenders {
		name, whose := describeSender(sender, directory, server.Now())
		if slices.ContainsFunc(list, func(other condition.Condition) bool { return other.Item == name }) {
			continue
		}
		c.Item, c.Detail = name, "it refuses "+whose
		if list == nil { // The example is about the first sender.
			c.Detail += "; " + example
		}
		list = append(list, c)
	}
	return list
}

// describeSender returns the name of one of Backlog.RefusedSenders, and a phrase such as "the mail of example.org".
func describeSender(sender string, directory *mail.Directory, now time.Time) (name, whose string) {
	if sender == mailserver.Forwards {
		return "forwards", "forwarded mail"
	}
	name = mailserver.Origin{Owner: sender, Submitted: now}.Name(directory)
	if !strings.Contains(name, ".") {
		name = "UID " + name
	}
	return name, "the mail of " + name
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
