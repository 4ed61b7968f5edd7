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
	logClient   = input.Pattern(`^client=([^\s,]+)(?:, sasl_method=[^\s,]+, sasl_username=([^\s,]+))?`)
	logPickup   = input.Pattern(`^uid=(\d+) from=<.*>(?: orig_id=(\w+))?$`)
	logLogin    = input.Pattern(`> sasl_method=[^\s<>]+ sasl_username=([^\s<>]+)$`)
	logNotOwned = input.Pattern(`^553 5\.7\.1 <[^\s<>]*>: Sender address rejected: not owned by user (\S+)$`)
	logFrom     = input.Pattern(`^from=<([^>]*)>, size=`)
	logStatus   = input.Pattern(`^to=<([^>]*)>,(?: orig_to=<([^>]*)>,)? .*?status=(\w+) \((.*)\)$`)
	logNext     = input.Pattern(`(?:^forwarded| queued) as (\w+)$`)
	logReject   = input.Pattern(`^(?:milter-)?(reject|filter): (?:MAIL|RCPT|DATA|BDAT|END-OF-MESSAGE) from \S+: (.*?);(?: from=<([^>]*)>)?(?: to=<([^>]*)>)? proto=`)
	logOrder    = input.Pattern(`^(?:milter-header-)?(hold|reject|filter|info|discard): (?:header|body) (.*) from \S+; from=<([^>]*)> to=<([^>]*)>(?: .*?>: (.*))?`)
	logSendmail = input.Pattern(`^(.*?)\((\d+)\): (.*)$`)
)

// message is what the log says about one queue ID.
type message struct {
	arrival
	id, from string
	client   string
	onNode   *arrival   // that a node has logged before it passed the message on
	list     string     // which allow or block list has decided
	spam     string     // the score and the main rules
	source   *attempt   // that has passed it here from another queue ID
	attempts []*attempt // the first for each recipient
	open     map[string]*attempt
	removed  time.Time
}

// origin returns whose a message is.
func (m *message) origin() Origin {
	const maxSteps = 10 // A reused ID could close a circle.
	trail := []arrival{m.arrival}
	for m.source != nil && len(trail) < maxSteps {
		m = m.source.message
		trail = append(trail, m.arrival)
	}
	if m.onNode != nil {
		trail = append(trail, *m.onNode)
	}
	return whose(trail)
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
	} else if id, large := strings.CutSuffix(text, ": queue file size limit exceeded"); large && line[4] == "warning" {
		m, envelope := h.message(id), h.envelopes[process]
		owner := m.origin().Owner
		h.refuse(Delivery{From: cmp.Or(envelope.From, owner, "unknown"), To: envelope.To, Owner: owner, Reason: "the message from " + m.client + " exceeds the size limit"})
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
	d := Delivery{From: line[3], To: line[4], Reason: line[2], Owner: cmp.Or(h.message(id).origin().Owner, refusedLogin(text, line[2]))}
	if line[1] == "filter" { // A node logs this for inbound mail. No other line has the envelope of a message that is too large.
		h.envelopes[process] = d
	} else if !fromNode(text) {
		h.refuse(d)
	}
}

// refusedLogin returns the account that the line of a refusal names as the client's, or "". The client has chosen the
// addresses in that line, so the login counts only where none of them can be.
func refusedLogin(text, reply string) string {
	found := logLogin().FindStringSubmatch(text)
	if found == nil && strings.Count(text, "; from=<") == 1 {
		found = logNotOwned().FindStringSubmatch(reply)
	}
	if found == nil {
		return ""
	}
	return strings.ToLower(found[1])
}

// loggedVerdict returns the value of verdictHeader if a line logs it. The line has the beginning of the header, then the
// addresses, and the whole value at its end.
func loggedVerdict(text string) (verdict string, found bool) {
	text, found = strings.CutPrefix(text, "milter-header-info: header "+verdictHeader+": ")
	_, verdict, ends := strings.CutLast(text, ">: ")
	if !found || !ends {
		return "", false
	}
	beginning, _, _ := strings.Cut(text, " ")
	return verdict, strings.HasPrefix(verdict, beginning)
}

// fromNode reports whether a line is about a node's attempt to pass a message on. That node logs a refusal itself.
func fromNode(text string) bool { return strings.Contains(text, " helo=<node.iwx.invalid>") }

// readMessage takes a line about a queue ID.
func (h *history) readMessage(program, id, text string) {
	if client := logClient().FindStringSubmatch(text); client != nil {
		h.arrive(id, client[1], client[2], "")
		return
	}
	if pickup := logPickup().FindStringSubmatch(text); pickup != nil {
		h.arrive(id, "", pickup[1], pickup[2])
		return
	}
	m := h.message(id)
	if strings.HasPrefix(text, "message-id=") { // The sender has written the rest of this line.
		return
	}
	if verdict, found := loggedVerdict(text); found {
		m.verdict = verdict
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
			h.refuse(Delivery{ID: id, From: m.from, To: order[4], Owner: m.origin().Owner, Reason: order[5]})
		case name == "X-Iwx-Drop":
			h.add(m, "", attempt{to: order[4], original: order[4], state: "discarded", reason: order[5]})
		case name == "X-Iwx-Spam":
			m.spam = strings.Join(strings.Fields(strings.ReplaceAll(order[5], "?", " ")), " ") // Postfix logs a fold as "??".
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
	list, spam := a.list, ""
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
		list, d.From = cmp.Or(list, step.list), cmp.Or(originalSender(step.from), d.From)
	}
	d.Recipient, _ = forwardedAlias(originalSender(d.Recipient))
	origin := a.origin()
	d.To, d.Owner, d.Submitted = d.Recipient, origin.Owner, origin.Submitted
	d.forwarded = d.Via != "" || origin.redirected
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
	if origin.redirected {
		notes = append(notes, "redirected by "+origin.Owner)
	}
	if why := cmp.Or(list, spam); why != "" {
		notes = append(notes, why)
	}
	h.explain(&d)
	d.Reason = strings.Join(slices.Insert(notes, 0, d.Reason), "; ")
	return d
}
