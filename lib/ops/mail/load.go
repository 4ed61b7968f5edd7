package mail

import (
	"fmt"
	"time"

	"iwx/lib/condition"
	"iwx/lib/mail"
	"iwx/lib/sys/human"
)

// This file has the conditions that the mail servers of the manager and of the nodes have in common.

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

// The note on held messages becomes a warning at this number or age.
const manyHeld, longHeld = 1000, 7 * 24 * time.Hour

// HeldMail reports the mail that is on hold. item says what kind it is, and may be "".
func HeldMail(item string, held mail.Held, now time.Time) []condition.Condition {
	if held.Messages == 0 {
		return nil
	}
	c := condition.Condition{Kind: condition.KindHeldMail, Item: item, State: "held",
		Detail: human.Count(held.Messages, "message", "messages") + ", see iwx-mail queue",
		Advice: held.Messages < manyHeld && now.Sub(held.Since) < longHeld}
	if !c.Advice {
		c.Severity, c.Since = condition.Warning, held.Since
		c.Hint = "deliver it with iwx-mail release, or delete it with iwx-mail discard"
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
