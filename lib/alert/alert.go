// Package alert tells the administrators what is wrong with a cluster, by mail and by a command of
// theirs.
//
// It judges nothing: Problems takes the conditions that the status pages show. Next decides what to
// tell now, from the problems, from what was told before, and from the time. Both are pure functions.
// iwx-queued calls them every few seconds, saves the result, and sends the message. A way to send that
// fails has its own memory, so it tells later what the other way has told already.
package alert

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Problem describes a fault of one kind of thing on one server.
type Problem struct {
	Server  string
	Kind    string        // of its conditions
	Verdict string        // a few words that stay the same while it lasts: "unreachable", "storage hung"
	Since   time.Time     // zero: unknown
	Text    []string      // the details, a line each
	Hints   []string      // the next commands, a line each
	Silent  bool          // the server does not answer, so its other problems are unknown
	Wait    time.Duration // it is normal for this long
}

// planned is the time for which a drained server may be unreachable: it reboots.
const planned = 15 * time.Minute

// rearming is the time for which automatic failover may not be ready: after a takeover, the old manager has to rejoin.
const rearming = 5 * time.Minute

// Problems groups the conditions of a cluster by server and kind, the most severe first. It leaves out
// warnings about sites, and all other conditions of an unreachable server. Conditions without the name of a
// server are the manager's. drained reports whether a node is drained.
func Problems(list []condition.Condition, manager string, drained func(node string) bool) (problems []Problem) {
	silent := func(node string) bool {
		return slices.ContainsFunc(list, func(c condition.Condition) bool {
			return c.Kind == condition.KindQueue && c.State == cluster.StateUnreachable && cmp.Or(c.Node, manager) == node
		})
	}
	for _, c := range condition.NeedingAttention(list) {
		server := cmp.Or(c.Node, manager)
		if c.Kind != condition.KindQueue && silent(server) || c.Kind == condition.KindSites && c.Severity == condition.Warning {
			continue // advice for single sites is not urgent
		}
		at := slices.IndexFunc(problems, func(p Problem) bool { return p.Server == server && p.Kind == c.Kind })
		if at < 0 {
			at = len(problems)
			p := Problem{Server: server, Kind: c.Kind, Verdict: c.Kind + " " + c.State}
			if c.Kind == condition.KindQueue {
				p.Verdict, p.Silent = c.State, silent(server)
			}
			if p.Silent && drained(server) {
				p.Wait = planned
			}
			if c.Kind == condition.KindFailover && c.State == string(failover.NotReady) {
				p.Wait = rearming
			}
			problems = append(problems, p)
		}
		problems[at].add(c)
	}
	return problems
}

// add adds the text and the hints of a condition, without duplicates, and keeps the earliest Since.
func (p *Problem) add(c condition.Condition) {
	text := c.Detail
	if c.Item != "" {
		text = c.Item + ": " + cmp.Or(c.Detail, c.State)
	}
	if text != "" && !slices.Contains(p.Text, text) {
		p.Text = append(p.Text, text)
	}
	for hint := range strings.Lines(c.Here().Hint) {
		p.Hints = lists.AppendNew(p.Hints, strings.TrimSuffix(hint, "\n"))
	}
	if !c.Since.IsZero() && (p.Since.IsZero() || c.Since.Before(p.Since)) {
		p.Since = c.Since
	}
}

// Told records how a problem has changed, and the last message about it.
type Told struct {
	Server  string    `json:"server"`
	Verdict string    `json:"verdict"` // the last one, also when it is over
	Since   time.Time `json:"since"`
	Lasts   bool      `json:"lasts"`
	Changed time.Time `json:"changed"` // when Verdict or Lasts last changed
	Changes int       `json:"changes"` // so many, with less than steady between two
	Said    string    `json:"said"`    // the last message; "": that it is over, or there was none
	SaidAt  time.Time `json:"said_at"`
}

// Memory records the messages that one way has sent, and why it cannot send at present.
type Memory struct {
	Told     map[string]Told `json:"told"`
	Error    string          `json:"error,omitempty"` // of the last message; "": it was sent
	Hint     string          `json:"hint,omitempty"`
	FailedAt time.Time       `json:"failed_at"` // the first time in a row
}

// Conditions returns a condition for each way that cannot send.
func Conditions(memories map[string]Memory) (list []condition.Condition) {
	for _, way := range slices.Sorted(maps.Keys(memories)) {
		if m := memories[way]; m.Error != "" {
			list = append(list, condition.Condition{Kind: condition.KindAlert, Item: way, State: "not sent", Severity: condition.Failed, Since: m.FailedAt, Detail: m.Error, Hint: m.Hint})
		}
	}
	return list
}

// Silence suspends the alerts about one server.
type Silence struct {
	Server      string
	Until       time.Time
	Who, Reason string
}

