package backup

import (
	"slices"
	"time"

	"iwx/lib/archive"
	"iwx/lib/dns"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// This file decides whose a site, a database or a mail domain was at an earlier time. Its functions are pure.

// An identity is a site in one account. Domains and user names can pass to other customers, but the time at which a
// site was created cannot, and it survives a rename.
type identity struct {
	user    string
	created int64 // in nanoseconds
}

func identityOf(s *site.Site) identity { return identity{s.User, s.CreatedAt.UnixNano()} }

// in returns the site in a description, or nil if that has no such site or is nil itself.
func (id identity) in(a *archive.Account) *archive.Site {
	if a == nil || a.User != id.user {
		return nil
	}
	for i := range a.Sites {
		if a.Sites[i].Created.UnixNano() == id.created {
			return &a.Sites[i]
		}
	}
	return nil
}

// A tenure is the time that a site has spent in an account which it has left.
type tenure struct {
	identity
	origin
	next identity // what the site became
}

// history lists all changes of sites, the oldest first.
type history []state.SiteEvent

// moves returns the tenures that have ended with a split, the latest first. A domain that was deleted and then added for
// another user has not moved: that is another site.
func (h history) moves() (list []tenure) {
	last := map[string]state.SiteEvent{}
	for _, now := range h {
		before, known := last[now.Domain]
		last[now.Domain] = now
		if !known || before.Deleted || now.Deleted || before.User == now.User {
			continue
		}
		list = append(list, tenure{
			identity: identity{before.User, before.Created.UnixNano()},
			origin:   origin{dir: before.Dir, since: before.Created, until: now.At},
			next:     identity{now.User, now.Created.UnixNano()},
		})
	}
	slices.Reverse(list)
	return list
}

// tenures returns the earlier tenures of a site, the latest first.
func (h history) tenures(id identity) (list []tenure) {
	for _, t := range h.moves() {
		if t.next == id {
			list, id = append(list, t), t.identity
		}
	}
	return list
}

// departures returns the sites that a user had at some time, and that have moved to other accounts since.
func (h history) departures(user string, at time.Time) (list []identity) {
	for _, t := range h.moves() {
		if t.user == user && !at.Before(t.since) && at.Before(t.until) {
			list = append(list, t.identity)
		}
	}
	return list
}

// holderOf returns a site that had a database at some time, or nil.
func (h history) holderOf(database string, at time.Time) *state.SiteEvent {
	var holder *state.SiteEvent
	for i, event := range h {
		switch {
		case event.At.After(at):
		case !event.Deleted && slices.Contains(event.Databases, database):
			holder = &h[i]
		case holder != nil && holder.Domain == event.Domain:
			holder = nil
		}
	}
	return holder
}

// deletions returns the times at which an account gave up a database, or with "" any database, the latest first.
func (h history) deletions(uid uint32, database string) (times []time.Time) {
	last := map[string][]string{}
	for _, event := range h {
		if event.UID != uid || event.Deleted {
			delete(last, event.Domain)
			continue
		}
		for _, name := range last[event.Domain] {
			if (name == database || database == "") && !slices.Contains(event.Databases, name) {
				times = append(times, event.At)
			}
		}
		last[event.Domain] = event.Databases
	}
	slices.Reverse(times)
	return slices.CompactFunc(times, time.Time.Equal)
}

// isHeir reports whether the account with the present sites may have the mail that a described account had for a domain.
// It is either the same account, or has the site of that domain through a split.
func (h history) isHeir(present []*site.Site, then *archive.Account, domain string) bool {
	for _, s := range present {
		if identityOf(s).in(then) != nil {
			return true
		}
		for _, t := range h.tenures(identityOf(s)) {
			if described := t.in(then); described != nil && described == siteOfDomain(then, domain) {
				return true
			}
		}
	}
	return false
}

// hasLostMail reports whether a described account had the mail of a domain, and is another customer's than the account
// that has it now. present lists the sites of that.
func (h history) hasLostMail(then, now *archive.Account, present []*site.Site, domain string) bool {
	isDomain := func(d archive.MailDomain) bool { return d.Name == domain }
	had, has := lists.Find(then.MailDomains, isDomain), lists.Find(now.MailDomains, isDomain)
	if had == nil || then.User == "" {
		return false
	}
	if then.User == now.User && has != nil && has.Key == had.Key { // Mail can outlive all the sites of its account.
		return false
	}
	return !h.isHeir(present, then, domain)
}

// siteOfDomain returns the site with the closest name at or above a domain, or nil.
func siteOfDomain(a *archive.Account, domain string) (closest *archive.Site) {
	length := 0
	for i := range a.Sites {
		for _, name := range a.Sites[i].Names() {
			if dns.Within(domain, name) && len(name) > length {
				closest, length = &a.Sites[i], len(name)
			}
		}
	}
	return closest
}

// inherits reports whether a site has the snapshots of a deleted one with its domain. It does if it has the same user,
// unless that name was used again after the whole account had been purged.
func inherits(s *site.Site, former *state.FormerSite) bool {
	return former.User == s.User && (former.UID == s.UID || !former.WithAccount)
}

// chooseTenure returns the tenure whose snapshots a restore reads, or nil for the site's present account. own is the
// origin of that, and user is the value of --user.
func chooseTenure(tenures []tenure, own origin, user string, snapshots []snapshot.Snapshot) *tenure {
	if user == "" && len(own.own(snapshots)) > 0 {
		return nil
	}
	var named *tenure
	for i, t := range tenures {
		if user != "" && user != t.user {
			continue
		}
		if len(t.own(snapshots)) > 0 {
			return &tenures[i]
		}
		if user != "" { // The site gets nothing else of that account, even from a time at which it was not there.
			named = &tenures[i]
		}
	}
	return named
}
