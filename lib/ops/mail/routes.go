package mail

import (
	"context"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// routeConditions compares the routes of the domains with the stored answers about their MX records. It asks no name server.
func routeConditions(ctx context.Context, server *local.Server) []condition.Condition {
	routings, err := server.Store.NotableMailRoutings(ctx)
	if err != nil {
		return []condition.Condition{{Kind: condition.KindMailRoute, State: "unknown", Severity: condition.Unknown, Detail: fault.Message(err)}}
	}
	return judgeRoutes(routings, server.Config.Alert.Delay, server.Now())
}

// judgeRoutes returns a warning for each domain whose mail is refused, and one note for each other kind of trouble. A
// disagreement counts once it is as old as lasting.
func judgeRoutes(routings []mail.Routing, lasting time.Duration, now time.Time) (list []condition.Condition) {
	var leaving, arriving []string
	var differing, unanswered routeNote
	for i := range routings {
		r := &routings[i]
		detail, _ := r.Disagreement()
		doubt := r.Last.Doubt
		switch {
		case r.Leaving:
			leaving = append(leaving, r.Domain)
		case r.Arriving:
			arriving = append(arriving, r.Domain)
		case r.Refusal(lasting, now):
			list = append(list, refusedMail(r))
		case detail != "" && wait.Since(r.Last.Since, now) >= lasting:
			differing.add(r.Domain, detail)
		case doubt.Missing && !r.SendOnly:
			differing.add(r.Domain, doubt.Reason)
		}
		if doubt.Reason != "" && !doubt.Missing {
			unanswered.add(r.Domain, "cannot tell where mail for "+r.Domain+" goes: "+doubt.Reason)
		}
	}
	if leaving != nil {
		list = append(list, condition.Condition{Kind: condition.KindMailMove, State: "waiting", Advice: true,
			Detail: "delivered here until the public MX record changes: " + human.JoinAtMost(leaving, 20) + "; see iwx-mail check"})
	}
	if arriving != nil {
		list = append(list, condition.Condition{Kind: condition.KindMailMove, State: "arriving", Advice: true,
			Detail: "not delivered here until the public MX record leads here: " + human.JoinAtMost(arriving, 20) + "; see iwx-mail check"})
	}
	return slices.Concat(list, differing.conditions("differs"), unanswered.conditions("no answer"))
}

// refusedMail returns the warning for a domain for which Routing.Refusal is true.
func refusedMail(r *mail.Routing) condition.Condition {
	c := condition.Condition{Kind: condition.KindMailRoute, Item: r.Domain, State: "refused", Severity: condition.Warning}
	if r.Refuses() {
		c.Since = r.Last.Since
		c.Detail, c.Hint = r.Disagreement()
		return c
	}
	c.Detail = "the MX record of " + r.Domain + " pointed here within the last hour, and the mail of senders that remember it is deferred"
	c.Hint = "this clears after an hour without a change; to clear it now: iwx-mail domain add --send-only " + r.Domain
	return c
}

// routeNote collects domains with the same kind of trouble. It explains the first, and names the others.
type routeNote struct {
	detail  string
	domains []string
}

func (n *routeNote) add(domain, detail string) {
	if n.domains == nil {
		n.detail = detail
	}
	n.domains = append(n.domains, domain)
}

func (n *routeNote) conditions(state string) []condition.Condition {
	if n.domains == nil {
		return nil
	}
	detail := n.detail + "; see iwx-mail check " + n.domains[0]
	if len(n.domains) > 1 {
		detail += ", and likewise " + human.JoinAtMost(n.domains[1:], 20)
	}
	return []condition.Condition{{Kind: condition.KindMailRoute, State: state, Advice: true, Detail: detail}}
}
