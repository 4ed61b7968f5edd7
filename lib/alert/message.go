package alert

import (
	"fmt"
	"strings"
	"time"
	"unicode"

	"iwx/lib/cluster"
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
func Write(cluster, from string, news []News, now time.Time) Message {
	// The subject groups the servers with the same verdict.
	var groups []string
	servers := map[string][]string{}
	for i := range news {
		what := news[i].what()
		if servers[what] == nil {
			groups = append(groups, what)
		}
		servers[what] = append(servers[what], news[i].Server)
	}
	for i, what := range groups {
		groups[i] = strings.Replace(what, "{}", human.JoinAtMost(servers[what], 3), 1)
	}
	m := Message{
		Subject: fault.Shorten(oneLine("["+cluster+"] "+strings.Join(groups, "; ")), longSubject),
		Server:  oneLine(news[0].Server), Verdict: "ok",
	}
	if news[0].Say != "" {
		m.Verdict = oneLine(news[0].Verdict)
	}

	var b strings.Builder
	for i := range news {
		if i == mostNews {
			fmt.Fprintf(&b, "and %d more\n\n", len(news)-i)
			break
		}
		news[i].write(&b, now)
		b.WriteString("\n")
	}
	fmt.Fprintf(&b, "Sent by %s, cluster %s.\nTo list all current problems: iwx-cluster-setup status\n", oneLine(from), oneLine(cluster))
	m.Text = b.String()
	return m
}

// what returns the news in a few words, with {} for the server.
func (n *News) what() string {
	switch {
	case n.Say == "":
		return "over: {}: " + n.Verdict
	case n.Again():
		return "still: {}: " + n.state()
	}
	return "{}: " + n.state()
}

func (n *News) state() string {
	if n.Say == flapping {
		return n.Verdict + " " + flapping
	}
	return n.Verdict
}

// write writes a paragraph: what, since when, why, and the next commands.
func (n *News) write(b *strings.Builder, now time.Time) {
	since := n.Since.UTC().Format("2006-01-02 15:04 MST")
	line := strings.Replace(n.what(), "{}", n.Server, 1)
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
	return Write(is.ClusterName, is.Name, []News{{
		Told:    Told{Server: is.Name, Verdict: unit + " has stopped", Since: now},
		Say:     unit,
		Problem: &Problem{Text: strings.Split(strings.TrimSpace(log), "\n"), Hints: []string{"on " + is.Name + ": systemctl status " + unit}},
	}}, now)
}

// Replaced returns the message of a manager that another one has replaced.
func Replaced(is *cluster.Identity, by *cluster.Successor, now time.Time) Message {
	return Write(is.ClusterName, is.Name, []News{{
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

// Test returns the message of iwx-node alert test.
func Test(cluster, from string) Message {
	return Message{
		Subject: oneLine(fmt.Sprintf("[%s] %s: test", cluster, from)), Server: from, Verdict: "test",
		Text: fmt.Sprintf("This is a test alert from %s, cluster %s.\nNothing is wrong.\n", from, cluster),
	}
}
