package mailtool

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/site"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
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
	owner := m.ownerNames()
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
		{Name: "owner", Value: func(r row) any { return owner(r.is.Owner) }, Detail: true},
	}}.Write(c, v.Output, list), missing)
}

// selection is how release and discard name queued messages.
type selection struct {
	askFlags
	Spam   bool   `help:"Act on the spam that was held back from forwarding."`
	Sender string `arg:"" optional:"" complete:"account" help:"An account, a site's domain, or a message ID."`
}

var queueID = input.Pattern(`^[0-9A-Za-z]{6,}$`)

// selector returns the selector for mailserver.Act. An account may have been deleted already.
func (s *selection) selector(m *mailboxes) (string, error) {
	switch {
	case s.Spam == (s.Sender != ""):
		return "", fault.Hint(fault.New(fault.Usage, "expected either an account, a site or a message ID, or --spam"), "iwx-mail queue -o id,owner,reason")
	case s.Spam:
		return mailserver.Spam, nil
	case strings.Contains(s.Sender, "@"):
		return mail.Parse(s.Sender)
	case queueID().MatchString(s.Sender):
		return "#" + s.Sender, nil
	}
	domain, _ := site.ParseDomain(s.Sender)
	owns := func(s mail.Site) bool { return s.Domain == domain || slices.Contains(s.Others, domain) }
	if i := slices.IndexFunc(m.directory.Sites, owns); i >= 0 {
		return fmt.Sprint(m.directory.Sites[i].UID), nil
	}
	return "", fault.Hint(fault.New(fault.Failed, "%.80q is not an account, a site or a message ID", s.Sender), "iwx-mail queue -o id,owner,reason")
}

// act has all servers apply an action to the selected messages. missing is the error for servers that could not.
func (m *mailboxes) act(c *cli.Context, action, selector string, limit time.Duration) (total mailserver.Count, missing, err error) {
	answers, missing, err := ask[json.RawMessage](c, m, weblog.Request{Mail: action, Address: selector, Lines: 1}, limit)
	if err != nil {
		return total, nil, err
	}
	for _, answer := range answers {
		var count mailserver.Count
		if json.Unmarshal(answer.is, &count) == nil {
			total.Messages += count.Messages
			total.Recipients += count.Recipients
			total.Owner = cmp.Or(total.Owner, count.Owner)
		}
	}
	nodes, err := m.Store.Registrations(c)
	for i := range nodes {
		if n := &nodes[i]; n.Membership == cluster.Member && n.Mail && !n.MailRelay && missing == nil {
			missing = fault.Hint(fault.New(fault.Unhealthy, "%s runs an older version of iwx, so its queue is unchanged", n.Name), "upgrade it, or use postsuper(1) there")
		}
	}
	return total, missing, err
}

type releaseVerb struct{ selection }

// Run delivers the selected messages now, regardless of the hourly limit. Releasing all of a sender's mail also starts a
// new hour for it.
func (v *releaseVerb) Run(c *cli.Context, m *mailboxes) error {
	selector, err := v.selector(m)
	if err != nil {
		return err
	}
	var credit mailserver.Count
	if !strings.Contains(selector, "@") { // a site's mail has yet to pass the filter; an account's is held behind it
		if credit, _, err = m.act(c, mailserver.CountQueued, selector, v.Within); err != nil {
			return err
		}
	}
	owner, single := selector, strings.HasPrefix(selector, "#")
	if single {
		owner = credit.Owner
	}
	if a := m.directory.Find(selector); a != nil && m.directory.IsSuspended(a) {
		return fault.Hint(fault.New(fault.Failed, "%s is suspended", a.Name), "iwx-mail resume %s", a.Name)
	}
	if !single || slices.ContainsFunc(m.directory.Sites, func(s mail.Site) bool { return fmt.Sprint(s.UID) == owner }) {
		if err := mailserver.Credit(m.Root, owner, credit.Recipients, !single, c.Now()); err != nil {
			return err
		}
	}
	count, missing, err := m.act(c, mailserver.ReleaseQueued, selector, v.Within)
	if err != nil {
		return err
	}
	c.Notef("released %s", human.Count(count.Messages, "message", "messages"))
	return missing
}

type discardVerb struct {
	cli.Yes
	selection
}

// Run deletes the selected messages from all queues after a confirmation.
func (v *discardVerb) Run(c *cli.Context, m *mailboxes) error {
	selector, err := v.selector(m)
	if err != nil {
		return err
	}
	count, missing, err := m.act(c, mailserver.CountQueued, selector, v.Within)
	if err != nil {
		return err
	}
	if count.Messages > 0 {
		if err := c.Confirm(v.Yes.Yes, "delete %s from the queue without notifying anyone?", human.Count(count.Messages, "message", "messages")); err != nil {
			return err
		}
		if count, missing, err = m.act(c, mailserver.DiscardQueued, selector, v.Within); err != nil {
			return err
		}
	}
	c.Notef("discarded %s", human.Count(count.Messages, "message", "messages"))
	return missing
}
