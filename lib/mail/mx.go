package mail

import (
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/wait"
)

// This file has the one rule that compares a domain's route with its public MX record. Package maildns looks that up.

// MX is a clear answer to where other servers take a domain's mail first.
type MX struct {
	Hosts []string `json:"hosts"` // the most preferred ones, sorted; none if the domain accepts no mail (RFC 7505)
	Here  bool     `json:"here"`  // one of them has an address of the cluster

	// Others is set if Here is true, but some of the hosts are clearly not the cluster's, and has only those. Its own Here
	// is false, which is what the state's index of notable domains looks for.
	Others *MX `json:"others,omitempty"`
}

// LastMX is what the lookups of a domain's MX record have found.
type LastMX struct {
	MX              // the last clear answer
	Since time.Time `json:"since,omitzero"` // when that was first seen; zero if there has been none

	// Unsteady is when the answer last changed while mail was being refused; see Routing.Refusal.
	Unsteady time.Time `json:"unsteady,omitzero"`

	Doubt Doubt `json:"doubt,omitzero"`
}

// Doubt says why the lookups have given no clear answer for some time.
type Doubt struct {
	Reason  string `json:"reason"`
	Missing bool   `json:"missing"` // The name servers answer, but there is no MX record, or its host has no address.
}

// Routing is a domain's route together with what is known about its MX record.
type Routing struct {
	Domain   string
	SendOnly bool
	Filtered bool
	Moved    bool // It is send-only, and had addresses here before that.
	Leaving  bool // It has moved, but its mail is delivered here at present.
	Arriving bool // It was imported, and its MX record has not led here yet. Until then, it is served like a send-only one.

	HasFilter   bool     // It is filtered, or was until it became send-only.
	FilterHosts []string // the MX hosts of that filter; nil while they are unknown

	Last LastMX
}

// SteadyAfter is how long an MX record must lead elsewhere before refusals count as over. Senders may remember the
// former record for about that long, and a record that flaps causes only one alert.
const SteadyAfter = time.Hour

// Follow takes a fresh answer into account. A domain that has moved gets its mail here while the answer leads here or to
// its old filter. Without addresses it does not, since all mail would bounce. An arriving domain gets its mail here for
// good with the first answer that leads here.
// lasting is as for Refusal.
func (r *Routing) Follow(mx MX, hasAddresses bool, lasting time.Duration, now time.Time) {
	if r.Last.Since.IsZero() || mx.Here != r.Last.Here || !mx.Here && !slices.Equal(mx.Hosts, r.Last.Hosts) {
		if r.Refusal(lasting, now) {
			r.Last.Unsteady = now
		}
		r.Last.Since = now
	}
	r.Last.MX, r.Last.Doubt = mx, Doubt{}
	if r.HasFilter && r.FilterHosts == nil && !mx.Here {
		r.FilterHosts = mx.Hosts
	}
	r.Leaving = r.Moved && hasAddresses && r.Arrives()
	r.Arriving = r.Arriving && !mx.Here
}

// IsFilter reports whether one of some hosts is the domain's present or former filter.
func (r *Routing) IsFilter(hosts []string) bool {
	return slices.ContainsFunc(hosts, func(host string) bool { return slices.Contains(r.FilterHosts, host) })
}

// Arrives reports whether the last answer brings the domain's mail to the cluster, directly or through its filter.
func (r *Routing) Arrives() bool { return r.Last.Here || r.IsFilter(r.Last.Hosts) }

// Refuses reports whether mail arrives, by the last answer, although the cluster does not accept it.
func (r *Routing) Refuses() bool {
	return r.SendOnly && !r.Leaving && r.Arrives() && !r.Last.Doubt.Missing
}

// Refusal reports whether Refuses deserves a warning: from when it has been true for the time lasting, until the answer
// has been steady again for SteadyAfter.
func (r *Routing) Refusal(lasting time.Duration, now time.Time) bool {
	if r.Refuses() && wait.Since(r.Last.Since, now) >= lasting {
		return true
	}
	return r.SendOnly && !r.Leaving && !r.Last.Unsteady.IsZero() && wait.Since(r.Last.Unsteady, now) < SteadyAfter
}

// Disagreement says how the last answer differs from the route, and what to do about it. detail is empty if it does
// not, or if there is no answer.
func (r *Routing) Disagreement() (detail, hint string) {
	if r.Last.Since.IsZero() || r.Last.Doubt.Missing {
		return "", ""
	}
	add := "iwx-mail domain add " + r.Domain
	record, hosts := "the MX record of "+r.Domain, strings.Join(r.Last.Hosts, ", ")
	switch {
	case r.SendOnly && r.Arrives():
		detail = record + " points to this cluster (" + hosts + "), "
		if !r.Last.Here {
			detail = record + " points to its old filter (" + hosts + "), "
		}
		hint = "name its provider: " + add + " --send-only --mx HOST\nor move its mail here: " + add
		if r.Leaving {
			return detail + "so its mail is still delivered here", hint
		}
		return detail + "but the domain is send-only, so its mail is deferred", hint
	case r.SendOnly:
		return "", ""
	case r.Arriving:
		return record + " still points to " + hosts + ", so mail from this cluster goes there",
			"point it to " + Host(r.Domain) + "\nif that host is a filter that delivers here: " + add + " --filter-from RANGE"
	case r.Filtered && r.Last.Here:
		return "mail bypasses the filter: " + record + " points to this cluster (" + hosts + ")",
			"name the filter: " + add + " --mx FILTER\nif it has no filter any more: " + add + " --local-mx"
	case r.Last.Others != nil:
		others := strings.Join(r.Last.Others.Hosts, ", ")
		return record + " also points to " + others + " with the same preference, so part of its mail goes there",
			"delete the MX record for " + others + "\nif its mailboxes are there, delete the cluster's instead, and run: " + add + " --send-only"
	case r.Arrives():
		return "", ""
	}
	const kept = ", but this cluster delivers its own mail for that domain here"
	hint = "if its mailboxes are elsewhere: " + add + " --send-only\n"
	switch {
	case len(r.Last.Hosts) == 0:
		return record + " says that it accepts no mail" + kept, hint + "to receive its mail here: " + add + " --local-mx"
	case r.Filtered:
		return record + " points to " + hosts + " instead of its filter (" + strings.Join(r.FilterHosts, ", ") + ")" + kept,
			hint + "if that is its filter now: " + add + " --mx HOST"
	}
	return record + " points elsewhere, to " + hosts + kept,
		hint + "if that is a filter: " + add + " --filter-from RANGE\nto move them here: point the MX record to " + Host(r.Domain)
}
