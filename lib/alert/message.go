package alert

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Message is a message to the administrators. Only its field Text has line breaks.
type Message struct {
	Relays []string // The first of these nodes that can do so mails a copy.

	Subject string
	Server  string // of the first news
	Verdict string // of the first news; "ok" if that is over
	Text    string // lines for a small screen
}

// Limits of a message.
const (
	mostNews    = 20
	mostLines   = 5   // of details, and of hints, for each news
	longLine    = 300 // bytes
	longSubject = 150
)

// Write returns the message for the news, of which there is at least one. from is the name of this server.
func Write(cluster, from string, s *Situation, news []News, now time.Time) Message {
	m := Message{
		Subject: fault.Shorten(oneLine("["+cluster+"] "+subject(s, news)), longSubject),
		Server:  oneLine(news[0].Server), Verdict: "ok",
	}
	if news[0].Say != "" {
		m.Verdict = oneLine(news[0].Verdict)
	}

	var b strings.Builder
	topics := topicsOf(news)
	for i, n := range topics {
		if i == mostNews {
			fmt.Fprintf(&b, "and %d more\n\n", len(topics)-i)
			break
		}
		n.write(&b, now)
		b.WriteString("\n")
	}
	fmt.Fprintf(&b, "Sent by %s, cluster %s.\nTo list all current problems: iwx-cluster-setup status\n", oneLine(from), oneLine(cluster))
	m.Text = b.String()
	return m
}

// topicsOf returns one piece of news for each incident, which is about its cause even if only a consequence is new.
// The incidents that harm visitors most come first, and the problems that are over come last.
func topicsOf(news []News) (topics []News) {
	for _, n := range news {
		if n.Incident == nil {
			topics = append(topics, n)
			continue
		}
		at := slices.IndexFunc(topics, func(other News) bool { return other.Incident == n.Incident })
		switch {
		case at < 0 && n.Problem == n.Incident.Cause:
			topics = append(topics, n)
		case at < 0:
			topics = append(topics, n.aboutCause())
		case topics[at].Again() && !n.Again():
			topics[at].Said = "" // A new consequence makes it more than a reminder.
		}
	}
	harm := func(n News) Effect {
		if n.Incident == nil {
			return NoClaim
		}
		return n.Incident.Effect
	}
	slices.SortStableFunc(topics, func(a, b News) int { return cmp.Compare(harm(b), harm(a)) })
	return topics
}

// aboutCause turns the news about a consequence into news about its cause.
func (n *News) aboutCause() News {
	cause := n.Incident.Cause
	about := News{Say: cause.Verdict, Problem: cause, Incident: n.Incident}
	about.Server, about.Verdict, about.Headline = cause.Server, cause.Verdict, cause.Headline
	about.Since = cmp.Or(cause.Since, n.Since)
	if n.Again() {
		about.Said = about.Say
	}
	return about
}

// subject says what visitors get, and why. Servers with the same problem share a phrase.
func subject(s *Situation, news []News) string {
	topics := topicsOf(news)
	if slices.ContainsFunc(topics, func(n News) bool { return !n.Follows }) {
		topics = slices.DeleteFunc(topics, func(n News) bool { return n.Follows })
	}
	var firsts []News
	servers := map[string][]string{}
	for _, n := range topics {
		key := n.prefix() + n.phrase(s)
		if servers[key] == nil {
			firsts = append(firsts, n)
		}
		servers[key] = append(servers[key], n.Server)
	}
	var parts []string
	for i, n := range firsts {
		text := fill(n.phrase(s), servers[n.prefix()+n.phrase(s)])
		if i == 0 && n.Incident != nil && n.Incident.Effect != NoClaim {
			text = n.Incident.Effect.String() + ": " + text
		}
		parts = append(parts, n.prefix()+text)
	}
	if recovery := recoveryOf(s, topics); recovery != "" {
		parts = slices.Insert(parts, 0, recovery)
	}
	return strings.Join(parts, "; ")
}

// recoveryOf says what visitors get after an incident that concerned them. It returns "" if that is unknown, or the
// subject says it already.
func recoveryOf(s *Situation, topics []News) string {
	before := NoClaim
	for _, n := range topics {
		if n.Incident != nil && n.Incident.Effect != NoClaim {
			return ""
		}
		if n.Say == "" {
			before = max(before, n.Effect)
		}
	}
	switch {
	case before == NoClaim || !s.SitesAreUp():
		return ""
	case before == Up:
		return Up.String()
	}
	return Up.String() + " again"
}

// fill replaces {} with the servers, and {is} with the verb that suits their number.
func fill(phrase string, servers []string) string {
	verb := "is"
	if len(servers) > 1 {
		verb = "are"
	}
	return strings.NewReplacer("{}", human.JoinAtMost(servers, 3), "{is}", verb).Replace(phrase)
}

// prefix marks a reminder, and a problem that is over.
func (n *News) prefix() string {
	switch {
	case n.Say == "":
		return "over: "
	case n.Again():
		return "still: "
	}
	return ""
}

