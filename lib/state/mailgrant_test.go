package state_test

import (
	"fmt"
	"testing"
	"time"

	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/state"
)

func changeSites(t *testing.T, s *state.Store, change state.SiteChange) state.SiteChange {
	t.Helper()
	change.Drafts = order()
	if _, err := s.ChangeSites(t.Context(), &change); err != nil {
		t.Fatal(err)
	}
	return change
}

func withSites(specs ...site.Spec) state.SiteChange { return state.SiteChange{Specs: specs} }

func beingDeleted(spec site.Spec) site.Spec {
	spec.Deleted = true
	return spec
}

func TestMailGrantsEnd(t *testing.T) {
	t.Parallel()
	owner, agency, second := aSite("a.org", "ann", 20000), aSite("b.org", "agency", 20001), aSite("c.org", "agency", 20001)
	for _, test := range []struct {
		name   string
		change state.SiteChange
		want   string
	}{
		{"the owner's site changes", withSites(owner), "[a.org x.org]"},
		{"the owner keeps the mail without a site", state.SiteChange{Ended: []string{"a.org"}}, "[a.org x.org]"},
		{"one of the holder's sites is deleted", withSites(beingDeleted(second)), "[a.org x.org]"},
		{"all of them are", withSites(beingDeleted(agency), beingDeleted(second)), "[]"},
		{"the domain is assigned", state.SiteChange{Assigned: map[string]string{"a.org": "bob"}}, "[x.org]"},
		{"its owner is deleted", state.SiteChange{Ended: []string{"a.org"}, DeletedAccounts: []string{"ann"}}, "[x.org]"},
		{"a customer takes a domain without an owner", withSites(aSite("x.org", "bob", 20002)), "[a.org]"},
	} {
		s := newManager(t)
		if err := s.AddMailDomain(t.Context(), "a.org", "key", mail.Route{}); err != nil {
			t.Fatal(err)
		}
		start := withSites(owner, agency, second)
		start.MailGrants = map[string][]string{"agency": {"x.org", "a.org"}}
		changeSites(t, s, start)
		ended := changeSites(t, s, test.change).EndedGrants
		grants, err := s.MailGrants(t.Context())
		if err != nil || fmt.Sprint(grants["agency"]) != test.want || len(ended)+len(grants["agency"]) != 2 {
			t.Errorf("%s: got %v, want %s; ended %v: %v", test.name, grants, test.want, ended, err)
		}
	}
}

// TestMailSites: the mail servers learn at once that a site is suspended or deleted, and when its user passes to another.
func TestMailSites(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	if err := s.AddMailDomain(t.Context(), "mail.org", "key", mail.Route{}); err != nil {
		t.Fatal(err)
	}
	revision := ""
	step := func(name string, change state.SiteChange, want string) {
		t.Helper()
		changeSites(t, s, change)
		d, err := s.Mail(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(d.Sites, d.FormerUsers, d.ReusedUsers); got != want || d.Revision == revision {
			t.Errorf("%s: got %s, want %s; the revision went from %s to %s", name, got, want, revision, d.Revision)
		}
		revision = d.Revision
	}
	first := aSite("a.org", "ann", 20000)
	first.CreatedAt = time.Unix(100, 0).UTC()
	suspended, again, successor := first, first, aSite("b.org", "ann", 20000)
	suspended.Suspended = true
	again.CreatedAt = time.Unix(200, 0).UTC()
	successor.CreatedAt = time.Unix(300, 700_000_000).UTC()
	end := state.SiteChange{Ended: []string{"a.org"}}

	step("add", withSites(first), "[{a.org 20000 0 [] false 0}] map[] []")
	step("suspend", withSites(suspended), "[{a.org 20000 0 [] true 0}] map[] []")
	step("begin to delete", withSites(beingDeleted(suspended)), "[] map[20000:ann] []")
	step("delete", end, "[] map[20000:ann] []")
	step("add again", withSites(again), "[{a.org 20000 0 [] false 200}] map[20000:ann] []")
	step("delete again", end, "[] map[20000:ann] []")
	step("another customer", withSites(successor), "[{b.org 20000 0 [] false 300}] map[20000:ann] [ann]")
}

func TestMailGrantEndsWithItsMailDomain(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	if err := s.AddMailDomain(t.Context(), "a.org", "key", mail.Route{}); err != nil {
		t.Fatal(err)
	}
	start := withSites(aSite("b.org", "agency", 20001))
	start.MailGrants = map[string][]string{"agency": {"a.org"}}
	changeSites(t, s, start)
	changeSites(t, s, state.SiteChange{DeletedMail: []string{"a.org"}})
	if grants, err := s.MailGrants(t.Context()); err != nil || len(grants) != 0 {
		t.Errorf("got %v: %v", grants, err)
	}
}
