package mailserver

import (
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// handoff is the latest result of handing one recipient of a message to a server outside the cluster.
type handoff struct {
	Delivery
	provider string // the domain of the server that has replied, or with a smart host that of the recipient
}

var (
	// logRelay finds the name of the server that Postfix has reached.
	logRelay = input.Pattern(`, relay=([^\[\s]+)\[`)

	// badAddress matches the status codes that blame one recipient or its domain instead of the sender (RFC 3463).
	badAddress = input.Pattern(`\b[45]\d\d[ -][45]\.(1\.([1236]|10)|2\.[12])\b`)
)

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
	if status == nil || badAddress().MatchString(status[4]) {
		return o, false
	}
	o.Delivery = Delivery{At: logTime(line[1], now), ID: line[4], To: status[1], State: status[3], Reason: status[4]}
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
	if len(list) == 0 {
		return Pile{}
	}
	// Postfix appends the step of the session, whatever the other side has said.
	last := list[len(list)-1]
	judged := strings.HasSuffix(last.Reason, "RCPT TO command)") || strings.HasSuffix(last.Reason, "DATA command)")
	pile, mostly := failures(list)
	if last.State == "deferred" && !judged || mostly && pile.Widespread() {
		return pile
	}
	return Pile{}
}

// rejections returns the bounces at each provider that rejects most messages. Deferrals do not count: greylisting is
// normal, and the others become late mail.
func rejections(list []handoff) map[string]Pile {
	byProvider, seen := map[string][]handoff{}, map[[2]string]bool{}
	for _, o := range list {
		message := [2]string{o.provider, o.ID}
		if o.provider != "" && o.State != "deferred" && !seen[message] {
			seen[message] = true
			byProvider[o.provider] = append(byProvider[o.provider], o)
		}
	}
	piles := map[string]Pile{}
	for provider, own := range byProvider {
		pile, mostly := failures(own)
		if mostly && pile.Size >= minRejected {
			piles[provider] = pile
		}
	}
	return piles
}
