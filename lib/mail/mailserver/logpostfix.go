package mailserver

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/input"
)

// The lines of Postfix's log that matter here.
var (
	logLine     = input.Pattern(`^(\w{3} [ \d]\d \d\d:\d\d:\d\d) \S+ (postfix\S*)\[(\d+)\]: (\w+): `)
	logArrival  = input.Pattern(`^(?:client=(\S+?)(?:,|$)|uid=(\d+) from=<.*?>(?: orig_id=(\w+))?)`)
	logLogin    = input.Pattern(`(?:, sasl_username=| sasl_username=|: not owned by user )([^\s,;]+)`)
	logFrom     = input.Pattern(`^from=<([^>]*)>, size=`)
	logStatus   = input.Pattern(`^to=<([^>]*)>,(?: orig_to=<([^>]*)>,)? .*?status=(\w+) \((.*)\)$`)
	logNext     = input.Pattern(`(?:^forwarded| queued) as (\w+)$`)
	logReject   = input.Pattern(`^(?:milter-)?(reject|filter): (?:MAIL|RCPT|DATA|BDAT|END-OF-MESSAGE) from \S+: (.*?);(?: from=<([^>]*)>)?(?: to=<([^>]*)>)? proto=`)
	logOrder    = input.Pattern(`^(?:milter-header-)?(hold|reject|filter|info|discard): (?:header|body) (.*) from \S+; from=<([^>]*)> to=<([^>]*)>(?: .*?>: (.*))?`)
	logSendmail = input.Pattern(`^(.*?)\((\d+)\): (.*)$`)
)

// message is what the log says about one queue ID.
type message struct {
	id, from, owner string
	client          string
	messageID       string
	redirector      string     // the account whose filter has sent it
	list            string     // which allow or block list has decided
	spam            string     // the score and the main rules
	source          *attempt   // that has passed it here from another queue ID
	attempts        []*attempt // the first for each recipient
	open            map[string]*attempt
	removed         time.Time
}

// attempt is the latest news about one recipient of a message.
type attempt struct {
	*message
	at            time.Time
	order         int
	to, original  string
	state, reason string // The state is "" if another attempt tells the rest. With Passed, the reason is the next ID.
	mailbox       bool
}

// logTime parses the time of a line, which has no year. It returns the zero time for an invalid one.
func logTime(text string, now time.Time) time.Time {
	at, _ := time.ParseInLocation("2006 Jan _2 15:04:05", fmt.Sprint(now.Year(), " ", text), now.Location())
	if at.After(now.AddDate(0, 0, 1)) {
		return at.AddDate(-1, 0, 0)
	}
	return at
}

// read takes one line of a log.
func (h *history) read(text string) {
	line := logLine().FindStringSubmatch(text)
	if line == nil {
		if _, rest, found := strings.Cut(text, " lmtp("); found {
			h.readDovecot(rest)
		}
		return
	}
	at := logTime(line[1], h.Now)
	if at.IsZero() {
		return
	}
	h.advance(at)
	program, process, id, text := line[2], line[3], line[4], text[len(line[0]):]
	if refusal := logReject().FindStringSubmatch(text); refusal != nil {
		h.readRefusal(process, id, text, refusal)
	} else if id, large := strings.CutSuffix(text, ": queue file size limit exceeded"); large {
		m, envelope := h.message(id), h.envelopes[process]
		h.refuse(Delivery{From: cmp.Or(envelope.From, m.owner, "unknown"), To: envelope.To, Owner: m.owner, Reason: "the message from " + m.client + " exceeds the size limit"})
	} else if id := line[4]; id == "fatal" && strings.HasSuffix(program, "/sendmail") {
		if refusal := logSendmail().FindStringSubmatch(text); refusal != nil {
			h.refuse(Delivery{From: refusal[1], Owner: refusal[2], Reason: "sendmail: " + refusal[3]})
		}
	} else if strings.ToLower(id) != id || strings.ContainsAny(id, "0123456789") { // It is not a word such as "warning".
		h.readMessage(program, id, text)
	}
}

// readRefusal takes a line in which smtpd or a milter decides on an SMTP command.
func (h *history) readRefusal(process, id, text string, line []string) {
	d := Delivery{From: line[3], To: line[4], Reason: line[2], Owner: cmp.Or(login(text), h.message(id).owner)}
	if line[1] == "filter" { // A node logs this for inbound mail. No other line has the envelope of a message that is too large.
		h.envelopes[process] = d
	} else if !fromNode(text) {
		h.refuse(d)
	}
}

// login returns the account that a line names as the client's, or "".
func login(text string) string {
	if found := logLogin().FindStringSubmatch(text); found != nil {
		return strings.ToLower(found[1])
	}
	return ""
}

// fromNode reports whether a line is about a node's attempt to pass a message on. That node logs a refusal itself.
func fromNode(text string) bool { return strings.Contains(text, " helo=<node.iwx.invalid>") }

