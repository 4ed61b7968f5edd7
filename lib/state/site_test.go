package state_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
)

func aSite(domain, user string, uid uint32, aliases ...string) site.Spec {
	return site.Spec{Site: site.Site{Domain: domain, Aliases: aliases, Account: site.Account{User: user, UID: uid, Home: "/srv/iwx/home/" + user}}, VHost: "of " + domain}
}

func order() []state.Draft {
	return []state.Draft{{Kind: queue.KindCommand, Targets: queue.Targets{Scope: queue.ScopeBaseline}, Body: []byte("order")}}
}

func TestChangeSites(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	ctx := t.Context()
	if err := s.SaveSiteIntent(ctx, &site.Intent{Begun: []site.Begun{{Spec: aSite("example.org", "example", 20000), NewHome: true}}}); err != nil {
		t.Fatal(err)
	}
	if i, err := s.SiteIntent(ctx); err != nil || i == nil || len(i.Begun) != 1 || !i.Begun[0].NewHome {
		t.Fatalf("%+v, %v", i, err)
	}
	with := aSite("example.org", "example", 20000, "www.example.org")
	with.Certificate = "cafe"
	op, err := s.ChangeSites(ctx, &state.SiteChange{WebServer: "nginx", Specs: []site.Spec{with}, LastUID: 20000, Certificates: map[string][]byte{"cafe": []byte("pem"), "stray": []byte("pem")}, Drafts: order()})
	if err != nil || op.Seq != 1 {
		t.Fatalf("%v, %v", op, err)
	}
	if i, err := s.SiteIntent(ctx); err != nil || i != nil {
		t.Errorf("the intent is left: %+v, %v", i, err)
	}
	if row, err := s.SiteNamed(ctx, "www.example.org"); err != nil || row == nil || row.Domain != "example.org" || row.Seq != 1 || row.VHost != "of example.org" {
		t.Errorf("%+v, %v", row, err)
	}
	if here, err := s.SitesHere(ctx); err != nil || len(here) != 1 || here[0].WebServer != "nginx" || here[0].VHost != with.VHost {
		t.Errorf("%+v, %v", here, err)
	}
	if has, certificate, err := s.HasSites(ctx); err != nil || !has || !certificate {
		t.Errorf("%v, %v, %v", has, certificate, err)
	}
	if last, err := s.LastUID(ctx); err != nil || last != 20000 {
		t.Errorf("%d, %v", last, err)
	}
	if pem, err := s.SiteCertificate(ctx, "cafe"); err != nil || string(pem) != "pem" {
		t.Errorf("%q, %v", pem, err)
	}
	if pem, err := s.SiteCertificate(ctx, "stray"); err != nil || pem != nil {
		t.Errorf("a certificate that no site has is kept: %q, %v", pem, err)
	}
}

// TestSelectedSites: queries for a few sites find them, and a certificate goes with the last site that uses it.
func TestSelectedSites(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	ctx := t.Context()
	plain, a, b, auto := aSite("plain.org", "plain", 20000), aSite("a.org", "a", 20001), aSite("b.org", "b", 20002), aSite("auto.org", "auto", 20003)
	a.Certificate, b.Certificate, a.Crontab, auto.Challenges = "cafe", "cafe", "@daily true\n", "/srv/iwx/.acme-challenges"
	put := func(pems map[string][]byte, specs ...site.Spec) {
		t.Helper()
		if _, err := s.ChangeSites(ctx, &state.SiteChange{Specs: specs, Certificates: pems}); err != nil {
			t.Fatal(err)
		}
	}
	put(map[string][]byte{"cafe": []byte("pem")}, plain, a, b, auto)
	if rows, err := s.SecureSites(ctx); err != nil || len(rows) != 3 || rows[0].Domain != "a.org" || rows[1].Domain != "auto.org" || rows[2].Domain != "b.org" {
		t.Errorf("%+v, %v", rows, err)
	}
	if here, err := s.SitesWithJobs(ctx); err != nil || len(here) != 1 || here[0].Domain != "a.org" {
		t.Errorf("%+v, %v", here, err)
	}

	kept := func(want bool) {
		t.Helper()
		if pem, err := s.SiteCertificate(ctx, "cafe"); err != nil || (pem != nil) != want {
			t.Errorf("the certificate is kept: %v, %v", pem != nil, err)
		}
	}
	a.Certificate = ""
	put(nil, a)
	kept(true)
	if _, err := s.ChangeSites(ctx, &state.SiteChange{Ended: []string{"b.org"}}); err != nil {
		t.Fatal(err)
	}
	kept(false)
}

