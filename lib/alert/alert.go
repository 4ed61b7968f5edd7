// Package alert tells the administrators what is wrong with a cluster, by mail and by a command of
// theirs.
//
// It observes nothing itself: Incidents takes the conditions that the status pages show, and sorts them into causes and
// consequences. Next decides what to tell now, from the incidents, from what was told before, and from the time. Both
// are pure functions.
// iwx-queued calls them every few seconds, saves the result, and sends the message. A way to send that
// fails has its own memory, so it tells later what the other way has told already.
package alert

import (
	"maps"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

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

	Follows  bool   `json:"follows,omitempty"`  // it was last seen as the consequence of another problem
	Headline string `json:"headline,omitempty"` // of the last message, for the one that says that it is over
	Effect   Effect `json:"effect,omitempty"`   // likewise

	// Items has the items of its conditions that the messages have named, each with the time at which it went away, if it has.
	Items     map[string]time.Time `json:"items,omitempty"`
	NewItemAt time.Time            `json:"new_item_at,omitzero"` // since when it has had another one
}

// Memory records the messages that one way has sent, and why it cannot send at present.
type Memory struct {
	Told     map[string]Told `json:"told"`
	Error    string          `json:"error,omitempty"` // of the last message; "": it was sent
	Hint     string          `json:"hint,omitempty"`
	FailedAt time.Time       `json:"failed_at"` // the first time in a row

	QueuedAt time.Time `json:"queued_at,omitzero"` // when sendmail(1) got the first message that is not known to have left
	Stuck    string    `json:"stuck,omitempty"`    // why that message is overdue

	Refused   string    `json:"refused,omitempty"`   // why the last message that has left the queue was returned
	RefusedAt time.Time `json:"refused_at,omitzero"` // when sendmail(1) got that message
}

// The hints for a mail that has not arrived.
const (
	StuckHint = "check the mail server: systemctl status postfix; postqueue -p\nonce the cause is fixed: postqueue -f\n" +
		"if its address is wrong: postsuper -d ID"
	RefusedHint = "correct alert.mail, or send through a relay host that accepts this server; then run: iwx-node alert test"
)

// ForgetUnreported forgets the problems that began before boot and were never reported, so that their delay starts again.
// Otherwise the time that the server was down would count, and a brief problem on each side of it would look like a long one.
func (m Memory) ForgetUnreported(boot time.Time) {
	maps.DeleteFunc(m.Told, func(_ string, t Told) bool { return t.Said == "" && t.Changed.Before(boot) })
}

// Conditions returns a condition for each way that cannot send.
func Conditions(memories map[string]Memory) (list []condition.Condition) {
	for _, way := range slices.Sorted(maps.Keys(memories)) {
		m := memories[way]
		c := condition.Condition{Kind: condition.KindAlert, Item: way, State: "not sent", Severity: condition.Failed}
		switch {
		case m.Error != "":
			c.Since, c.Detail, c.Hint = m.FailedAt, m.Error, m.Hint
		case m.Stuck != "":
			c.Since, c.Detail, c.Hint = m.QueuedAt, m.Stuck, StuckHint
		case m.Refused != "":
			c.Since, c.Detail, c.Hint = m.RefusedAt, m.Refused, RefusedHint
		default:
			continue
		}
		list = append(list, c)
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

// noteRole records the part that a lasting problem has in its incident. Neither a consequence nor the steps of a
// failover come and go by themselves, so their changes do not count as flapping.
func (t *Told) noteRole(p *Problem, incident *Incident, now time.Time) {
	follows := p != incident.Cause
	if t.Follows && !follows {
		t.Changed = now // It gets a delay of its own in which to recover after its cause.
	}
	t.Follows = follows
	if !incident.isNews(p) || p.isFailoverStep() {
		t.Changes = 0
	}
}

// noticeLag is how much earlier than a service's failure its consequences can be noticed.
const noticeLag = 2 * time.Minute

// takeOver lets a failed service continue where its consequences are. The balancer notices those within seconds, while
// the service first gets the time for a restart. Naming the cause must neither delay their alert nor repeat it.
func (t *Told) takeOver(incident *Incident, told map[string]Told) {
	for _, p := range incident.Consequences {
		earlier := told[p.key()]
		if !earlier.Lasts || earlier.Follows || earlier.Changed.Before(t.Since.Add(-noticeLag)) {
			continue // It has had another cause.
		}
		if earlier.Changed.Before(t.Changed) {
			t.Changed = earlier.Changed
		}
		if earlier.Said != "" && t.Said == "" {
			t.Said, t.SaidAt = t.Verdict, earlier.SaidAt
			t.Headline, t.Effect = incident.Cause.Headline, earlier.Effect
		}
	}
}

// News is one thing to tell.
type News struct {
	Key string // in the map of Next
	Told
	Say      string    // Told.Said when it is told
	Problem  *Problem  // as it is now; nil: it is over
	Incident *Incident // that the problem is part of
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

// Next compares the present incidents with told, the record of earlier problems and messages. It returns the
// updated record, and the news to send now, if any. Call Say after they are sent. Both maps are by server and
// kind.
func Next(told map[string]Told, incidents []*Incident, rule Rule, now time.Time) (next map[string]Told, news []News) {
	present, silent := map[string]*Problem{}, map[string]bool{}
	incidentOf := map[string]*Incident{}
	var keys []string
	for _, incident := range incidents {
		for _, p := range incident.problems() {
			key := p.key()
			present[key], incidentOf[key] = p, incident
			silent[p.Server] = silent[p.Server] || p.Silent
			keys = append(keys, key)
		}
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
		t, p, incident := told[key], present[key], incidentOf[key]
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
			if lasts && p.Service != "" && p == incident.Cause {
				t.takeOver(incident, told)
			}
		}
		if p != nil {
			t.noteRole(p, incident, now)
		}
		hasNewItem := t.noteItems(p, now)
		age, say := wait.Since(t.Changed, now), t.present(now)
		if say == "" && t.Said == "" && age >= steady {
			continue // it is over, and no message about it is open: forget it
		}
		next[key] = t
		if p != nil && !incident.isNews(p) {
			continue // The message about its cause mentions it.
		}
		if slices.ContainsFunc(rule.Silences, func(s Silence) bool { return s.Server == t.Server }) {
			continue
		}

		// Collect what differs from the last message. All of it is sent once one change has lasted for
		// rule.Delay.
		item := News{Key: key, Told: t, Say: say, Problem: p, Incident: incident}
		if p != nil {
			item.Headline, item.Effect = p.Headline, incident.Effect
		}
		if say == "" && t.Said != "" && t.Said != flapping {
			item.Verdict = t.Said // What is over is what was announced, not a verdict that it had briefly since.
		}
		switch {
		case say == t.Said && hasNewItem && say != flapping:
			item.Said = "" // It is more than a reminder.
			news = append(news, item)
			due = due || wait.Since(t.NewItemAt, now) >= max(rule.Delay, p.Wait)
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
		t.Headline, t.Effect = n.Headline, n.Effect
		t.sayItems(n.Problem)
		told[n.Key] = t
	}
}
