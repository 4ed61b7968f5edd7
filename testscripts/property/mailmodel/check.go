package mailmodel

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

var (
	messageID = regexp.MustCompile(`(?mi)^Message-ID: <(m\d+)@model-`)
	answer    = regexp.MustCompile(`(\S+) (is away|declines)`)
)

// name returns the name of the message in the model.
func (d delivery) name() string {
	id, by := messageID.FindStringSubmatch(d.text), answer.FindStringSubmatch(d.text[:min(len(d.text), 20_000)])
	switch {
	case by != nil && by[2] == "is away":
		return replyName(by[1], strings.Trim(d.header("To"), "<>"))
	case by != nil && id != nil:
		return rejectionName(by[1], id[1])
	case id != nil && d.header("X-Topic") != "": // A bounce only quotes the header.
		return id[1]
	}
	_, body, _ := strings.Cut(d.text, "\n\n")
	return fmt.Sprintf("unknown message %.1000q", body)
}

// header returns a field without its white space, which servers add to fold long lines.
func (d delivery) header(name string) string {
	head, _, _ := strings.Cut(d.text, "\n\n")
	field := regexp.MustCompile(`(?m)^` + name + `:.*(\n[ \t].*)*`).FindString(head)
	return strings.TrimPrefix(squeeze(field), name+":")
}

func (d delivery) body() string {
	_, body, _ := strings.Cut(d.text, "\n\n")
	return squeeze(body)
}

func squeeze(text string) string {
	return strings.NewReplacer(" ", "", "\t", "", "\n", "").Replace(text)
}

func (d delivery) key() string { return d.name() + " at " + strings.TrimSpace(d.to+" "+d.folder) }
func (a arrival) key() string  { return a.name + " at " + strings.TrimSpace(a.to+" "+a.folder) }

// A tally counts how often things have happened, and how often they must and may.
type tally map[string]struct{ got, least, most int }

func (c tally) expect(key string, certain bool) {
	n := c[key]
	if n.most++; certain {
		n.least++
	}
	c[key] = n
}

func (c tally) count(key string) {
	n := c[key]
	n.got++
	c[key] = n
}

// judge reports each count that is out of its range, with the message that the key names.
func (t *test) judge(what string, c tally) {
	for _, key := range slices.Sorted(maps.Keys(c)) {
		if n := c[key]; n.got < n.least || n.got > n.most {
			about := ""
			for _, m := range t.messages {
				if slices.Contains(strings.Fields(key), m.name) {
					about = ": " + m.String()
				}
			}
			t.fault("%s: %s %d times, want %d%s", what, key, n.got, min(max(n.got, n.least), n.most), about)
		}
	}
}

// compare checks that each message is exactly where it belongs by now, and that the tools say so.
func (t *test) compare(now stage) {
	found := append(t.stored(), t.outside.deliveries()[t.earlier:]...)
	copies, originals := tally{}, map[string]*message{}
	for _, a := range t.arrivals {
		if originals[a.name] = a.message; a.state(now) == "sent" && (a.folder != "" || !t.hosts(a.to)) {
			copies.expect(a.key(), a.isCertain(now))
		}
	}
	for _, d := range found {
		copies.count(d.key())
		if m := originals[d.name()]; m != nil && m.answers == nil {
			if sent := (delivery{text: m.text}); d.body() != sent.body() || d.header("Subject") != sent.header("Subject") {
				t.fault("%s has another text: %s", d.key(), m)
			}
		}
	}
	t.judge("arrived", copies)
	t.compareQueue(now)
	t.compareLog(now, "")
}

// table returns columns of iwx-mail queue or log, for the senders of this seed.
func (t *test) table(args ...string) (rows [][]string) {
	for line := range strings.Lines(t.mail("", append(args, "-H")...)) {
		if strings.Contains(line, t.named("")) {
			row := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
			for i, cell := range row {
				row[i] = strings.TrimPrefix(cell, "-")
			}
			rows = append(rows, row)
		}
	}
	return rows
}

// state returns the word of iwx-mail log for an arrival.
func (a arrival) state(now stage) string {
	switch {
	case a.dropped:
		return "discarded"
	case a.held && now < released:
		return "held"
	case a.waits && now == whileFull:
		return "deferred"
	case a.rejected:
		return "refused"
	}
	return "sent"
}

func (a arrival) isCertain(now stage) bool { return !a.mayWait || now > whileFull }

// story returns what the tools must say about an arrival.
func (a arrival) story(now stage) string {
	state, to, folder := a.state(now), a.to, a.folder
	if a.dropped || state == "held" && !a.redirected {
		to = a.forwarder
	} else if state == "deferred" {
		folder = ""
	}
	return story(state, cmp.Or(a.sender, "mail server"), to, folder)
}

func story(state, from, to, folder string) string {
	return plain(strings.TrimSpace(state + " from " + from + " to " + to + " " + folder))
}

// compareQueue checks that iwx-mail queue shows the held spam and the mail for full mailboxes, and nothing else.
func (t *test) compareQueue(now stage) {
	entries := tally{}
	for _, a := range t.arrivals {
		if state := a.state(now); state == "held" || state == "deferred" {
			entries.expect(a.story(now), a.isCertain(now))
		}
	}
	for _, row := range t.table("queue", "-o", "from,to,reason") {
		state := "deferred"
		if row[2] == "held: spam is not forwarded" {
			state = "held"
		}
		entries.count(story(state, row[0], row[1], ""))
	}
	t.judge("queue", entries)
}

