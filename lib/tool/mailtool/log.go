package mailtool

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/site"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// askFlags are embedded by the verbs that ask all servers.
type askFlags struct {
	Within time.Duration `name:"timeout" default:"30s" placeholder:"TIME" help:"How long to wait for the servers to respond."`
}

type logVerb struct {
	cli.Output
	askFlags
	Lines   int           `name:"limit" short:"n" default:"20" placeholder:"N" help:"Number of messages to show (0 shows all)."`
	Since   time.Duration `placeholder:"TIME" help:"Show only messages within this period, such as 12h or 2d (at most 7d)."`
	Address string        `arg:"" optional:"" complete:"address" help:"Show only the messages of this address or domain."`
}

// Run lists the last deliveries in the mail logs of all servers, with their results.
func (v *logVerb) Run(c *cli.Context, m *mailboxes) error {
	if v.Since > mailserver.LogDays*24*time.Hour {
		return fault.Hint(fault.New(fault.Usage, "--since: expected a period of up to %d days", mailserver.LogDays), "for older mail: journalctl --facility=mail")
	}
	list, missing, err := v.deliveries(c, m)
	if err != nil {
		return err
	}
	type row = messageTrace[mailserver.Delivery]
	list = slices.DeleteFunc(list, func(r row) bool { return v.Since > 0 && c.Now().Sub(r.is.At) > v.Since })
	if v.Lines > 0 {
		list = list[max(0, len(list)-v.Lines):]
	}
	state := func(r row) any {
		level, known := map[string]human.Level{"sent": human.Good, "deferred": human.Warn, "held": human.Warn}[r.is.State]
		if !known {
			level = human.Bad
		}
		return human.Mark{Text: r.is.State, Level: level}
	}
	return cmp.Or(cli.Table[row]{Singular: "message", Plural: "messages", Empty: "no messages in the log", Columns: []cli.Column[row]{
		{Name: "at", Head: "AGE", Value: func(r row) any { return r.is.At }},
		{Name: "server", Value: func(r row) any { return r.server }},
		{Name: "from", Value: func(r row) any { return sender(r.is.From) }},
		{Name: "to", Value: func(r row) any { return r.is.To }},
		{Name: "state", Value: state},
		{Name: "reason", Value: func(r row) any { return r.is.Reason }, Wrap: true},
		{Name: "id", Value: func(r row) any { return r.is.ID }, Detail: true},
		{Name: "folder", Value: func(r row) any { return r.is.Folder }, Detail: true},
		{Name: "account", Value: func(r row) any { return r.is.Account }, Detail: true},
		{Name: "owner", Value: func(r row) any { return r.is.Origin().Name(m.directory) }, Detail: true},
		{Name: "recipient", Value: func(r row) any { return cmp.Or(r.is.Recipient, r.is.To) }, Detail: true},
	}}.Write(c, v.Output, list), missing)
}

// deliveries asks the nodes, and then reads the manager's log with what they know about its messages.
func (v *logVerb) deliveries(c *cli.Context, m *mailboxes) (list []messageTrace[mailserver.Delivery], missing, err error) {
	type row = messageTrace[mailserver.Delivery]
	request, name := weblog.Request{Mail: mailserver.Deliveries, Lines: v.Lines}, ""
	if domain := strings.TrimPrefix(v.Address, "@"); strings.Contains(domain, ".") && !strings.Contains(domain, "@") {
		name, err = site.ParseDomain(domain)
	} else if v.Address != "" {
		name, err = mail.Parse(v.Address)
	}
	if err != nil {
		return nil, nil, err
	}
	q := mailserver.Query{Search: mailserver.NewSearch(m.directory, name), Since: c.Now().AddDate(0, 0, -mailserver.LogDays), Now: c.Now(), Passed: map[string]mailserver.Delivery{}}
	request.Search = (*weblog.MailSearch)(q.Search)
	answers, missing, err := ask[mailserver.Delivery](c, m, request, v.Within)
	if err != nil {
		return nil, nil, err
	}
	for _, r := range answers {
		if r.is.State == mailserver.Passed {
			q.Passed[r.is.ID] = r.is
		} else if q.Matches(&r.is) {
			list = append(list, r)
		}
	}
	own, err := mailserver.Log(c, m.Root, q)
	if err != nil {
		c.Warnf("logs of %s: %v", m.Identity.Name, err)
		missing = cmp.Or(missing, fault.New(fault.Unhealthy, "messages are missing"))
	}
	for _, d := range own {
		list = append(list, row{m.Identity.Name, d})
	}
	slices.SortStableFunc(list, func(a, b row) int { return a.is.At.Compare(b.is.At) })
	return list, missing, nil
}

// messageTrace holds a server's data about a message.
type messageTrace[T any] struct {
	server string
	is     T
}

// ask sends a log request to all servers, and returns their records, decoded as T and ordered by time. If a
// server does not answer within limit or cannot read its log, the list is incomplete, and missing is the
// error to return after printing it.
func ask[T any](c *cli.Context, m *mailboxes, request weblog.Request, limit time.Duration) (list []messageTrace[T], missing, err error) {
	if err := m.checkHasMail(); err != nil {
		return nil, nil, err
	}
	lines, missing, err := mailops.Ask(c, m.Server, request, limit)
	if err != nil {
		return nil, nil, err
	}
	for _, line := range lines {
		r := messageTrace[T]{server: line.Server}
		if err := json.Unmarshal([]byte(line.Text), &r.is); err != nil {
			return nil, nil, fault.Errorf("log of %s: %w", line.Server, err)
		}
		list = append(list, r)
	}
	return list, missing, nil
}

// checkHasMail fails without any domain: the mail server may then be missing, or the administrator's own.
func (m *mailboxes) checkHasMail() error {
	if len(m.directory.Domains)+len(m.directory.SendOnly) == 0 {
		return fault.Hint(fault.New(fault.Failed, "no domain has mailboxes in this cluster"), "iwx-mail domain add example.org")
	}
	return nil
}

// sender returns the sender of a message, which a notice of the mail server itself does not have.
func sender(address string) string { return cmp.Or(address, "mail server") }
