package mailserver

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// handoff is the latest result of handing one recipient of a message to a server outside the cluster.
type handoff struct {
	Delivery
	provider string // the domain of the server that has replied, or with a smart host that of the recipient
	code     string // RFC 3463
}

var (
	// logRelay finds the name of the server that Postfix has reached.
	logRelay = input.Pattern(`, relay=([^\[\s]+)\[`)

	// logCode finds the status code (RFC 3463), which precedes the reply. Postfix makes 5.0.0 of a refusal without one.
	logCode = input.Pattern(`, dsn=(\d\.\d+\.\d+), status=`)
)

// Postfix appends the step of the session to the reason, whatever the other side has said.
const (
	afterRecipient = "(in reply to RCPT TO command)"
	afterData      = "DATA command)"
)

// blamesAddress reports whether the code of a failure is about the recipient's address or mailbox, and so says nothing
// about the cluster's standing.
func (o handoff) blamesAddress() bool {
	_, detail, _ := strings.Cut(o.code, ".")
	return o.State != "sent" && slices.Contains([]string{"1.1", "1.2", "1.3", "1.6", "1.10", "2.1", "2.2"}, detail)
}

// isVague reports whether a recipient was refused with a code that does not say who is to blame.
func (o handoff) isVague() bool {
	if o.code == "5.1.7" || o.code == "5.1.8" { // the sender's address, which many servers refuse only once they have a recipient
		return false
	}
	return strings.HasPrefix(o.code, "5.") && !strings.HasPrefix(o.code, "5.7.") && strings.HasSuffix(o.Reason, afterRecipient)
}

// withoutTypos removes the vague refusals from a smart host's outcomes, unless those since it last accepted a message are
// about several domains. That is how Exim refuses to relay, whereas few smart hosts know which addresses exist.
func withoutTypos(list []handoff) []handoff {
	domains := map[string]bool{}
	for _, o := range slices.Backward(list) {
		if o.State == "sent" {
			break
		}
		if o.isVague() {
			domains[strings.ToLower(mail.Domain(o.To))] = true
		}
	}
	if len(domains) > 1 {
		return list
	}
	return lists.Filter(list, func(o handoff) bool { return !o.isVague() })
}

// providerOf returns the name of a mail server without its first label. That groups the servers of a provider, and so the
// domains that it hosts.
func providerOf(server string) string {
	labels := strings.Split(strings.ToLower(server), ".")
	if len(labels) > 2 && strings.Trim(server, "0123456789.") != "" {
		labels = labels[1:]
	}
	return strings.Join(labels, ".")
}

// outcomes returns the outcomes of the last day, oldest first, and whether they are those at the cluster's smart host or
// the administrator's relayhost. A deferral counts only while the message is queued.
func (p Places) outcomes(ctx context.Context, queue []Waiting, now time.Time) (list []handoff, relayed bool) {
	values, _ := p.values(ctx, "relayhost", "maillog_file")
	program, since := "postfix/smtp", now.AddDate(0, 0, -1)
	relayed = values["relayhost"] != ""
	if table, err := os.Stat(p.Table(smartHost)); err == nil && table.Size() > 0 {
		program, relayed = "postfix/smart-host/smtp", true
		if wait.FileAge(table.ModTime()) < 24*time.Hour {
			since = table.ModTime().Truncate(time.Second)
		}
	}
	waits := map[string]bool{}
	for _, w := range queue {
		waits[w.ID] = !w.Held
	}
	// Without a log, late mail is still reported.
	_ = readLog(ctx, values["maillog_file"], program, since, func(text string) {
		o, found := readHandoff(text, program, relayed, now)
		if found && !o.At.Before(since) && (o.State != "deferred" || waits[o.ID]) {
			list = append(list, o)
		}
	})
	return lastAttempts(list), relayed
}

// readHandoff parses a line in which a program logs the result of a delivery. It skips those that fail because of the
// recipient's address, since they say nothing about the server.
func readHandoff(text, program string, relayed bool, now time.Time) (o handoff, found bool) {
	line := logLine().FindStringSubmatch(text)
	if line == nil || line[2] != program {
		return o, false
	}
	status := logStatus().FindStringSubmatch(text[len(line[0]):])
	code := logCode().FindStringSubmatch(text)
	if status == nil || code == nil {
		return o, false
	}
	o.Delivery = Delivery{At: logTime(line[1], now), ID: line[4], To: status[1], State: status[3], Reason: status[4]}
	o.code = code[1]
	if o.blamesAddress() {
		return o, false
	}
	server := logRelay().FindStringSubmatch(text)
	switch {
	case server == nil: // No server was reached.
	case relayed:
		o.provider = strings.ToLower(mail.Domain(o.To))
	default:
		o.provider = providerOf(server[1])
	}
	return o, true
}

// lastAttempts keeps only the last outcome for each message and recipient.
func lastAttempts(list []handoff) (kept []handoff) {
	seen := map[[2]string]bool{}
	for _, o := range slices.Backward(list) {
		if key := [2]string{o.ID, o.To}; !seen[key] {
			seen[key] = true
			kept = append(kept, o)
		}
	}
	slices.Reverse(kept)
	return kept
}

const (
	recent = 10 // the number of outcomes by which a smart host or a provider is judged

	minRejected = 5 // messages that a provider has to reject, so that a few to a mistyped domain raise no alert
	minRefused  = 3 // messages of one sender that a smart host has to refuse

	minAddresses = 10 // different recipients that a provider has to refuse in a row, if it does not say why
)

