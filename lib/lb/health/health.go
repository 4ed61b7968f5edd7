// Package health checks whether a service on a server works. A Prober speaks the service's
// protocol as its clients do, a Checker does so again and again, and Verdict.Step turns the
// results into a verdict.
//
// It knows addresses and services, but neither policies nor engines: see package lb.
package health

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

// Level is how much a probe checks; each level includes those before it.
type Level string

const (
	Connect     Level = "connect"     // the server accepts a TCP connection
	Speak       Level = "protocol"    // the service answers as its protocol requires
	Certificate Level = "certificate" // its certificate is for the name, and in date
)

// Kind is the protocol that a service speaks.
type Kind string

const (
	TCP        Kind = "tcp"        // an unknown protocol: only the connection is checked
	HTTP       Kind = "http"       // RFC 9110
	HTTPS      Kind = "https"      // over TLS from the first byte
	SMTP       Kind = "smtp"       // RFC 5321; STARTTLS by RFC 3207
	Submission Kind = "submission" // RFC 6409; STARTTLS
	SMTPS      Kind = "smtps"      // submissions, RFC 8314 §3.3
	POP3       Kind = "pop3"       // RFC 1939; STLS by RFC 2595
	POP3S      Kind = "pop3s"      // RFC 8314 §3.3
	IMAP       Kind = "imap"       // RFC 9051; STARTTLS
	IMAPS      Kind = "imaps"      // RFC 8314 §3.3
)

// Check holds the settings for the check of one service. WithDefaults replaces zero values with
// the defaults.
type Check struct {
	Kind     Kind          `json:"kind"`
	Level    Level         `json:"level"`
	Interval time.Duration `json:"interval"` // between full checks of a service that works; one in doubt or down is checked more often
	Connect  time.Duration `json:"connect"`  // limit for the connection: decides how soon a dead server is noticed
	Timeout  time.Duration `json:"timeout"`  // limit for each answer
	Fall     int           `json:"fall"`     // soft failures in a row that take the service out
	Rise     int           `json:"rise"`     // good answers in a row that bring it back
	Slow     time.Duration `json:"slow"`     // slow start, from a tenth of its weight to all of it; negative: none

	Host   string `json:"host,omitempty"`   // HTTP: the Host field and SNI; TLS: the name that the certificate must be for
	Path   string `json:"path,omitempty"`   // HTTP: "/" by default
	Status string `json:"status,omitempty"` // HTTP: accepted statuses, "200-399" by default; "200,301-302"
	Proxy  bool   `json:"proxy,omitempty"`  // send a PROXY protocol v2 header first
}

// Target is a service on a server that is to be checked.
type Target struct {
	ID    string // chosen by the caller, unique among its targets
	Host  string // the server: when one of its targets is silent, the others are checked at once
	Name  string // for sentences: "web2 imap"
	Addr  netip.AddrPort
	Check Check

	// Program groups the ports of one mail server, which take turns at being probed. "" if it is checked alone.
	Program string

	// These are set if Addr is a port of package relay.
	RelayKey  string // admits the check
	AsksRelay bool   // the relay says first whether it can reach the service
	OnlyAsks  bool   // that is all, since the check only connects
	Awaited   bool   // the relay has not been set up yet, so no result counts as the first
}

// What iwx adds to version 2 of the PROXY protocol, between its balancer and its relay.
const (
	KeyField = 0x05 // has the cluster's key; PP2_TYPE_UNIQUE_ID is the only field that HAProxy 2.4 can fill in
	AskField = 0xE0 // asks whether the relay can reach the service; the value 1 asks for nothing else

	// The relay's answers, each a line before the service's own data.
	Reachable  = "ok"
	Absent     = "refused"
	Unanswered = "silent"
)

// Outcome is the outcome of a probe.
type Outcome string

const (
	OK          Outcome = "ok"
	Refused     Outcome = "refused"     // hard: nothing listens there
	Unreachable Outcome = "unreachable" // hard: there is no route to the server
	TimedOut    Outcome = "timed out"   // soft: no answer in time
	Failed      Outcome = "failed"      // soft: an answer that means an error, or none at all
	Warning     Outcome = "warning"     // it works, but may not for long: its certificate expires soon
	Unprobed    Outcome = "unknown"     // this server could not probe, as it lacked descriptors or memory
)

// UnmarshalText implements encoding.TextUnmarshaler. Verdicts that an earlier version has saved
// have other words.
func (o *Outcome) UnmarshalText(text []byte) error {
	former := map[Outcome]Outcome{"silent": TimedOut, "wrong": Failed, "warned": Warning, "unasked": Unprobed}
	*o = cmp.Or(former[Outcome(text)], Outcome(text))
	return nil
}

// Hard reports whether one such result is enough to take a service out.
func (o Outcome) Hard() bool { return o == Refused || o == Unreachable }

// Up reports whether the service answered as it should.
func (o Outcome) Up() bool { return o == OK || o == Warning }

// Result is the result of one probe.
type Result struct {
	Outcome Outcome       `json:"word"`
	Reason  string        `json:"reason,omitempty"` // for people: "connected, no greeting within 2 s"; "" for OK
	At      time.Time     `json:"at"`               // when the probe ended
	Took    time.Duration `json:"took"`             // until the last answer
}

// Pulse is a server's view of its own services, taken without a packet to them. It is reported
// when it changes, and every few seconds. Package pulse makes it; the type is here because messages
// need it, and not the kernel's interfaces that package pulse imports.
type Pulse struct {
	Listening  []netip.AddrPort `json:"listening"`         // listening TCP sockets at the watched ports; an unspecified address stands for all of its family
	Stalled    []uint16         `json:"stalled,omitempty"` // those of the ports where connections wait, and none was accepted for a while
	OnLo       []netip.Addr     `json:"held,omitempty"`    // virtual addresses on lo
	AnswersARP []netip.Addr     `json:"noisy,omitempty"`   // virtual addresses for which the server would answer ARP or ND

	// Broken says why services fail their clients, although they answer the checks; by the name of
	// the service, "http".
	Broken map[string]string `json:"broken,omitempty"`

	// Drained has the number of open connections of each drained service, once an external balancer has had time to
	// notice the drain. It is nil without such a balancer.
	Drained map[string]int `json:"drained,omitzero"`
	Unasked []string       `json:"unasked,omitempty"` // those of them for which no balancer checks the health endpoint

	// Busy has the domains of the sites whose workers have recently all been busy: true while they still are.
	Busy map[string]bool `json:"busy,omitempty"`

	Leaving bool `json:"leaving,omitempty"` // the server is about to shut down

	SelfTest *SelfTest `json:"self_test,omitempty"` // nil from a server that has nothing to test
}

// ListensAt reports whether a socket listens for connections to an address and port.
func (p *Pulse) ListensAt(want netip.AddrPort) bool {
	return slices.ContainsFunc(p.Listening, func(socket netip.AddrPort) bool {
		anyAddress := socket.Addr().IsUnspecified() && socket.Addr().Is4() == want.Addr().Is4()
		return socket.Port() == want.Port() && (anyAddress || socket.Addr() == want.Addr())
	})
}