// phrase returns the news in a few words, with the placeholders of fill.
func (n *News) phrase(s *Situation) string {
	phrase := cmp.Or(n.Headline, "{}: "+n.Verdict)
	switch {
	case n.Say == flapping:
		return phrase + " " + flapping
	case n.Incident != nil && n.Problem.Kind != condition.KindFailover && n.Incident.has(refusedFailover):
		return phrase + "; failover refused"
	case n.Say == "" && n.Key == n.Server+" "+condition.KindManager && n.Server != s.Manager:
		return phrase + "; " + s.Manager + " is the manager now"
	}
	return phrase
}

// write writes what iwx is doing, and then the problem: since when, why, the next commands, and its consequences.
func (n *News) write(b *strings.Builder, now time.Time) {
	if n.Incident != nil && n.Incident.Action.Lines != nil {
		lines(b, "", n.Incident.Action.Lines)
		lines(b, "next: ", n.Incident.Action.Hints)
		b.WriteString("\n")
	}
	line := n.prefix() + n.Server + ": " + n.Verdict
	if n.Say == flapping {
		line += " " + flapping
	}
	since := n.Since.UTC().Format("2006-01-02 15:04 MST")
	if n.Say == "" {
		line += fmt.Sprintf(", since %s, for %s", since, human.Age(wait.Ago(n.Since, n.Changed)))
	} else {
		line += fmt.Sprintf(", since %s (%s)", since, human.Age(wait.Ago(n.Since, now)))
	}
	fmt.Fprintln(b, oneLine(line))
	if n.Say == flapping {
		fmt.Fprintf(b, "It has changed %d times. The next alert is sent once it has been stable for %s.\n", n.Changes, human.Age(steady))
	}
	if n.Problem == nil {
		return
	}
	lines(b, "", n.Problem.Text)
	lines(b, "next: ", n.Problem.Hints)
	if n.Incident != nil {
		writeConsequences(b, n.Incident)
	}
}

// writeConsequences lists what follows from the cause, a line each. Their hints would lead away from the cause.
func writeConsequences(b *strings.Builder, incident *Incident) {
	var list []string
	for _, p := range incident.Consequences {
		if p.Kind == condition.KindFailover {
			continue // The action describes it.
		}
		line := p.Server + ": " + p.Verdict
		if p.has(condition.FailedSelfTests) {
			line = p.Verdict
		}
		if len(p.Text) > 0 {
			line += ": " + p.Text[0]
		}
		list = append(list, line)
	}
	if list != nil {
		b.WriteString("\nAs a result:\n")
		lines(b, "- ", list)
	}
}

// lines writes each text on a line after prefix. It shortens a long list to mostLines and the number of the
// rest.
func lines(b *strings.Builder, prefix string, list []string) {
	for i, text := range list {
		if i == mostLines && len(list) > mostLines+1 {
			fmt.Fprintf(b, "and %d more\n", len(list)-i)
			return
		}
		if text = oneLine(text); text != "" {
			fmt.Fprintln(b, prefix+text)
		}
	}
}

// Failed returns the message that a unit of this server has failed. log has its last lines.
func Failed(is *cluster.Identity, unit, log string, now time.Time) Message {
	return Write(is.ClusterName, is.Name, &Situation{}, []News{{
		Told:    Told{Server: is.Name, Verdict: unit + " has stopped", Since: now},
		Say:     unit,
		Problem: &Problem{Text: strings.Split(strings.TrimSpace(log), "\n"), Hints: []string{"on " + is.Name + ": systemctl status " + unit}},
	}}, now)
}

// Replaced returns the message of a manager that another one has replaced.
func Replaced(is *cluster.Identity, by *cluster.Successor, now time.Time) Message {
	return Write(is.ClusterName, is.Name, &Situation{}, []News{{
		Told:    Told{Server: is.Name, Verdict: "replaced", Since: by.At},
		Say:     "replaced",
		Problem: &Problem{Text: []string{by.String()}, Hints: []string{"on " + is.Name + ": iwx-cluster-setup status"}},
	}}, now)
}

// oneLine returns text as a line without control characters: it may be the output of a command.
func oneLine(text string) string {
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text, "?"))
	return fault.Shorten(strings.Join(strings.Fields(text), " "), longLine)
}

// JobFailed returns the message that the job of a timer has failed, for a cluster without alerts. log has its last lines.
func JobFailed(is *cluster.Identity, unit, log string, now time.Time) Message {
	hints := []string{
		"on " + is.Name + ": iwx-cluster-setup status",
		"to get alerts about all problems: iwx-cluster-setup config set alert.mail=ADDRESS",
	}
	return Write(is.ClusterName, is.Name, &Situation{}, []News{{
		Told:    Told{Server: is.Name, Verdict: unit + " has failed", Since: now},
		Say:     unit,
		Problem: &Problem{Text: strings.Split(strings.TrimSpace(log), "\n"), Hints: hints},
	}}, now)
}

// Test returns the message of iwx-node alert test.
func Test(cluster, from string) Message {
	return Message{
		Subject: oneLine(fmt.Sprintf("[%s] %s: test", cluster, from)), Server: from, Verdict: "test",
		Text: fmt.Sprintf("This is a test alert from %s, cluster %s.\nNothing is wrong.\n", from, cluster),
	}
}
