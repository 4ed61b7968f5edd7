package state_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
)

// TestACMEDue: there is something to do for a site that was never tried, whose names have changed, that does
// not have the certificate issued for it, or when it is time.
func TestACMEDue(t *testing.T) {
	s := newManager(t)
	now := time.UnixMilli(1_800_000_000_000)
	put := func(domain, certificate string, aliases ...string) {
		t.Helper()
		one := site.Site{Domain: domain, Aliases: aliases, Account: site.Account{User: domain}, Certificate: certificate, Challenges: "/srv/iwx/.acme-challenges"}
		one.UID = uint32(20000 + len(domain))
		if domain == "file.example" {
			one.Challenges = ""
		}
		if _, err := s.ChangeSites(t.Context(), &state.SiteChange{Specs: []site.Spec{{Site: one}}}); err != nil {
			t.Fatal(err)
		}
	}
	save := func(c state.ACMECertificate) {
		t.Helper()
		if err := s.SaveACMECertificate(t.Context(), &c); err != nil {
			t.Fatal(err)
		}
	}
	due := func(want ...string) {
		t.Helper()
		got, err := s.ACMEDue(t.Context(), "", now)
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("due are %q (%v), want %q", got, err, want)
		}
		next, some, err := s.ACMENext(t.Context(), "", now)
		if err != nil || !some || next.After(now) == (len(want) > 0) {
			t.Errorf("next at %v, %v, %v", next, some, err)
		}
	}
	if _, some, err := s.ACMENext(t.Context(), "", now); some || err != nil {
		t.Errorf("something is due without a site: %v", err)
	}
	put("file.example", "")
	put("a.example", "")
	due("a.example")
	later := now.Add(time.Hour)
	save(state.ACMECertificate{Domain: "a.example", Digest: "x", PEM: []byte("x"), Next: later})
	due("a.example") // issued, and not the site's yet
	put("a.example", "x")
	due()
	put("a.example", "x", "www.a.example")
	due("a.example")
	save(state.ACMECertificate{Domain: "a.example", Aliases: []string{"www.a.example"}, Digest: "x", PEM: []byte("x"), Next: later, Failures: 1, Error: "no"})
	due()
	now = later
	due("a.example")
	save(state.ACMECertificate{Domain: "a.example", Aliases: []string{"www.a.example"}, Digest: "x", PEM: []byte("x"), Next: now.AddDate(9, 0, 0)})
	due("a.example") // the clock was wrong
	if got, err := s.ACMECertificate(t.Context(), "a.example"); err != nil || !slices.Equal(got.Aliases, []string{"www.a.example"}) {
		t.Errorf("read %+v, %v", got, err)
	}
	save(state.ACMECertificate{Domain: "gone.example"}) // deleted meanwhile
	due("a.example")

	// A killed process has left a record for a site that has no authority any more.
	save(state.ACMECertificate{Domain: "a.example", Aliases: []string{"www.a.example"}, Digest: "x", PEM: []byte("x"), Next: now.Add(time.Hour)})
	due()
	before, _ := revision(t, s)
	if err := s.AddACMERecord(t.Context(), "file.example", "_acme-challenge.file.example", "text"); err != nil {
		t.Fatal(err)
	}
	due("file.example")
	if some, err := s.DeleteACMERecords(t.Context(), "file.example"); err != nil || !some {
		t.Errorf("no record is deleted: %v", err)
	}
	if some, err := s.DeleteACMERecords(t.Context(), "file.example"); err != nil || some {
		t.Errorf("a record is deleted twice: %v", err)
	}
	due()
	if after, _ := revision(t, s); after != before+2 {
		t.Errorf("the revision of the zones went from %d to %d", before, after)
	}
	if _, err := s.ChangeSites(t.Context(), &state.SiteChange{Ended: []string{"a.example"}}); err != nil {
		t.Fatal(err)
	}
	if all, err := s.ACMECertificates(t.Context()); err != nil || len(all) != 0 {
		t.Errorf("left over: %v, %v", all, err)
	}
}

// TestACMELooks: asking the authority every few hours whether it is time to renew adds nothing to the log,
// which has all certificates.
func TestACMELooks(t *testing.T) {
	s := newManager(t)
	one := site.Site{Domain: "a.example", Account: site.Account{User: "a", UID: 20000}, Challenges: "/srv/iwx/.acme-challenges"}
	if _, err := s.ChangeSites(t.Context(), &state.SiteChange{Specs: []site.Spec{{Site: one}}}); err != nil {
		t.Fatal(err)
	}
	if err := s.BeginChanges(t.Context(), make([]byte, queue.DataKeySize), []byte("sealed"), ""); err != nil {
		t.Fatal(err)
	}
	save := func(c state.ACMECertificate) (records uint64) {
		t.Helper()
		before, err := s.Head(t.Context())
		if err == nil {
			err = s.SaveACMECertificate(t.Context(), &c)
		}
		after, failed := s.Head(t.Context())
		if err = errors.Join(err, failed); err != nil {
			t.Fatal(err)
		}
		if got, err := s.ACMECertificate(t.Context(), "a.example"); err != nil || !got.Next.Equal(c.Next) {
			t.Errorf("the next look is at %v (%v), want %v", got.Next, err, c.Next)
		}
		return after.Seq - before.Seq
	}
	c := state.ACMECertificate{Domain: "a.example", Digest: "x", PEM: []byte("x"), Next: time.UnixMilli(1_800_000_000_000)}
	if n := save(c); n != 1 {
		t.Errorf("a new certificate adds %d records", n)
	}
	c.Next = c.Next.Add(6 * time.Hour)
	if n := save(c); n != 0 {
		t.Errorf("a look adds %d records", n)
	}
	c.Failures, c.Error = 1, "no"
	if n := save(c); n != 1 {
		t.Errorf("a failure adds %d records", n)
	}
}

func TestACMEAccount(t *testing.T) {
	s := newManager(t)
	newKey := func() ([]byte, error) { return []byte("key"), nil }
	if key, url, err := s.ACMEAccount(t.Context(), "https://a/dir", newKey); string(key) != "key" || url != "" || err != nil {
		t.Errorf("%q, %q, %v", key, url, err)
	}
	if err := s.SaveACMEAccount(t.Context(), "https://a/dir", "https://a/1"); err != nil {
		t.Fatal(err)
	}
	if key, url, err := s.ACMEAccount(t.Context(), "https://a/dir", nil); string(key) != "key" || url != "https://a/1" || err != nil {
		t.Errorf("%q, %q, %v", key, url, err)
	}
}
