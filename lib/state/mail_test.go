package state_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
)

// TestMail: each change gives the mail another revision, also that of a certificate; a failed one gives none.
func TestMail(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	put := func(a *mail.Address) func(context.Context) error {
		return func(ctx context.Context) error {
			return s.ChangeMailAddress(ctx, "ann@example.org", func(*mail.Address) (*mail.Address, error) { return a, nil })
		}
	}
	secured := aSite("example.org", "a", 20000, "mail.example.org")
	secured.Certificate = "cafe"
	last, _, err := s.MailRevision(t.Context())
	if err != nil || last != "" {
		t.Fatalf("%q, %v", last, err)
	}
	for _, step := range []struct {
		name    string
		do      func(context.Context) error
		changes bool
	}{
		{"an address without its domain", put(&mail.Address{Name: "ann@example.org", Hash: "x"}), false},
		{"a domain", func(ctx context.Context) error { return s.AddMailDomain(ctx, "example.org", "key", mail.Route{}) }, true},
		{"an account", put(&mail.Address{Name: "ann@example.org", Hash: "x"}), true},
		{"a refused change", func(ctx context.Context) error {
			return s.ChangeMailAddress(ctx, "ann@example.org", func(*mail.Address) (*mail.Address, error) { return nil, errors.New("no") })
		}, false},
		{"a certificate", func(ctx context.Context) error {
			_, err := s.ChangeSites(ctx, &state.SiteChange{Specs: []site.Spec{secured}, WebServer: "nginx", Certificates: map[string][]byte{"cafe": []byte("pem")}})
			return err
		}, true},
	} {
		err := step.do(t.Context())
		now, _, failed := s.MailRevision(t.Context())
		if failed != nil || (now != last) != step.changes || (err == nil) != step.changes {
			t.Errorf("%s: revision %q after %q, %v, %v", step.name, now, last, err, failed)
		}
		last = now
	}
	d, err := s.Mail(t.Context())
	if err != nil || d.Revision != last || len(d.Domains) != 1 || len(d.Addresses) != 1 || string(d.Certificates["mail.example.org"]) != "pem" || d.Keys["example.org"] != "key" || fmt.Sprint(d.Senders) != "map[a:[example.org mail.example.org]]" {
		t.Errorf("%+v, %v", d, err)
	}
	if err := s.AddMailDomain(t.Context(), "example.org", "another key", mail.Route{SendOnly: true}); err != nil {
		t.Fatal(err)
	}
	if d, err = s.Mail(t.Context()); err != nil || !d.IsLeaving("example.org") || d.SendOnly != nil {
		t.Errorf("before its MX record has changed: %+v, %v", d, err)
	}
	if _, _, err := s.ChangeMailRouting(t.Context(), "example.org", func(r *mail.Routing, _ bool) { r.Leaving = false }); err != nil {
		t.Fatal(err)
	}
	d, err = s.Mail(t.Context())
	if err != nil || d.Revision == last || len(d.Domains) != 0 || fmt.Sprint(d.SendOnly) != "[example.org]" || len(d.Addresses) != 1 || d.Keys["example.org"] != "key" || d.AlertOnly {
		t.Errorf("send-only: %+v, %v", d, err)
	}
	if err := s.DeleteMailDomain(t.Context(), "example.org"); err != nil {
		t.Fatal(err)
	}
	if d, err := s.Mail(t.Context()); err != nil || d.Revision != "" || len(d.Domains)+len(d.Addresses) != 0 {
		t.Errorf("after its domain is gone: %+v, %v", d, err)
	}
}

// TestMailRoutes: a route is stored as it is given, and a domain waits for its MX record only if its mailboxes were here.
func TestMailRoutes(t *testing.T) {
	s, ctx := newManager(t), t.Context()
	elsewhere, filtered := mail.Route{SendOnly: true}, mail.Route{Filtered: true, FilterFrom: []string{"192.0.2.0/24"}}
	step := func(route mail.Route, leaving bool) {
		t.Helper()
		if err := s.AddMailDomain(ctx, "a.org", "key", route); err != nil {
			t.Fatal(err)
		}
		d, err := s.Mail(ctx)
		if err != nil || !d.Routes["a.org"].Equal(route) || d.IsLeaving("a.org") != leaving {
			t.Fatalf("after %+v: %+v, %v", route, d, err)
		}
		if hosted, _, err := s.HostedMail(ctx); err != nil || !hosted[0].Route.Equal(route) {
			t.Fatalf("after %+v: %+v, %v", route, hosted, err)
		}
	}
	step(mail.Route{}, false)
	step(elsewhere, false) // It has no addresses.
	alias := &mail.Address{Name: "info@a.org", To: []string{"x@b.org"}}
	if err := s.ChangeMailAddress(ctx, alias.Name, func(*mail.Address) (*mail.Address, error) { return alias, nil }); err != nil {
		t.Fatal(err)
	}
	step(elsewhere, false)
	step(mail.Route{Filtered: true}, false)
	step(filtered, false)
	step(elsewhere, true)
	step(elsewhere, true)
	step(mail.Route{}, false)
}

// TestMailWildcardCertificate: the certificate of the domain's site serves mail.DOMAIN if it is valid for that name,
// even though the site does not have the name. Otherwise it is served under its own names.
func TestMailWildcardCertificate(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	for i, names := range [][]string{{"example.org", "*.example.org"}, {"example.net", "www.example.net"}} {
		pair, err := vhost.SelfSigned(names, time.Unix(0, 0), time.Unix(1<<32, 0))
		if err != nil {
			t.Fatal(err)
		}
		spec := aSite(names[0], fmt.Sprint("u", i), uint32(20000+i))
		spec.Certificate = site.PairDigest(pair)
		_, err = s.ChangeSites(t.Context(), &state.SiteChange{Specs: []site.Spec{spec}, WebServer: "nginx", Certificates: map[string][]byte{spec.Certificate: pair}})
		if err := errors.Join(err, s.AddMailDomain(t.Context(), names[0], "key", mail.Route{})); err != nil {
			t.Fatal(err)
		}
	}
	if _, hosts, err := s.MailRevision(t.Context()); err != nil || fmt.Sprint(hosts) != "[example.net mail.example.org]" {
		t.Errorf("%v, %v", hosts, err)
	}
}
