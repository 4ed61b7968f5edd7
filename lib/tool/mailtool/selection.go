package mailtool

import (
	"fmt"
	"maps"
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
	Spam     bool   `help:"Act on the spam that was held back from forwarding."`
	Customer string `placeholder:"USER" complete:"customer" help:"Act on the mail of all sites and mailboxes of this customer."`
	Sender   string `arg:"" optional:"" complete:"account" help:"An account, a site's domain, a deleted site's UID, or a message ID."`
}

var (
	queueID = input.Pattern(`^[0-9A-Za-z]{6,}$`)
	userID  = input.Pattern(`^[1-9][0-9]{3,4}$`)
)

const listHint = "iwx-mail queue -o id,owner,reason"

// A batch is a selector for mailserver.Act, and the messages that it means now, once for each recipient. Each server gets
// one selector at a time.
type batch struct {
	selector string
	messages []mailserver.Waiting
}

// find returns the batches that the arguments name. There is at least one, which may be empty.
func (s *selection) find(c *cli.Context, m *mailboxes) ([]batch, error) {
	selector, deleted, err := s.parse(c, m)
	if err != nil {
		return nil, err
	}
	answers, _, err := ask[mailserver.Waiting](c, m, weblog.Request{Mail: mailserver.Queued}, s.Within) // act names the silent servers.
	if err != nil {
		return nil, err
	}
	owners, err := m.Store.Owners(c)
	if err != nil {
		return nil, err
	}
	named := batch{selector: selector}
	others := map[string][]mailserver.Waiting{} // by the name under which a mailbox has sent them
	for _, answer := range answers {
		w := answer.is
		name := w.Origin().Name(m.directory)
		ofCustomer := s.Customer != "" && owners.Of(mail.Domain(name)).User == s.Customer
		switch {
		case w.Matches(selector):
			named.messages = append(named.messages, w)
		case strings.Contains(name, "@") && (name == selector || ofCustomer):
			others[w.Owner] = append(others[w.Owner], w)
		}
	}
	batches := []batch{m.narrow(named, deleted)}
	for _, owner := range slices.Sorted(maps.Keys(others)) {
		batches = append(batches, batch{owner, others[owner]})
	}
	return batches, nil
}

// narrow is for a UID that has passed from a deleted site to a present one. Each name then means the mail of only one
// of them.
func (m *mailboxes) narrow(all batch, deleted bool) batch {
	present := m.directory.SiteOf(all.selector)
	if present == nil || present.Since == 0 {
		return all
	}
	selector := mailserver.SubmittedSince(all.selector, present.Since)
	if deleted {
		selector = mailserver.SubmittedBefore(all.selector, present.Since)
	}
	named := lists.Filter(all.messages, func(w mailserver.Waiting) bool { return w.Matches(selector) })
	return batch{selector, named}
}

// parse returns the selector that the arguments name, and whether that is the UID of a deleted site. An account may have
// been deleted too. For a customer, it is the selector of the sites.
func (s *selection) parse(c *cli.Context, m *mailboxes) (selector string, deleted bool, err error) {
	given := lists.Filter([]bool{s.Spam, s.Sender != "", s.Customer != ""}, func(is bool) bool { return is })
	switch {
	case len(given) != 1:
		return "", false, fault.Hint(fault.New(fault.Usage, "expected either an account, a site or a message ID, or --spam or --customer"), listHint)
	case s.Customer != "":
		names := m.directory.Senders[s.Customer]
		if names == nil {
			return "", false, fault.Hint(fault.New(fault.Failed, "there is no customer %.80q", s.Customer), "iwx-account list")
		}
		return m.siteSelector(c, names[0])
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
	return m.siteSelector(c, s.Sender)
}

// siteSelector is parse for the domain of a site.
func (m *mailboxes) siteSelector(c *cli.Context, name string) (selector string, deleted bool, err error) {
	domain, _ := site.ParseDomain(name)
	owns := func(s mail.Site) bool { return s.Domain == domain || slices.Contains(s.Others, domain) }
	if present := lists.Find(m.directory.Sites, owns); present != nil {
		return fmt.Sprint(present.UID), false, nil
	}
	former, err := m.Store.FormerSite(c, domain)
	if err != nil {
		return "", false, err
	}
	if former == nil {
		return "", false, fault.Hint(fault.New(fault.Failed, "%.80q is not an account, a site or a message ID", name), listHint)
	}
	return fmt.Sprint(former.UID), true, nil
}
