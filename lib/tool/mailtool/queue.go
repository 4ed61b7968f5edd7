package mailtool

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

type queueVerb struct {
	cli.Output
	askFlags
}

// Run lists the queued messages of all servers.
func (v *queueVerb) Run(c *cli.Context, m *mailboxes) error {
	list, missing, err := ask[mailserver.Waiting](c, m, weblog.Request{Mail: mailserver.Queued}, v.Within)
	if err != nil {
		return err
	}
	type row = messageTrace[mailserver.Waiting]
	reason := func(r row) any {
		if r.is.Held {
			return "held: " + r.is.Reason
		}
		return cmp.Or(r.is.Reason, "not tried yet")
	}
	return cmp.Or(cli.Table[row]{Singular: "message", Plural: "messages", Empty: "the queue is empty", Columns: []cli.Column[row]{
		{Name: "since", Head: "AGE", Value: func(r row) any { return r.is.Since }},
		{Name: "server", Value: func(r row) any { return r.server }},
		{Name: "from", Value: func(r row) any { return sender(r.is.From) }},
		{Name: "to", Value: func(r row) any { return r.is.To }},
		{Name: "reason", Value: reason, Wrap: true},
		{Name: "id", Value: func(r row) any { return r.is.ID }, Detail: true},
		{Name: "held", Value: func(r row) any { return r.is.Held }, Detail: true},
		{Name: "owner", Value: func(r row) any { return r.is.Origin().Name(m.directory) }, Detail: true},
	}}.Write(c, v.Output, list), missing)
}

// act has all servers apply an action to the selected messages. missing is the error for servers that could not.
func (m *mailboxes) act(c *cli.Context, action string, batches []batch, limit time.Duration) (total mailserver.Count, missing, err error) {
	for _, b := range batches {
		answers, silent, err := ask[json.RawMessage](c, m, weblog.Request{Mail: action, Address: b.selector, Lines: 1}, limit)
		if err != nil {
			return total, nil, err
		}
		missing = cmp.Or(missing, silent)
		for _, answer := range answers {
			var count mailserver.Count
			if json.Unmarshal(answer.is, &count) == nil {
				total.Messages += count.Messages
			}
		}
	}
	return total, missing, nil
}

type releaseVerb struct{ selection }

// Run delivers the selected messages now, regardless of the hourly limit. Releasing all of a sender's mail also starts a
// new hour for it.
func (v *releaseVerb) Run(c *cli.Context, m *mailboxes) error {
	batches, err := v.find(c, m)
	if err != nil {
		return err
	}
	var ready []batch
	var suspended error
	for _, b := range batches {
		if err := v.checkResumed(m, b); err != nil {
			suspended = cmp.Or(suspended, err)
			continue
		}
		if err := m.credit(c, b.selector, b.messages); err != nil {
			return err
		}
		stopped := lists.Filter(b.messages, func(w mailserver.Waiting) bool { return w.NeedsPermit(m.directory) })
		if err := mailserver.Permit(m.Root, stopped); err != nil {
			return err
		}
		ready = append(ready, b)
	}
	if len(ready) == 0 {
		return suspended
	}
	count, missing, err := m.act(c, mailserver.ReleaseQueued, ready, v.Within)
	if err != nil {
		return err
	}
	c.Notef("released %s", human.Count(count.Messages, "message", "messages"))
	return cmp.Or(suspended, missing)
}

// checkResumed fails for the mail of a suspended mailbox. That of suspended sites is released only if it is named itself.
func (v *releaseVerb) checkResumed(m *mailboxes, b batch) error {
	account := m.directory.Find(m.directory.Successor(b.selector))
	if account != nil && m.directory.IsSuspended(account) {
		err := fault.New(fault.Failed, "%s is suspended", account.Name)
		if user := m.directory.SuspendedUsers[mail.Domain(account.Name)]; user != "" {
			return fault.Hint(err, "iwx-account resume %s", user)
		}
		return fault.Hint(err, "iwx-mail resume %s", account.Name)
	}
	if v.Customer == "" || len(b.messages) == 0 {
		return nil
	}
	if site := b.messages[0].Origin().Site(m.directory); site != nil && site.Suspended {
		return fault.Hint(fault.New(fault.Failed, "%s is suspended", site.Domain),
			"resume it first, or to send its mail unsigned: iwx-mail release %s", site.Domain)
	}
	return nil
}

// credit makes room in the hourly count of a sender. A site's mail has yet to pass the filter; an account's is held behind it.
func (m *mailboxes) credit(c *cli.Context, selector string, messages []mailserver.Waiting) error {
	if strings.Contains(selector, "@") {
		return mailserver.Credit(m.Root, m.directory.Successor(selector), 0, true, c.Now())
	}
	sender := m.directory.SiteOf(selector)
	if len(messages) > 0 {
		sender = messages[0].Origin().Site(m.directory)
	}
	if sender == nil || selector == mailserver.Spam {
		return nil
	}
	single := strings.HasPrefix(selector, "#")
	return mailserver.Credit(m.Root, fmt.Sprint(sender.UID), len(messages), !single, c.Now())
}

type discardVerb struct {
	cli.Yes
	selection
}

// Run deletes the selected messages from all queues after a confirmation.
func (v *discardVerb) Run(c *cli.Context, m *mailboxes) error {
	batches, err := v.find(c, m)
	if err != nil {
		return err
	}
	count, missing, err := m.act(c, mailserver.CountQueued, batches, v.Within)
	if err != nil {
		return err
	}
	if count.Messages > 0 {
		if err := c.Confirm(v.Yes.Yes, "delete %s from the queue without notifying anyone?", human.Count(count.Messages, "message", "messages")); err != nil {
			return err
		}
		if count, missing, err = m.act(c, mailserver.DiscardQueued, batches, v.Within); err != nil {
			return err
		}
	}
	c.Notef("discarded %s", human.Count(count.Messages, "message", "messages"))
	noteSpared(c, batches)
	return missing
}

// noteSpared names the incoming messages that a discard has left in the queue.
func noteSpared(c *cli.Context, batches []batch) {
	var ids, targets []string
	for _, b := range batches {
		for _, w := range b.messages {
			if w.IsSparedBy(b.selector) {
				ids, targets = append(ids, w.ID), append(targets, w.To)
			}
		}
	}
	ids = lists.Unique(ids)
	if len(ids) == 0 {
		return
	}
	c.Warnf("kept %s that a filter has redirected to %s", human.Count(len(ids), "incoming message", "incoming messages"),
		human.JoinAtMost(lists.Unique(targets), 5))
	c.Hint("if the customer has set up that redirect, release the mail; otherwise discard each message by its ID: " + human.JoinAtMost(ids, 10))
}