// Condition returns the note for the status page.
func (s Silence) Condition() condition.Condition {
	detail := "until " + human.Timestamp(s.Until) + ", by " + s.Who
	if s.Reason != "" {
		detail += ": " + s.Reason
	}
	return condition.Condition{Kind: condition.KindAlert, Item: s.Server, State: "silenced", Detail: detail, Advice: true}
}

// A problem that comes and goes is told as such, and then no more until it stays as it is.
const (
	steady   = 30 * time.Minute
	persists = 5 * time.Minute // A failure that lasts this long is announced even so.
	flaps    = 6               // changes: it came three times, and went
	flapping = "on and off"
)

// present returns what a message would say now: the verdict, flapping, or "" if the problem is over.
func (t *Told) present(now time.Time) string {
	switch age := wait.Since(t.Changed, now); {
	case t.Lasts && age >= persists:
		return t.Verdict
	case t.Changes >= flaps && age < steady:
		return flapping
	case t.Lasts:
		return t.Verdict
	}
	return ""
}

// News is one thing to tell.
type News struct {
	Key string // in the map of Next
	Told
	Say     string   // Told.Said when it is told
	Problem *Problem // as it is now; nil: it is over
}

// Again reports whether the news is a reminder.
func (n *News) Again() bool { return n.Say == n.Said }

// Rule says when to tell something.
type Rule struct {
	Delay   time.Duration // a change has to last for this long; those that come meanwhile are told with it
	Repeat  time.Duration // between two messages about something that lasts; 0: one message
	Each    bool          // tell each change that lasts, however often the problem has come and gone
	Partial bool          // only some problems were looked for, so none of the others counts as over

	Silences []Silence // news about these servers is held back
}

// Next compares the present problems with told, the record of earlier problems and messages. It returns the
// updated record, and the news to send now, if any. Call Say after they are sent. Both maps are by server and
// kind.
func Next(told map[string]Told, problems []Problem, rule Rule, now time.Time) (next map[string]Told, news []News) {
	present, silent := map[string]*Problem{}, map[string]bool{}
	var keys []string
	for i := range problems {
		p := &problems[i]
		key := p.Server + " " + p.Kind
		present[key], silent[p.Server] = p, silent[p.Server] || p.Silent
		keys = append(keys, key)
	}
	for _, key := range slices.Sorted(maps.Keys(told)) {
		if present[key] == nil {
			keys = append(keys, key)
		}
	}
	next = map[string]Told{}
	due, remind := false, false
	var lasting []News
	for _, key := range keys {
		t, p := told[key], present[key]
		if p == nil && silent[t.Server] && t.Said == "" {
			continue // The delay starts again, or a brief problem on each side of a reboot would count as a long one.
		}
		if p == nil && (silent[t.Server] || rule.Partial) {
			next[key] = t // the problem may still exist
			continue
		}

		// Note if the problem has begun, ended, or has another verdict. Count changes in short succession, to
		// detect flapping.
		if lasts := p != nil; lasts != t.Lasts || lasts && p.Verdict != t.Verdict {
			if age := wait.Since(t.Changed, now); rule.Each || age >= steady || t.Lasts && age >= persists {
				t.Changes = 0
			}
			t.Lasts, t.Changed = lasts, now
			t.Changes++
			if lasts {
				t.Server, t.Verdict, t.Since = p.Server, p.Verdict, p.Since
				if t.Since.IsZero() {
					t.Since = now
				}
			}
		}
		age, say := wait.Since(t.Changed, now), t.present(now)
		if say == "" && t.Said == "" && age >= steady {
			continue // it is over, and no message about it is open: forget it
		}
		next[key] = t
		if slices.ContainsFunc(rule.Silences, func(s Silence) bool { return s.Server == t.Server }) {
			continue
		}

		// Collect what differs from the last message. All of it is sent once one change has lasted for
		// rule.Delay.
		item := News{Key: key, Told: t, Say: say, Problem: p}
		switch {
		case say == t.Said:
			if say != "" {
				lasting = append(lasting, item)
				remind = remind || rule.Repeat > 0 && wait.Since(t.SaidAt, now) >= rule.Repeat
			}
		case p == nil || age >= p.Wait:
			news = append(news, item)
			due = due || age >= rule.Delay || say == flapping
		}
	}
	if !due {
		news = nil
	}
	if remind { // of everything at once, so that one message comes each time
		news = append(news, lasting...)
	}
	return next, news
}

// Say records in told that the news were sent.
func Say(told map[string]Told, news []News, now time.Time) {
	for _, n := range news {
		t := told[n.Key]
		t.Said, t.SaidAt = n.Say, now
		told[n.Key] = t
	}
}
