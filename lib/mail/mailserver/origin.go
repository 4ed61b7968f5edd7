package mailserver

import (
	"cmp"
	"strings"
	"time"

	"iwx/lib/mail"
)

// A message can enter several queues: on a node, before and behind the filter, in the second pass, and for a forward.
// Each of these arrivals is recorded twice, in the header and in the log. Both records are read into a trail, from which
// whose tells the owner.
//
// The filter has to identify the sender anyway, and only it sees the certificate of a node. So it records its verdict
// in verdictHeader, which Postfix logs, and that is final. Only a message that has no verdict belongs to the login or UID
// that Postfix has recorded. It has yet to reach the filter, or it passed without the filter or under an earlier version.

// verdictHeader has "sent:" and the owner, who may be "", or else the account whose filter has redirected the message.
// policy.lua puts it above the Received line of its arrival, where no sender can write.
const verdictHeader = "X-Iwx-By"

// arrival is the cluster's own record of how a message has entered one queue.
type arrival struct {
	at        time.Time
	submitter string // the login or UID, if the message has entered the cluster here
	verdict   string // the value of verdictHeader
}

// Origin says whose a message is.
type Origin struct {
	Owner     string    // the account or UID that has sent or redirected it, under its name at that time; "" for inbound mail
	Submitted time.Time // zero if it is unknown

	redirected bool // by the owner's filter
}

// whose returns the origin of a message from its arrivals, the latest first.
func whose(trail []arrival) Origin {
	if len(trail) == 0 {
		return Origin{}
	}
	first := trail[len(trail)-1]
	for _, step := range trail {
		if step.verdict != "" {
			owner, sent := strings.CutPrefix(step.verdict, "sent:")
			return Origin{Owner: owner, Submitted: first.at, redirected: !sent}
		}
	}
	return Origin{Owner: strings.ToLower(first.submitter), Submitted: first.at}
}

// Origin returns whose the message is.
func (w *Waiting) Origin() Origin {
	return Origin{Owner: w.Owner, Submitted: cmp.Or(w.Submitted, w.Since)}
}

// Origin returns whose the message is.
func (d *Delivery) Origin() Origin {
	return Origin{Owner: d.Owner, Submitted: cmp.Or(d.Submitted, d.At)}
}

// predates reports whether the message was submitted before a Unix time.
func (o Origin) predates(since int64) bool { return o.Submitted.Unix() < since }

// Site returns the present site whose user has submitted the message, or nil.
func (o Origin) Site(d *mail.Directory) *mail.Site {
	site := d.SiteOf(o.Owner)
	if site == nil || o.predates(site.Since) {
		return nil
	}
	return site
}

// Name returns the owner as the administrator names it today: a site by its domain, and an account by its present
// address. A deleted site has only its UID.
func (o Origin) Name(d *mail.Directory) string {
	if site := o.Site(d); site != nil {
		return site.Domain
	}
	return d.Successor(o.Owner)
}
