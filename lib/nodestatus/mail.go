package nodestatus

import (
	"fmt"

	"iwx/lib/condition"
	"iwx/lib/mail"
	"iwx/lib/sys/human"
)

// Nodes report these facts about their mail programs. Package ops/mail finds the same ones on the manager.

// LateMail reports the mail that has waited too long. It is only a note while a mistyped address could explain it.
func LateMail(late mail.Late) []condition.Condition {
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

// MailLimits returns a warning for each limit that a server has nearly reached.
func MailLimits(loads []mail.Load) (list []condition.Condition) {
	for _, u := range loads {
		list = append(list, condition.Condition{
			Kind: condition.KindMailLimit, Item: u.What, State: "nearly reached", Severity: condition.Warning,
			Detail: fmt.Sprintf("%d of %d are in use", u.Used, u.Limit), Hint: u.Raise,
		})
	}
	return list
}

// OpenProxy returns the condition of a server that cannot restrict its PROXY protocol ports. It is only a note, because
// another firewall may close them.
func OpenProxy(open bool) []condition.Condition {
	if !open {
		return nil
	}
	return []condition.Condition{{Kind: condition.KindMailProxy, State: "unprotected", Advice: true,
		Detail: "without nftables, any client of the PROXY protocol ports can forge its address; install it, or close them in your firewall"}}
}