// compareLog checks that iwx-mail log has one row for each arrival and refusal. With the name of an account or a domain,
// it checks the rows for those mailboxes.
func (t *test) compareLog(now stage, name string) {
	wanted := func(account string) bool { return name == "" || account == name || domain(account) == name }
	rows := tally{}
	for _, a := range t.arrivals {
		if wanted(a.to) {
			rows.expect(a.story(now), a.isCertain(now))
		}
	}
	for m, refused := range t.refused {
		for to := range refused {
			if name == "" {
				rows.expect(story("refused", m.sender, to, ""), true)
			}
		}
	}
	for _, row := range t.table(append([]string{"log", "-n", "0", "-o", "state,from,to,account,folder"}, strings.Fields(name)...)...) {
		if wanted(row[3]) {
			rows.count(story(row[0], row[1], cmp.Or(row[3], row[2]), row[4]))
		}
	}
	t.judge(strings.TrimSpace("log "+name), rows)
}

// plain removes the details from the plus addresses in a text.
func plain(text string) string { return strings.NewReplacer("+x@", "@", "+y@", "@").Replace(text) }

// inspectOutside checks what other servers have received: the envelope, the signatures, and what it reveals.
func (t *test) inspectOutside() {
	predicted := map[string]arrival{}
	for _, a := range t.arrivals {
		predicted[a.key()] = a
	}
	received := t.outside.deliveries()[t.earlier:]
	var jobs []dkimJob
	for _, d := range received {
		jobs = append(jobs, dkimJob{Text: []byte(d.text)})
	}
	for i, signatures := range t.outside.dkim(jobs, t.keys) {
		d := received[i]
		a, known := predicted[d.key()]
		if !known {
			continue
		}
		if strings.Contains(signatures, "=fail") || a.signer != "" && !slices.Contains(strings.Fields(signatures), a.signer+"=pass") {
			t.fault("%s has the signatures %q, want a valid one of %q: %s", a.key(), signatures, a.signer, a.message)
		}
		if !a.hasSender(d.sender) {
			t.fault("%s has the sender %q; forwarded by %q: %s", a.key(), d.sender, a.forwarder, a.message)
		}
		for line := range strings.Lines(d.text) {
			if len(line) > 999 { // RFC 5322 §2.1.1 allows 998 bytes before the line feed.
				t.fault("%s has a line of %d bytes: %s", a.key(), len(line)-1, a.message)
			}
		}
		all := strings.ToLower(d.helo + "\n" + d.sender + "\n" + d.text)
		for _, secret := range t.secrets(a) {
			if at := strings.Index(all, secret); at >= 0 {
				t.fault("%s reveals %q in %q: %s", a.key(), secret, all[max(0, at-60):min(len(all), at+80)], a.message)
			}
		}
	}
}

// hasSender reports whether an envelope sender is right: that of the message, after a forward in the form of SRS.
func (a arrival) hasSender(sender string) bool {
	if a.answers != nil { // A reply comes from the plus address that got the message.
		sender = plain(sender)
	}
	// SPF passes without SRS for a sender in the forwarder's own domain.
	if sender == a.sender {
		return a.forwarder == "" || a.sender == "" || domain(a.sender) == domain(a.forwarder)
	}
	return strings.HasPrefix(sender, "SRS0=") && strings.HasSuffix(sender, "="+domain(a.sender)+"="+local(a.sender)+"@"+domain(a.forwarder))
}

// secrets returns what an outside recipient must not see.
func (t *test) secrets(a arrival) []string {
	list := []string{"x-iwx", "x-spam", "authenticated sender", t.block + homeHost}
	if a.login != "" && a.login != a.from && a.forwarder == "" {
		list = append(list, a.login)
	}
	original := cmp.Or(a.answers, a.message)
	involved := []string{a.forwarder, a.from, original.from, delivery{text: original.text}.header("To")}
	for _, name := range t.hosted {
		if !slices.ContainsFunc(involved, func(address string) bool {
			return t.hosts(address) && t.customers[domain(address)] == t.customers[name]
		}) {
			list = append(list, name)
		}
	}
	return list
}

func (m *message) String() string {
	if m.answers != nil {
		return "in answer to " + m.answers.String()
	}
	return fmt.Sprintf("%s from %s (sender %s) to %v, by %s %s%s at %s:%s, topic %s, spam %t, signer %q, %d bytes",
		m.name, m.from, m.sender, m.to, m.source, m.login, "["+m.client+"]", m.server, m.port, m.topic, m.spam, m.signer, len(m.text))
}

// settings describes the directory, for the report of a failure.
func (t *test) settings() (text string) {
	for _, name := range slices.Sorted(maps.Keys(t.addresses)) {
		if a := t.addresses[name]; a.rules != nil {
			text += fmt.Sprintf("%+v\n", *a)
		} else if !a.account {
			text += fmt.Sprintln("alias", name, a.targets)
		}
	}
	for _, owner := range slices.Sorted(maps.Keys(t.lists)) {
		text += fmt.Sprintln("list of", owner, t.lists[owner])
	}
	return text + fmt.Sprintln("domains", t.customers)
}
