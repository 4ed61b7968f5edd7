package mailserver

import (
	"cmp"
	"slices"
	"time"
)

// lag is how long a message is remembered after it has left the queue. Each process logs for itself, so the line that
// passes a message on can follow its delivery.
const lag = time.Minute

// history collects the deliveries in the logs of a server.
type history struct {
	Query
	list  []Delivery
	at    time.Time // of the current line
	lines int

	messages  map[string]*message // by queue ID
	removed   []*message          // within the lag, oldest first
	refusals  map[string]int      // places in the list, by sender and recipient
	envelopes map[string]Delivery // the last one that each smtpd has accepted, by PID

	outcomes map[string]outcome // by LMTP session
	arrived  map[string]bool    // by account and Message-ID
}

func newHistory(q Query) *history {
	return &history{Query: q, messages: map[string]*message{}, refusals: map[string]int{}, envelopes: map[string]Delivery{},
		outcomes: map[string]outcome{}, arrived: map[string]bool{}}
}

func (h *history) message(id string) *message {
	if h.messages[id] == nil {
		h.messages[id] = &message{id: id}
	}
	return h.messages[id]
}

// advance moves on to the next line, and settles the messages about which no more can follow.
func (h *history) advance(at time.Time) {
	for h.at, h.lines = at, h.lines+1; len(h.removed) > 0 && at.Sub(h.removed[0].removed) > lag; h.removed = h.removed[1:] {
		h.settle(h.removed[0])
	}
}

// arrive begins a message. former is its earlier ID if it was requeued.
func (h *history) arrive(id, client, submitter, former string) {
	m := &message{id: id, client: client, arrival: arrival{at: h.at, submitter: submitter}}
	if passed, found := h.Passed[id]; found && h.at.Sub(passed.At).Abs() < time.Hour { // Postfix reuses IDs.
		m.onNode = &arrival{at: passed.Origin().Submitted, submitter: passed.Owner}
	}
	if former != "" {
		m.source = &attempt{message: h.message(former)}
		h.change(m.source.message, "", "")
	}
	h.settle(h.message(id))
	h.messages[id] = m
}

// add records an attempt, in the place of an earlier one with the same key. The key "" is for a hold, which applies to
// all recipients.
func (h *history) add(m *message, key string, a attempt) *attempt {
	place := m.open[key]
	if delete(m.open, key); place == nil {
		place = &attempt{order: h.lines}
		m.attempts = append(m.attempts, place)
	}
	a.message, a.at, a.order = m, h.at, place.order
	if *place = a; a.state == "deferred" || a.state == "held" {
		if m.open == nil {
			m.open = map[string]*attempt{}
		}
		m.open[key] = place
	}
	return place
}

// change gives all waiting recipients of a message another state.
func (h *history) change(m *message, state, why string) {
	for _, a := range m.open {
		a.at, a.state, a.reason = h.at, state, why+a.reason
	}
}

// refuse records a message that was not accepted.
func (h *history) refuse(d Delivery) {
	d.At, d.State, d.Recipient, d.Final, d.order = h.at, "refused", d.To, d.To, h.lines
	if h.Matches(&d) {
		h.refusals[d.From+" "+d.To], h.list = len(h.list), append(h.list, d)
	}
}

// addHeld completes the held messages from the queue, since the log names at most one recipient of each.
func (h *history) addHeld(queue []Waiting) {
	for _, w := range queue {
		m := h.message(w.ID)
		if !w.Held || len(m.open) > 0 && m.open[""] == nil { // Attempts to deliver it have named them all.
			continue
		}
		a := attempt{message: m, at: w.Since, to: w.To, original: w.To, state: "held", reason: "on hold"}
		if hold := m.open[""]; hold != nil {
			hold.state, a.at, a.order, a.reason = "", hold.at, hold.order, hold.reason
		}
		m.from, m.attempts = cmp.Or(m.from, w.From), append(m.attempts, &a)
	}
}

// settle adds the wanted deliveries of a message to the list, and forgets it.
func (h *history) settle(m *message) {
	passed := ""
	for _, a := range m.attempts {
		if a.state == "" || a.state == Passed && (m.origin().Owner == "" || a.reason == passed) {
			continue
		}
		d := h.delivery(a)
		if !h.Matches(&d) {
			continue
		}
		if a.state == Passed { // The manager knows the rest, and pages are small.
			passed, d = a.reason, Delivery{At: d.At, ID: a.reason, State: Passed, Owner: d.Owner, Submitted: d.Submitted, order: d.order}
		}
		h.list = append(h.list, d)
	}
	if m.attempts = nil; h.messages[m.id] == m {
		delete(h.messages, m.id)
	}
}

// finish returns the deliveries in the order of their first lines.
func (h *history) finish() []Delivery {
	for _, m := range h.messages {
		h.settle(m)
	}
	list := slices.DeleteFunc(h.list, func(d Delivery) bool { return d.State == "" })
	slices.SortFunc(list, func(a, b Delivery) int {
		return cmp.Or(cmp.Compare(a.order, b.order), cmp.Compare(a.ID, b.ID), cmp.Compare(a.Final, b.Final))
	})
	return list
}
