package mailserver

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/mail"
	"iwx/lib/site/weblog"
)

// Search selects the deliveries that concern an address or a domain.
type Search weblog.MailSearch

// NewSearch returns the search for a parsed address or domain, or for all mail if name is "". It carries what it needs of
// the directory, so that every server can apply it.
func NewSearch(d *mail.Directory, name string) *Search {
	s := &Search{Name: name}
	if name == "" {
		return s
	}
	for _, site := range d.Sites {
		if site.Domain == name || slices.Contains(site.Others, name) {
			s.UID = fmt.Sprint(site.UID)
		}
	}
	d = &mail.Directory{Addresses: mail.Expand(d.Addresses)}
	sources, targets := map[string][]string{}, map[string][]string{}
	for _, a := range d.Addresses {
		for _, to := range a.Targets() {
			to = mail.Base(to)
			sources[to], targets[a.Name] = append(sources[to], a.Name), append(targets[a.Name], to)
		}
	}
	s.Sources, s.Targets = s.reach(sources), s.reach(targets)
	for _, a := range d.Addresses {
		if !s.Sources[a.Name] && s.Sources["@"+mail.Domain(a.Name)] {
			s.Sources[a.Name] = false
		}
		if slices.Equal(a.To, []string{name}) {
			s.Former = append(s.Former, a.Name)
		}
	}
	return s
}

// reach returns the other addresses to which a chain of steps leads from the wanted ones.
func (s *Search) reach(steps map[string][]string) map[string]bool {
	found := map[string]bool{}
	var visit func(string)
	visit = func(address string) {
		for _, next := range steps[address] {
			if !found[next] && !s.is(next) {
				found[next] = true
				visit(next)
			}
		}
	}
	for address := range steps {
		if s.is(address) {
			visit(address)
		}
	}
	return found
}

// is reports whether an address is the wanted one, one of its subaddresses, or in the wanted domain.
func (s *Search) is(address string) bool {
	return strings.EqualFold(address, s.Name) || mail.Base(address) == s.Name || strings.EqualFold(mail.Domain(address), s.Name)
}

// leadsHere reports whether another address passes its mail on to a wanted one.
func (s *Search) leadsHere(address string) bool {
	address = mail.Base(address)
	if leads, known := s.Sources[address]; known {
		return leads
	}
	return s.Sources["@"+mail.Domain(address)]
}

// Matches reports whether a delivery is wanted. Of the copies that a shared alias makes, those for others are not.
func (s *Search) Matches(d *Delivery) bool {
	return s.Name == "" || s.UID != "" && d.Owner == s.UID ||
		slices.ContainsFunc([]string{d.From, d.To, d.Recipient, d.Final, d.Via, d.Owner}, s.is) ||
		slices.Contains(s.Former, d.Account) || slices.Contains(s.Former, d.Owner) ||
		d.Account == "" && s.leadsHere(d.Final) ||
		s.leadsHere(d.Recipient) && (s.Targets[d.Account] || s.Targets[d.Via])
}
