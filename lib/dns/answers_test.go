package dns_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"iwx/lib/dns"
	"iwx/lib/sys/lists"
)

const bothFamilies = "192.0.2.80 2001:db8::80"

// inEachKind runs a test in a site's zone, an imported one and one that has outlived its site.
func inEachKind(t *testing.T, test func(w *world)) {
	for _, kind := range []string{"site", "imported", "kept"} {
		t.Run(kind, func(t *testing.T) {
			w := newWorld(t, kind != "site")
			w.zone.Kept, w.zone.IsSite = kind == "kept", kind == "imported"
			test(w)
		})
	}
}

func TestOneRuleForEachName(t *testing.T) {
	for _, tt := range []struct{ commands, name, want, finding string }{
		{"host shop", "shop", bothFamilies, ""},
		{"host shop|edit shop A 203.0.113.9", "shop", "203.0.113.9", dns.Pinned},
		{"add shop A 203.0.113.9|host shop", "shop", "203.0.113.9", dns.Pinned},
		{"add shop AAAA 2001:db8::9|host shop", "shop", "2001:db8::9", dns.Pinned},
		{"host shop|all-ttl|edit shop A 203.0.113.9", "shop", "203.0.113.9", dns.Pinned},
		{"web 192.0.2.80|host shop|edit shop A 203.0.113.9|web 192.0.2.80,2001:db8::80", "shop", "203.0.113.9", dns.Pinned},
		{"host shop|edit shop A 203.0.113.9|delete shop", "shop", bothFamilies, ""},
		{"host shop|edit shop A 203.0.113.9|reset shop A", "shop", bothFamilies, ""},
		{"host shop|add shop A 203.0.113.9", "shop", "192.0.2.80 203.0.113.9 2001:db8::80", dns.PartlyHere},
		{"host shop|add shop A 203.0.113.9|edit shop A 203.0.113.9", "shop", "203.0.113.9", dns.Pinned},
		{"host shop|delete shop AAAA", "shop", "192.0.2.80", ""},
		{"host shop|delete shop A", "shop", "2001:db8::80", dns.PartlyHere},
		{"host shop|delete shop", "shop", "", dns.Nowhere},
		{"web 192.0.2.80|host shop|delete shop A|web 192.0.2.80,2001:db8::80", "shop", "", dns.Nowhere},
		{"host shop|delete shop|reset shop A", "shop", bothFamilies, ""},
		{"host shop|add shop CNAME cdn.example.net.", "shop", "outside", dns.Elsewhere},
		{"host shop|delete shop|add shop CNAME cdn.example.net.|delete shop CNAME", "shop", bothFamilies, ""},
		{"host shop|add shop CNAME gone.example.org.", "shop", "", dns.Nowhere},
		{"add eu NS ns.example.net.|host shop.eu", "shop.eu", "outside", dns.Elsewhere},

		{"host *|mail-at news", "news", bothFamilies, ""},
		{"host *|mail-at news", "daily.news", bothFamilies, ""},
		{`host *|add news TXT "token"`, "news", bothFamilies, ""},
		{"host *|host test.news", "news", bothFamilies, ""},
		{`host *|add _acme.a.news TXT "token"`, "a.news", bothFamilies, ""},
		{"host *|edit * A 203.0.113.9|mail-at news", "news", "203.0.113.9", dns.Pinned},
		{"host *|add news A 203.0.113.9", "news", "203.0.113.9", ""},
		{`host *|add news TXT "token"|add news A 203.0.113.9`, "news", "203.0.113.9", ""},
		{"host *|mail-at news|all-ttl|add news AAAA 2001:db8::9", "news", "2001:db8::9", ""},
		{"host *|mail-at news|add news A 203.0.113.9|add news A 203.0.113.10", "news", "203.0.113.9 203.0.113.10", ""},
		{"host *|mail-at news|add news A 203.0.113.9|delete news A", "news", bothFamilies, ""},
		{"add * A 203.0.113.7|mail-at news|add news A 203.0.113.9", "news", "203.0.113.9", ""},
		{"host *|mail-at news|delete news A|delete news AAAA", "news", "", dns.Nowhere},
		{"add * A 203.0.113.9|mail-at news", "news", "203.0.113.9", ""},
		{`add * A 203.0.113.9|add news TXT "token"`, "news", "", ""},
		{"host shop|add * CNAME shop.example.org.|mail-at news", "news", bothFamilies, ""},
		{"add * CNAME cdn.example.net.|host test.news", "news", "outside", ""},
		{"add * CNAME cdn.example.net.|mail-at news", "news", "", dns.Nowhere},
	} {
		inEachKind(t, func(w *world) {
			w.play(tt.commands)
			found := lists.Filter(w.review(), dns.Finding.IsAboutAddress)
			kinds := lists.Join(found, ",", func(f dns.Finding) string { return f.Kind })
			if got := w.resolve(tt.name); got != tt.want || kinds != tt.finding {
				w.Errorf("%s: %s leads to %q with %v, want %q with %q", tt.commands, tt.name, got, found, tt.want, tt.finding)
			}
			for _, f := range found {
				if !strings.Contains(f.Hint, "iwx-dns ") {
					w.Errorf("%s: no command in %v", tt.commands, f)
				}
			}
		})
	}
}

