package dns_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	miekg "github.com/miekg/dns"

	"iwx/lib/dns"
)

func addrs(list ...string) (out []netip.Addr) {
	for _, a := range list {
		out = append(out, netip.MustParseAddr(a))
	}
	return out
}

// around returns a cluster of a manager and a node.
func around() *dns.Defaults {
	return &dns.Defaults{
		Servers: []dns.Host{{"Manager", addrs("192.0.2.9")}, {"web1.lan", addrs("192.0.2.11", "2001:db8::11")}},
		Web:     addrs("192.0.2.80", "2001:db8::80"), Mail: addrs("192.0.2.25"),
	}
}

// TestNeeded: a name below a zone is in that zone, unless it has a zone of its own.
func TestNeeded(t *testing.T) {
	kept := []dns.Zone{{Name: "blog.kept.example"}, {Name: "gone.example"}, {Name: "alone.example", Imported: true}, {Name: "hand.example", Imported: true}}
	for _, tt := range []struct{ names, want string }{
		{"", "alone.example[][]"},
		{"example.org", "alone.example[][] example.org[][]"},
		{"www.example.org example.org shop.example.org", "alone.example[][] example.org[shop www][]"},
		{"shop.example.org", "alone.example[][] shop.example.org[][]"},
		{"example.org notexample.org", "alone.example[][] example.org[][] notexample.org[][]"},
		{"www.alone.example", "alone.example[www][]"},
		{"kept.example blog.kept.example a.blog.kept.example", "alone.example[][] blog.kept.example[a][] kept.example[][blog]"},
		{"hand.example", "alone.example[][]"},
	} {
		var got []string
		for _, z := range dns.Needed(strings.Fields(tt.names), kept, []string{"hand.example"}) {
			got = append(got, fmt.Sprintf("%s%v%v", z.Name, z.Hosts, z.Cuts))
		}
		if got := strings.Join(got, " "); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.names, got, tt.want)
		}
	}
}

// mustRender renders a zone, and returns its records as another library reads them.
func mustRender(t *testing.T, z *dns.Zone, in *dns.Defaults) string {
	t.Helper()
	text, err := dns.Render(z, in)
	if err != nil {
		t.Fatal(err)
	}
	parser := miekg.NewZoneParser(strings.NewReader(text(7)), "", "")
	var b strings.Builder
	for rr, ok := parser.Next(); ok; rr, ok = parser.Next() {
		b.WriteString(strings.ReplaceAll(rr.String(), "\t", " ") + "\n")
	}
	if err := parser.Err(); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestRender(t *testing.T) {
	zone := &dns.Zone{Name: "example.org", Hosts: []string{"shop", "www"}, Cuts: []string{"blog"}}
	want := `example.org. 300 IN SOA ns-manager.example.org. hostmaster.example.org. 7 900 120 2419200 300
example.org. 300 IN NS ns-manager.example.org.
example.org. 300 IN NS ns-web1-lan.example.org.
example.org. 300 IN A 192.0.2.80
example.org. 300 IN AAAA 2001:db8::80
example.org. 300 IN MX 10 mail.example.org.
blog.example.org. 300 IN NS ns-manager.blog.example.org.
blog.example.org. 300 IN NS ns-web1-lan.blog.example.org.
ns-manager.blog.example.org. 300 IN A 192.0.2.9
ns-web1-lan.blog.example.org. 300 IN A 192.0.2.11
ns-web1-lan.blog.example.org. 300 IN AAAA 2001:db8::11
mail.example.org. 300 IN A 192.0.2.25
ns-manager.example.org. 300 IN A 192.0.2.9
ns-web1-lan.example.org. 300 IN A 192.0.2.11
ns-web1-lan.example.org. 300 IN AAAA 2001:db8::11
shop.example.org. 300 IN A 192.0.2.80
shop.example.org. 300 IN AAAA 2001:db8::80
www.example.org. 300 IN A 192.0.2.80
www.example.org. 300 IN AAAA 2001:db8::80
`
	if got := mustRender(t, zone, around()); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	in := around()
	in.Nameservers, in.Hostmaster, in.Mail = []string{"ns1.example.net"}, "dns.team@example.net", nil
	in.Template = "{{range .Web}}* {{.Type}} {{.Addr}}\n{{end}}"
	want = `example.org. 300 IN SOA ns1.example.net. dns\.team.example.net. 7 900 120 2419200 300
example.org. 300 IN NS ns1.example.net.
*.example.org. 300 IN A 192.0.2.80
*.example.org. 300 IN AAAA 2001:db8::80
`
	if got := mustRender(t, &dns.Zone{Name: "example.org"}, in); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// TestTemplates: the error about a template names the problem.
func TestTemplates(t *testing.T) {
	for text, want := range map[string]string{
		"{{":                           "unclosed action",
		"{{.Nobody}}":                  "can't evaluate field Nobody",
		"www A nobody":                 "expected an address, not a name",
		"www.example.net. A 192.0.2.1": "www.example.net A: not in the zone",
		"@ CNAME www\nwww A 192.0.2.1": "example.org is the zone apex and cannot be a CNAME",
	} {
		in := around()
		in.Template = text
		if _, err := dns.Render(&dns.Zone{Name: "example.org"}, in); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

// TestAddTexts: the records of a certificate authority are in the closest zone, beside the administrator's,
// and never make a zone invalid.
func TestAddTexts(t *testing.T) {
	zones := []dns.Zone{
		{Name: "a.example", Sets: []dns.Set{{Name: "_acme-challenge", Type: "TXT", TTL: 60, Data: []string{`"kept"`}}}},
		{Name: "b.a.example", Sets: []dns.Set{{Name: "_acme-challenge", Type: "CNAME", TTL: 60, Data: []string{"elsewhere.example."}}}},
	}
	dns.AddTexts(zones, map[string][]string{
		"_acme-challenge.a.example": {"one", "two"}, "_acme-challenge.www.a.example": {"three"},
		"_acme-challenge.b.a.example": {"four"}, "_acme-challenge.other.example": {"five"},
	})
	s := &dns.Defaults{Servers: []dns.Host{{Name: "mgr", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}}}
	for i, want := range []string{
		"_acme-challenge\t60\tIN\tTXT\t\"kept\"\n_acme-challenge\t60\tIN\tTXT\t\"one\"\n_acme-challenge\t60\tIN\tTXT\t\"two\"\n_acme-challenge.www\t10\tIN\tTXT\t\"three\"\n",
		"_acme-challenge\t60\tIN\tCNAME\telsewhere.example.\n",
	} {
		text, err := dns.Render(&zones[i], s)
		if err != nil {
			t.Fatal(err)
		}
		var got strings.Builder
		for line := range strings.Lines(text(1)) {
			if strings.HasPrefix(line, "_acme") {
				got.WriteString(line)
			}
		}
		if got.String() != want {
			t.Errorf("%s has\n%s\nwant\n%s", zones[i].Name, &got, want)
		}
	}
}