// TestSitesWithHolds checks that the query finds a site for each kind of job that an import holds, and no other site.
func TestSitesWithHolds(t *testing.T) {
	t.Parallel()
	store := newManager(t)
	specs := []site.Spec{
		aSite("crontab.org", "crontab", 20000),
		aSite("events.org", "events", 20001),
		aSite("own.org", "own", 20002),
		aSite("workers.org", "workers", 20003),
		aSite("plain.org", "plain", 20004),
	}
	specs[0].CrontabHeld = true
	specs[1].HeldEvents = []site.Event{{Database: "events", Name: "tick"}}
	specs[2].OwnCrontabHeld = true
	specs[3].HeldWorkers = []string{"queue"}
	if _, err := store.ChangeSites(t.Context(), &state.SiteChange{Specs: specs}); err != nil {
		t.Fatal(err)
	}

	rows, err := store.SitesWithHolds(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var domains []string
	for _, row := range rows {
		domains = append(domains, row.Domain)
	}
	want := []string{"crontab.org", "events.org", "own.org", "workers.org"}
	if !slices.Equal(domains, want) {
		t.Errorf("got %q, want %q", domains, want)
	}
}

func TestSiteNamesClash(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	ctx := t.Context()
	if _, err := s.ChangeSites(ctx, &state.SiteChange{Specs: []site.Spec{aSite("example.org", "example", 20000, "www.example.org")}}); err != nil {
		t.Fatal(err)
	}
	for _, clash := range []site.Spec{aSite("www.example.org", "www1", 20001), aSite("b.org", "b", 20001, "example.org"), aSite("c.org", "example", 20001), aSite("d.org", "d", 20000)} {
		_, err := s.ChangeSites(ctx, &state.SiteChange{Specs: []site.Spec{aSite("good.org", "good", 20009), clash}, Drafts: order()})
		if err == nil {
			t.Fatalf("%s was taken", clash.Domain)
		}
		if clash.UID != 20000 && clash.User != "example" && !strings.Contains(err.Error(), "already belongs to site example.org") {
			t.Error(err)
		}
	}
	if sites, err := s.Sites(ctx); err != nil || len(sites) != 1 {
		t.Errorf("%d sites, %v: a refused change left something", len(sites), err)
	}
	if head, err := s.Head(ctx); err != nil || head.Seq != 0 {
		t.Errorf("a refused change is in the log: %d, %v", head.Seq, err)
	}
}

func TestDeleteSite(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	ctx := t.Context()
	spec := aSite("example.org", "example", 20000)
	spec.Certificate = "cafe"
	change := func(c *state.SiteChange) {
		t.Helper()
		if _, err := s.ChangeSites(ctx, c); err != nil {
			t.Fatal(err)
		}
	}
	change(&state.SiteChange{Specs: []site.Spec{spec}, Certificates: map[string][]byte{"cafe": []byte("pem")}, Drafts: order()})
	spec.Deleted = true
	change(&state.SiteChange{Specs: []site.Spec{spec}, Purge: true, Drafts: order()})
	row, err := s.SiteNamed(ctx, "example.org")
	if err != nil || row == nil || !row.Deleted || !row.Purge || row.Seq != 2 {
		t.Fatalf("%+v, %v", row, err)
	}
	if here, err := s.SitesHere(ctx); err != nil || len(here) != 1 || here[0].Deleted {
		t.Errorf("the manager let go before the nodes: %+v, %v", here, err)
	}
	change(&state.SiteChange{Ended: []string{"example.org"}})
	if row, err := s.SiteNamed(ctx, "example.org"); err != nil || row != nil {
		t.Errorf("%+v, %v", row, err)
	}
	if here, err := s.SitesHere(ctx); err != nil || len(here) != 0 {
		t.Errorf("%+v, %v", here, err)
	}
	if pem, err := s.SiteCertificate(ctx, "cafe"); err != nil || pem != nil {
		t.Errorf("%q, %v", pem, err)
	}
	for _, former := range []bool{true, false} {
		if uids, err := s.FormerUIDs(ctx); err != nil || uids[20000] != former {
			t.Errorf("%v, %v", uids, err)
		}
		if err := s.FreeUIDs(ctx, []uint32{20000}); err != nil {
			t.Error(err)
		}
	}
}

func TestSitesApplied(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	ctx := t.Context()
	at := time.UnixMilli(1000)
	op := state.SiteOp{WebServer: "apache2", Op: queue.OpID{Epoch: 1, Seq: 7}, Specs: []site.Spec{aSite("a.org", "a", 20000), aSite("b.org", "b", 20001)}, At: at}
	for range 2 {
		if err := s.SitesApplied(ctx, &op); err != nil {
			t.Fatal(err)
		}
	}
	if done, err := s.OpDone(ctx, op.Op, op.Digest); err != nil || !done {
		t.Errorf("%v, %v", done, err)
	}
	op.Specs[0].Deleted = true
	if err := s.SitesApplied(ctx, &op); err != nil {
		t.Fatal(err)
	}
	if here, err := s.SitesHere(ctx); err != nil || len(here) != 1 || here[0].Domain != "b.org" || here[0].WebServer != "apache2" {
		t.Errorf("%+v, %v", here, err)
	}
}

// TestNamesHere: the names, UIDs and certificates of this server's sites are those of their specs.
func TestNamesHere(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	if sites, err := s.NamesHere(t.Context()); err != nil || len(sites) != 0 {
		t.Errorf("without sites: %v, %v", sites, err)
	}
	specs := []site.Spec{aSite("a.example", "a", 20000), aSite("b.example", "b", 20001, "*.b.example", "xn--bcher-kva.example"), aSite("c.example", "c", 20002)}
	specs[1].Certificate = "cafe"
	if _, err := s.ChangeSites(t.Context(), &state.SiteChange{Specs: specs}); err != nil {
		t.Fatal(err)
	}
	sites, err := s.NamesHere(t.Context())
	if err != nil || len(sites) != len(specs) {
		t.Fatalf("%v, %v", sites, err)
	}
	for _, want := range specs {
		if !slices.ContainsFunc(sites, func(s site.Spec) bool {
			return slices.Equal(s.Names(), want.Names()) && s.UID == want.UID && s.Certificate == want.Certificate
		}) {
			t.Errorf("%s is not in %v", want.Domain, sites)
		}
	}
}