// failures returns the failures among the recent outcomes, and whether most have failed without a recovery since.
func failures(list []handoff) (pile Pile, mostly bool) {
	list = list[max(0, len(list)-recent):]
	accepted := 0 // since the last failure
	for _, o := range list {
		accepted++
		if o.State != "sent" {
			accepted, pile = 0, pile.with(&Waiting{ID: o.ID, Since: o.At, To: o.To, Reason: o.State + ": " + o.Reason})
		}
	}
	return pile, 2*pile.Size > len(list) && accepted < 3
}

// refusals returns the failures among the outcomes at a smart host if it is failing: it refuses most mail, or the last
// attempt ended before it could judge the message.
func refusals(list []handoff) Pile {
	list = withoutTypos(list)
	if len(list) == 0 {
		return Pile{}
	}
	last := list[len(list)-1]
	judged := strings.HasSuffix(last.Reason, afterRecipient) || strings.HasSuffix(last.Reason, afterData)
	pile, mostly := failures(list)
	if last.State == "deferred" && !judged || mostly && pile.Widespread() {
		return pile
	}
	return Pile{}
}

// rejections returns the bounces at each provider that rejects most messages, or every recipient.
func rejections(list []handoff) map[string]Pile {
	piles := refusingEveryone(list)
	explained := lists.Filter(list, func(o handoff) bool { return !o.isVague() })
	maps.Copy(piles, mostlyBounced(explained, minRejected, func(o handoff) string { return o.provider }))
	return piles
}

// refusingEveryone returns the bounces at each provider that has refused minAddresses different recipients since it last
// accepted one. Vague refusals count here, since so many addresses in a row are hardly all mistyped.
func refusingEveryone(list []handoff) map[string]Pile {
	refused := map[string][]handoff{}
	for _, o := range list {
		if o.State == "sent" {
			delete(refused, o.provider)
		}
		if o.State == "bounced" && o.provider != "" && strings.HasSuffix(o.Reason, afterRecipient) {
			refused[o.provider] = append(refused[o.provider], o)
		}
	}
	piles := map[string]Pile{}
	for provider, bounces := range refused {
		addresses := map[string]bool{}
		for _, o := range bounces {
			addresses[strings.ToLower(o.To)] = true
		}
		if len(addresses) >= minAddresses {
			piles[provider], _ = failures(bounces)
		}
	}
	return piles
}

// mostlyBounced returns the bounces of each group in which most messages bounce, and at least so many. The group "" is
// left out. Deferrals do not count: greylisting is normal, and the others become late mail.
func mostlyBounced(list []handoff, least int, groupOf func(handoff) string) map[string]Pile {
	groups, seen := map[string][]handoff{}, map[[2]string]bool{}
	for _, o := range list {
		group := groupOf(o)
		message := [2]string{group, o.ID}
		if group != "" && o.State != "deferred" && !seen[message] {
			seen[message] = true
			groups[group] = append(groups[group], o)
		}
	}
	piles := map[string]Pile{}
	for group, own := range groups {
		pile, mostly := failures(withoutTypos(own))
		if mostly && pile.Size >= least {
			piles[group] = pile
		}
	}
	return piles
}

// Forwards stands for all forwarded and redirected mail among the senders that a smart host refuses.
const Forwards = "forwards"

// sendersOf returns the sender of each message among the outcomes by queue ID: Forwards, the domain of an account, a UID,
// or "". That takes the whole mail log, so it returns nil while too few have bounced for it to matter, and looks only for
// those that are not known from the last call.
func (p Places) sendersOf(ctx context.Context, list []handoff, known map[string]string, now time.Time) map[string]string {
	bounced := lists.Filter(list, func(o handoff) bool { return o.State == "bounced" })
	if len(bounced) < minRefused {
		return nil
	}
	senders, unknown := map[string]string{}, map[string]bool{}
	since := now
	for _, o := range list {
		sender, found := known[o.ID]
		senders[o.ID] = sender
		if !found {
			unknown[o.ID] = true
		}
		if !found && o.At.Before(since) {
			since = o.At
		}
	}
	if len(unknown) == 0 {
		return senders
	}
	const beforehand = 15 * time.Minute // within which a message has arrived, unless it was deferred
	h := newHistory(Query{Search: &Search{}, Since: since.Add(-beforehand), Now: now})
	file, err := p.postconf(ctx, "-h", "maillog_file")
	if err == nil {
		err = readRecentLog(ctx, file, h.Since, h.read)
	}
	if err != nil {
		return known // The next call tries again.
	}
	for _, d := range h.finish() {
		switch {
		case !unknown[d.ID]:
		case d.forwarded:
			senders[d.ID] = Forwards
		default:
			senders[d.ID] = mail.Domain(d.Owner)
		}
	}
	return senders
}

// judge sets Refused, RefusedSenders and Rejected from the latest outcomes. Each failure counts for only one of them.
func (b *Backlog) judge(list []handoff, relayed bool) {
	b.Refused, b.RefusedSenders, b.Rejected = Pile{}, nil, nil
	if relayed {
		b.Refused = refusals(list)
	}
	const tooLarge = "5.3.4" // A user who tries that a few times can still send other mail.
	fitting := lists.Filter(list, func(o handoff) bool { return o.code != tooLarge })
	refused := mostlyBounced(fitting, minRefused, func(o handoff) string { return b.Senders[o.ID] })
	others := lists.Filter(list, func(o handoff) bool { return refused[b.Senders[o.ID]].Size == 0 })
	accepted := slices.ContainsFunc(others[max(0, len(others)-recent):], func(o handoff) bool { return o.State == "sent" })
	if b.Refused.Size > 0 && (len(refused) == 0 || !accepted || refusals(others).Size > 0) {
		return // The smart host fails for everybody, which explains the rest.
	}
	b.RefusedSenders = slices.Sorted(maps.Keys(refused))
	if len(refused) > 0 {
		b.Refused = refused[b.RefusedSenders[0]]
	}
	b.Rejected = rejections(others)
}