func TestRecordBesideTheTemplatesCNAME(t *testing.T) {
	w := newWorld(t, false)
	w.cluster.Template = "{{range .Web}}@ {{.Type}} {{.Addr}}\n{{end}}www CNAME @\n"
	w.play(`host www|add www TXT "token"`)
	if got := w.resolve("www"); got != bothFamilies {
		t.Errorf("www leads to %q", got)
	}
	earlier := *w
	earlier.zone.Upgrade(w.cluster)
	if got := earlier.resolve("www"); got != "" || !strings.Contains(earlier.findings(), "iwx-dns reset example.org www A") {
		t.Errorf("after an upgrade, www leads to %q, with %s", got, earlier.findings())
	}
	w.play("delete www TXT")
	if !slices.Contains(w.served(), "www.example.org CNAME example.org.") || len(w.zone.Sets) != 0 {
		t.Error(w.served(), w.zone.Sets)
	}
}

func TestRemovalsAreListed(t *testing.T) {
	w := newWorld(t, false)
	w.play(`mail|delete www|add @ TXT "token"|delete @ TXT "v=spf1 mx ~all"`)
	got := lists.Join(w.zone.Removals(), ", ", func(s dns.Set) string { return fmt.Sprint(s.Name, " ", s.Type, s.Data) })
	if want := "@ TXT[v=spf1], www A[], www AAAA[]"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestAddressThatWasGivenUp(t *testing.T) {
	w := newWorld(t, false)
	w.play("add webmail A 192.0.2.80|host shop|add shop CNAME webmail.example.org.")
	before := w.review()
	w.cluster.GivenUp = addrs("192.0.2.80")
	w.play("web 192.0.2.81")
	worse := dns.Worse(before, w.review())
	if len(before) != 0 || len(worse) != 2 || worse[1].Kind != dns.FormerAddress || worse[1].Hint != "iwx-dns edit example.org webmail A 192.0.2.81" {
		t.Errorf("before: %v\nworse: %v", before, worse)
	}
}

func TestSPFRecordWithAnAddressThatWasGivenUp(t *testing.T) {
	for _, first := range []string{"host shop", "mail"} {
		w := newWorld(t, false)
		w.play(first + `|move 192.0.2.8|add @ TXT "v=spf1 ip4:192.0.2.80 +ip4:192.0.2.8 include:example.net -all"`)
		before := w.review()
		w.cluster.GivenUp, w.cluster.Managers.Present = addrs("192.0.2.8"), addrs("192.0.2.9")
		w.play("move 192.0.2.9")
		worse := dns.Worse(before, w.review())
		const hint = `iwx-dns edit example.org @ TXT '"v=spf1 ip4:192.0.2.80 ip4:192.0.2.9 include:example.net -all"'`
		if len(before) != 0 || len(worse) != 1 || worse[0].Hint != hint {
			t.Errorf("%s:\nbefore: %v\nworse: %v", first, before, worse)
		}
	}
}

func TestHintNamesTheWildcardThatHasTheAddress(t *testing.T) {
	w := newWorld(t, false)
	w.play("host *|host shop|add shop CNAME any.example.org.|add * A 203.0.113.9")
	found := w.review()
	isRight := func(f dns.Finding) bool {
		return strings.HasSuffix(f.Hint, "iwx-dns edit example.org '*' A 203.0.113.9")
	}
	if len(lists.Filter(found, isRight)) != 2 {
		t.Error(found)
	}
}

func TestImportedAddressIgnoresTheTTLOfAFormerName(t *testing.T) {
	w := newWorld(t, false)
	w.play("host *|host shop|all-ttl")
	w.zone.Hosts = []string{"*"}
	if err := w.zone.Replace(w.cluster, w.parse(w.zoneFile()+"shop 60 A 203.0.113.9\n").Sets); err != nil {
		t.Fatal(err)
	}
	if got := w.resolve("shop"); got != "203.0.113.9" {
		t.Errorf("shop leads to %s", got)
	}
}

func TestOnlyWorseAnswersAreNamed(t *testing.T) {
	for _, tt := range []struct{ first, then, want string }{
		{"host shop", "edit shop A 203.0.113.9", dns.Pinned},
		{"host shop|edit shop A 203.0.113.9", "edit shop A 203.0.113.10", ""},
		{"host shop|edit shop A 203.0.113.9", "add shop AAAA 2001:db8::80", dns.PartlyHere},
		{"host shop|delete shop", "add shop CNAME cdn.example.net.", ""},
		{"host shop|delete shop", `add office TXT "token"`, ""},
		{"host shop|add web A 192.0.2.80|add shop CNAME web.example.org.", "delete web", dns.Nowhere},
		{"mail-at news.eu", "add eu NS ns.example.net.", dns.MailRoute},
	} {
		w := newWorld(t, false)
		w.play(tt.first)
		before := w.review()
		w.play(tt.then)
		worse := dns.Worse(before, w.review())
		if got := lists.Join(worse, ",", func(f dns.Finding) string { return f.Kind }); got != tt.want {
			t.Errorf("%s after %s: %v, want %q", tt.then, tt.first, worse, tt.want)
		}
	}
}

func TestLoopAcrossZones(t *testing.T) {
	alias := func(target string) []dns.Set {
		return []dns.Set{{Name: "www", Type: "CNAME", TTL: 300, Data: []string{target}}}
	}
	zones := []dns.Zone{{Name: "a.example", Sets: alias("www.b.example.")}, {Name: "b.example", Sets: alias("www.a.example.")}}
	found := dns.NewResolver(zones, around()).Review(&zones[0])
	if len(found) != 1 || !strings.Contains(found[0].Detail, "form a loop") || !strings.HasSuffix(found[0].Hint, "iwx-dns reset a.example www CNAME") {
		t.Error(found)
	}
}

func TestDelegationAboveAZone(t *testing.T) {
	parent := dns.Zone{Name: "a.example", Sets: []dns.Set{{Name: "eu", Type: "NS", TTL: 300, Data: []string{"ns.example.net."}}}}
	zones := dns.Needed([]string{"a.example", "shop.eu.a.example"}, []dns.Zone{parent, {Name: "shop.eu.a.example"}}, nil)
	found := dns.NewResolver(zones, around()).Review(&zones[1])
	if len(found) != 1 || !strings.HasSuffix(found[0].Hint, "iwx-dns reset a.example eu NS") {
		t.Error(found)
	}
}

func TestMailServerNameAsCNAME(t *testing.T) {
	for _, target := range []string{"shop.example.org.", "webmail.example.net."} {
		inEachKind(t, func(w *world) {
			w.play("mail|host shop|add mail CNAME " + target)
			mx := lists.Filter(w.served(), func(line string) bool { return strings.Contains(line, " MX ") })
			if fmt.Sprint(mx) != "[example.org MX 10 mx-iwx.example.org.]" || w.resolve("mx-iwx") != "192.0.2.25" || w.findings() != "[]" {
				w.Error(w.served(), w.findings())
			}
		})
	}
}

func TestEditedExport(t *testing.T) {
	for _, tt := range []struct{ old, new, sets string }{
		{"$ORIGIN example.org.\n", "$ORIGIN example.org.\noffice 300 A 203.0.113.2\n", "office A[203.0.113.2]"},
		{"www\t300\tIN\tA\t192.0.2.80\nwww\t300\tIN\tAAAA\t2001:db8::80\n", "", "www A[], www AAAA[]"},
		{"shop\t300\tIN\tAAAA\t2001:db8::80\n", "", "shop AAAA[]"},
		{"shop\t300\tIN\tA\t192.0.2.80\n", "shop 60 A 192.0.2.80\n", "shop A[]"},
		{"shop\t300\tIN\tA\t192.0.2.80\nshop\t300\tIN\tAAAA\t2001:db8::80\n", "shop 300 A 203.0.113.9\n", "shop A[203.0.113.9]"},
		{"shop\t300\tIN\tA\t192.0.2.80\n", "shop 300 A 203.0.113.9\n", "shop A[203.0.113.9], shop AAAA[]"},
	} {
		w := newWorld(t, false)
		w.cluster.Nameservers = []string{"ns1.example.org"}
		w.play("mail|host shop|host *.eu|mail-at news.eu")
		text := w.zoneFile()
		if !strings.Contains(text, tt.old) {
			t.Fatalf("no %q in\n%s", tt.old, text)
		}
		file := w.parse(strings.Replace(text, tt.old, tt.new, 1))
		if err := w.zone.Replace(w.cluster, file.Sets); err != nil {
			t.Fatal(err)
		}
		got := lists.Join(w.zone.Sets, ", ", func(s dns.Set) string { return fmt.Sprint(s.Name, " ", s.Type, s.Data) })
		if got != tt.sets || w.zone.Imported {
			t.Errorf("with %q, the administrator has %s, want %s; imported: %t", tt.new, got, tt.sets, w.zone.Imported)
		}
		want, served := lists.Unique(w.zone.Lines(file.Sets)), lists.Unique(w.zone.Lines(w.export().Sets))
		if !slices.Equal(served, want) {
			t.Errorf("with %q, it serves\n%q\nwant\n%q", tt.new, served, want)
		}
	}
}

func TestTTLOfAZone(t *testing.T) {
	w := newWorld(t, false)
	w.play(`mail|host shop|add office A 203.0.113.2|all-ttl|move 198.51.100.1`)
	if text := w.zoneFile(); strings.Count(text, "\t300\t") != 1 || strings.Contains(text, "192.0.2.80") { // The SOA record keeps its own.
		t.Error(text)
	}
	w.cluster = around()
	if _, err := w.zone.SetTTL(w.cluster, "", dns.DefaultTTL); err != nil || len(w.zone.Sets) != 1 {
		t.Error(err, w.zone.Sets)
	}
}

// TestUpgradeKeepsTheAnswers has zones as d76e269b stored them, with the answers that it gave.
func TestUpgradeKeepsTheAnswers(t *testing.T) {
	set := func(name, kind string, data ...string) dns.Set {
		return dns.Set{Name: name, Type: kind, TTL: dns.DefaultTTL, Data: data}
	}
	for _, tt := range []struct {
		imported            bool
		facts               string
		sets                []dns.Set
		name, want, finding string
	}{
		{false, "host shop", []dns.Set{set("shop", "A", "203.0.113.9")}, "shop", "203.0.113.9 2001:db8::80", dns.PartlyHere},
		{false, "host shop", []dns.Set{set("shop", "AAAA", "2001:db8::9")}, "shop", "192.0.2.80 2001:db8::9", dns.PartlyHere},
		{false, "host shop", []dns.Set{set("shop", "A")}, "shop", "2001:db8::80", dns.PartlyHere},
		{true, "host shop", []dns.Set{set("shop", "A", "203.0.113.9")}, "shop", "203.0.113.9", dns.Pinned},
		{true, "host shop", []dns.Set{set("shop", "AAAA")}, "shop", "", dns.Nowhere},
		{false, "host *|mail-at news", nil, "news", "", dns.Nowhere},
		{false, "host *|mail-at news", nil, "daily.news", "", dns.Nowhere},
		{true, "mail", []dns.Set{set("mail", "CNAME", "example.org.")}, "mail", bothFamilies, dns.MailRoute},
	} {
		w := newWorld(t, tt.imported)
		w.play(tt.facts)
		w.zone.Sets = tt.sets
		w.zone.Upgrade(w.cluster)
		kinds := lists.Join(w.review(), ",", func(f dns.Finding) string { return f.Kind })
		if got := w.resolve(tt.name); got != tt.want || kinds != tt.finding {
			t.Errorf("%s with %v: %s leads to %q with %s, want %q with %q", tt.facts, tt.sets, tt.name, got, w.findings(), tt.want, tt.finding)
		}
	}
}