// readMessage takes a line about a queue ID.
func (h *history) readMessage(program, id, text string) {
	if arrival := logArrival().FindStringSubmatch(text); arrival != nil {
		h.arrive(id, arrival[1], cmp.Or(arrival[2], login(text)), arrival[3])
		return
	}
	m := h.message(id)
	if messageID, found := strings.CutPrefix(text, "message-id="); found {
		m.messageID = messageID
	} else if text == "removed" {
		if strings.HasSuffix(program, "/postsuper") {
			h.change(m, "discarded", "by the administrator: ")
		}
		m.removed, h.removed = h.at, append(h.removed, m)
	} else if text == "placed on hold" {
		h.change(m, "held", "on hold: ")
	} else if strings.HasSuffix(text, "expired, returned to sender") {
		h.change(m, "bounced", "expired in the queue: ")
	} else if from := logFrom().FindStringSubmatch(text); from != nil {
		m.from = from[1]
	} else if status := logStatus().FindStringSubmatch(text); status != nil {
		h.readStatus(program, m, attempt{to: status[1], original: cmp.Or(status[2], status[1]), state: status[3], reason: status[4]})
	} else if order := logOrder().FindStringSubmatch(text); order != nil {
		name, value, _ := strings.Cut(order[2], ": ")
		switch m.from = order[3]; {
		case order[1] == "hold":
			h.add(m, "", attempt{to: order[4], original: order[4], state: "held", reason: cmp.Or(order[5], "on hold")})
		case order[1] == "reject" && !fromNode(text):
			h.refuse(Delivery{ID: id, From: m.from, To: order[4], Owner: m.owner, Reason: order[5]})
		case name == "X-Iwx-Drop":
			h.add(m, "", attempt{to: order[4], original: order[4], state: "discarded", reason: order[5]})
		case name == "X-Iwx-Spam":
			m.spam = strings.Join(strings.Fields(strings.ReplaceAll(order[5], "?", " ")), " ") // Postfix logs a fold as "??".
		case name == "X-Iwx-By":
			m.redirector = order[5]
		case name == "X-Iwx-List":
			m.list = cmp.Or(order[5], value) // Postfix cuts the header off after 60 bytes.
		}
	}
}

// readStatus takes the result of an attempt to deliver a message.
func (h *history) readStatus(program string, m *message, a attempt) {
	if released := m.open[""]; released != nil {
		released.state = ""
		delete(m.open, "")
	}
	if strings.HasSuffix(program, "/discard") {
		a.state = "discarded"
	}
	a.mailbox = strings.HasSuffix(program, "/lmtp")
	added, hop := h.add(m, a.to, a), strings.HasPrefix(program, ownHop+"/")
	next := logNext().FindStringSubmatch(a.reason)
	switch {
	case a.state != "sent" || next == nil:
		if i, found := h.refusals[m.from+" "+a.to]; found && hop && h.at.Sub(h.list[i].At) < lag { // This is the client's side of it.
			h.list[i].State = ""
		}
	case hop || strings.HasSuffix(program, "/local"):
		added.state, h.message(next[1]).source = "", added
	case h.Node && strings.HasSuffix(program, "/relay/smtp"):
		added.state, added.reason = Passed, next[1]
	}
}

// delivery returns what became of a recipient, with the sender and the address that the message entered this server with.
func (h *history) delivery(a *attempt) Delivery {
	d := Delivery{At: a.at, ID: a.id, State: a.state, Reason: a.reason, Recipient: a.original, Final: a.to, order: a.order}
	first, list, spam := a.message, a.list, ""
	for step, hops := a, 0; step != nil && hops < 10; step, hops = step.source, hops+1 { // A reused ID could close a circle.
		if strings.EqualFold(step.to, d.Recipient) {
			d.Recipient = step.original
		}
		for _, address := range []string{step.to, step.original} {
			if alias, internal := forwardedAlias(address); internal {
				d.Via = alias
			}
		}
		spam = cmp.Or(spam, step.spam)
		first, list, d.From = step.message, cmp.Or(list, step.list), cmp.Or(originalSender(step.from), d.From)
	}
	d.Recipient, _ = forwardedAlias(originalSender(d.Recipient))
	d.To, d.Owner = d.Recipient, first.owner
	if a.mailbox {
		d.Account = mail.Base(a.to)
	}
	var notes []string
	if _, internal := forwardedAlias(a.to); internal {
		if d.Final = ""; strings.HasPrefix(d.Reason, heldSpam) {
			d.To = d.Via
		} else {
			notes = []string{"to be forwarded by " + d.Via}
		}
	} else if d.Via != "" {
		d.To, notes = a.to, []string{"forwarded by " + d.Via}
	}
	// Without rspamd, only the Message-ID connects a redirect with Dovecot's log. Dovecot submits mail from 127.0.0.1.
	redirector := first.redirector
	if redirector == "" && d.Owner == "" && strings.HasSuffix(first.client, "[127.0.0.1]") {
		redirector = h.redirects[first.messageID+" "+strings.ToLower(d.Recipient)]
	}
	if redirector != "" {
		d.Owner, notes = redirector, append(notes, "redirected by "+redirector)
	}
	if why := cmp.Or(list, spam); why != "" {
		notes = append(notes, why)
	}
	h.explain(&d)
	d.Reason = strings.Join(slices.Insert(notes, 0, d.Reason), "; ")
	return d
}
