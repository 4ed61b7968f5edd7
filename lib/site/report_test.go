package site

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func TestDigest(t *testing.T) {
	a := Spec{Site: Site{Domain: "a.example", Account: Account{User: "a", UID: 20000}}, VHost: "of a"}
	b := Spec{Site: Site{Domain: "b.example", Account: Account{User: "b", UID: 20001}}, VHost: "of b"}
	gone := Spec{Site: Site{Domain: "c.example"}, Deleted: true}
	is := Digest([]Spec{a, b})
	later := a
	later.CreatedAt, later.CreatedBy = time.Unix(1, 0), "somebody"
	for _, same := range [][]Spec{{b, a}, {b, gone, later}} {
		if Digest(same) != is {
			t.Errorf("the digest of %+v differs", same)
		}
	}
	seen := []string{is}
	for _, change := range []func(*Spec){
		func(s *Spec) { s.Domain = "d.example" }, func(s *Spec) { s.User = "d" }, func(s *Spec) { s.UID++ },
		func(s *Spec) { s.Shell = "/bin/sh" }, func(s *Spec) { s.Certificate = "cafe" },
		func(s *Spec) { s.Suspended = true }, func(s *Spec) { s.VHost = "other" }, func(s *Spec) { s.Deleted = true },
		func(s *Spec) { s.Keys = []string{} }, func(s *Spec) { s.Keys = []string{"ssh-ed25519 A"} },
	} {
		other := b
		change(&other)
		digest := Digest([]Spec{a, other})
		if slices.Contains(seen, digest) || len(digest) != 32 {
			t.Errorf("%+v has digest %q too", other, digest)
		}
		seen = append(seen, digest)
	}
}

func TestReportIsBounded(t *testing.T) {
	var r Report
	for range MaxDrifts + 3 {
		r.Add(Drift{Domain: "a.example", Description: strings.Repeat("ä", 10000)})
	}
	if len(r.Drifts) != MaxDrifts || r.More != 3 || r.Count() != MaxDrifts+3 || len(r.Drifts[0].Description) > 310 || !utf8.ValidString(r.Drifts[0].Description) {
		t.Errorf("%d faults of %d bytes, and %d more", len(r.Drifts), len(r.Drifts[0].Description), r.More)
	}
	r = Report{}
	r.Fail(errors.New("two\n lines"))
	if r.Error != "two lines" {
		t.Errorf("%q", r.Error)
	}
}
