package mailtool

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/site"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// selection is how release and discard name queued messages.
type selection struct {
	askFlags
	Spam   bool   `help:"Act on the spam that was held back from forwarding."`
	Sender string `arg:"" optional:"" complete:"account" help:"An account, a site's domain, a deleted site's UID, or a message ID."`
}

var (
	queueID = input.Pattern(`^[0-9A-Za-z]{6,}$`)
	userID  = input.Pattern(`^[1-9][0-9]{3,4}$`)
)

const listHint = "iwx-mail queue -o id,owner,reason"

// find returns the selector for mailserver.Act, and the messages that it means now, once for each recipient.
func (s *selection) find(c *cli.Context, m *mailboxes) (selector string, messages []mailserver.Waiting, err error) {
	selector, deleted, err := s.parse(c, m)
	if err != nil {
		return "", nil, err
	}
	answers, _, err := ask[mailserver.Waiting](c, m, weblog.Request{Mail: mailserver.Queued}, s.Within) // act names the silent servers.
	if err != nil {
		return "", nil, err
	}
	for _, answer := range answers {
		if answer.is.Matches(selector) {
			messages = append(messages, answer.is)
		}
	}

	// A UID may have passed from a deleted site to a present one. Each name then means the mail of only one of them.
	present := m.directory.SiteOf(selector)
	if present == nil || present.Since == 0 {
		return selector, messages, nil
	}
	narrow := mailserver.SubmittedSince(selector, present.Since)
	if deleted {
		narrow = mailserver.SubmittedBefore(selector, present.Since)
	}
	named := lists.Filter(messages, func(w mailserver.Waiting) bool { return w.Matches(narrow) })
	if len(named) == len(messages) { // Nodes of an earlier version understand only the plain UID.
		return selector, messages, nil
	}
	return narrow, named, nil
}

// parse returns the selector that the arguments name, and whether that is the UID of a deleted site. An account may have
// been deleted too.
func (s *selection) parse(c *cli.Context, m *mailboxes) (selector string, deleted bool, err error) {
	switch {
	case s.Spam == (s.Sender != ""):
		return "", false, fault.Hint(fault.New(fault.Usage, "expected either an account, a site or a message ID, or --spam"), listHint)
	case s.Spam:
		return mailserver.Spam, false, nil
	case strings.Contains(s.Sender, "@"):
		selector, err = mail.Parse(s.Sender)
		return selector, false, err
	case queueID().MatchString(s.Sender):
		return "#" + s.Sender, false, nil
	case userID().MatchString(s.Sender):
		return s.Sender, true, nil
	}
	domain, _ := site.ParseDomain(s.Sender)
	owns := func(s mail.Site) bool { return s.Domain == domain || slices.Contains(s.Others, domain) }
	if present := lists.Find(m.directory.Sites, owns); present != nil {
		return fmt.Sprint(present.UID), false, nil
	}
	former, err := m.Store.FormerSite(c, domain)
	if err != nil {
		return "", false, err
	}
	if former == nil {
		return "", false, fault.Hint(fault.New(fault.Failed, "%.80q is not an account, a site or a message ID", s.Sender), listHint)
	}
	return fmt.Sprint(former.UID), true, nil
}
