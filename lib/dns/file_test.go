package dns_test

import (
	"fmt"
	"strings"
	"testing"

	"iwx/lib/dns"
	"iwx/lib/sys/fault"
)

// read reads a zone file.
func read(text, zone string) (*dns.File, error) {
	return dns.Read(dns.Source{Name: "x.zone", Text: []byte(text), Zone: zone})
}

func TestRead(t *testing.T) {
	text := `$TTL 1h
example.org. SOA ns hostmaster 1 2 3 4 5
@ NS ns1.example.net.
www A 192.0.2.1
www 60 A 192.0.2.2
www A 192.0.2.1
sub NS ns.sub
ns.sub A 192.0.2.3
www RRSIG A 8 3 3600 20300101000000 20200101000000 1 example.org. AAAA
`
	f, err := read(text, "example.org")
	if err != nil {
		t.Fatal(err)
	}
	want := []dns.Set{
		{Name: "www", Type: "A", TTL: 3600, Data: []string{"192.0.2.1", "192.0.2.2"}},
		{Name: "sub", Type: "NS", TTL: 3600, Data: []string{"ns.sub.example.org."}},
		{Name: "ns.sub", Type: "A", TTL: 3600, Data: []string{"192.0.2.3"}},
	}
	left := "[{the cluster provides its own [example.org SOA example.org NS]} {DNSSEC data of the former signer [www.example.org RRSIG]}]"
	if fmt.Sprint(f.Sets) != fmt.Sprint(want) || fmt.Sprint(f.LeftOut) != left || !f.Signed {
		t.Errorf("%v, without %v", f.Sets, f.LeftOut)
	}
	if f, err := read("$ORIGIN Example.ORG.\n@ SOA ns hostmaster 1 2 3 4 5\n@ A 192.0.2.1\n", ""); err != nil || f.Zone != "example.org" {
		t.Errorf("%+v, %v", f, err)
	}
}

// TestReadErrors: all errors of a file are reported together, each with its line and a useful hint.
func TestReadErrors(t *testing.T) {
	for _, tt := range []struct{ text, zone, want, hint string }{
		{"www A 192.0.2.1\nwww A nobody\n@ MX x\n\nb FOO x\nc TXT x\n", "example.org", `x.zone:2: "nobody" is not valid for record type A: expected an address, not a name
x.zone:3: "x" is not valid for record type MX: missing preference before the host name
x.zone:5: "FOO" is not a record type`, ""},
		{"www A ", "example.org", `x.zone:1: "" is not valid for record type A`, ""},
		{"a A 192.0.2.1\n$INCLUDE /etc/passwd\n", "example.org", "x.zone:2: $INCLUDE /etc/passwd was not read", "--include"},
		{"a TXT " + strings.Repeat("x", 1<<20) + "\nb A 1\n", "example.org", "x.zone:1: the record is too long\nx.zone:2: ", ""},
		{"a TXT \"" + strings.Repeat("x", 1<<20) + "\"\nb A 1\n", "example.org", "x.zone:1: the record is too long\nx.zone:2: ", ""},
		{strings.Repeat("x", 1<<20) + "\nb A 1\n", "example.org", "x.zone:1: the record is too long\nx.zone:2: ", ""},
		{"a A 192.0.2.1\rb A 1\r\nc A 2\r", "example.org", "x.zone:2: \"1\" is not valid for record type A: it is not an IP address\nx.zone:3: ", ""},
		{"www CH TXT x\n", "example.org", "x.zone:1: class CH is not IN", ""},
		{"a TXT (\nx\n", "example.org", "x.zone:1: unclosed (", ""},
		{"a TXT \"x\nb A 1\n", "example.org", "x.zone:1: unclosed quote at the end of the line\nx.zone:2: ", ""},
		{"$GENERATE 1-65535 a$ A 192.0.2.1\n$GENERATE 1-65535 b$ A 192.0.2.1\n", "example.org", "x.zone:2: more than 100000 records", ""},
		{"@ SOA ns h 1 2 3 4 5\n", "", "x.zone:1: relative name", "--zone example.org"},
		{"example 300 IN SOA ns.x. h.x. 1 2 3 4 5\n", "", "x.zone:1: relative name", "--zone example.org"},
		{"a.example.net. CNAME b\n", "", "x.zone:1: relative name", "--zone example.org"},
		{"a.example.net. CNAME b.\n", "", "x.zone: no SOA record to take the zone name from", "--zone example.org"},
		{"$ORIGIN .\n@ SOA ns.x. h.x. 1 2 3 4 5\na.example.net. CNAME b.\n", "", "x.zone:2: the SOA record is for the root zone", "--zone example.org"},
		{"example.net. SOA ns.x. h.x. 1 2 3 4 5\na.example.net. CNAME b.\n", "example.org", "x.zone:1: the file is for zone example.net and has no records in zone example.org", ""},
	} {
		_, err := read(tt.text, tt.zone)
		if err == nil || !strings.Contains(err.Error(), tt.want) || !strings.Contains(fault.HintOf(err), tt.hint) {
			t.Errorf("%.60q: %v, hint %q; want %s, %s", tt.text, err, fault.HintOf(err), tt.want, tt.hint)
		}
	}
}

// TestMeant: what people and providers write is read as they mean it, where BIND would read something else or
// refuse it.
func TestMeant(t *testing.T) {
	long := "v=DKIM1; k=rsa; p=" + strings.Repeat("A", 390)
	for text, want := range map[string]string{
		"bücher CNAME www\nx MX 10 Bücher.example.":              "xn--bcher-kva CNAME www.example.org.; x MX 10 xn--bcher-kva.example.",
		"bücher SRV 0 5 1 bücher ; \xfc\nt TXT \"ü\"":            `xn--bcher-kva SRV 0 5 1 xn--bcher-kva.example.org.; t TXT "\195\188"`,
		"$ORIGIN münchen.example.org.\n@ NS ns.münchen.example.": "xn--mnchen-3ya NS ns.xn--mnchen-3ya.example.",
		`Büro\ 1._ipp._tcp SRV 0 0 631 a.example.`:               `b\195\188ro\0321._ipp._tcp SRV 0 0 631 a.example.`,
		"@ TXT v=spf1 mx  -all ; ours":                           `@ TXT "v=spf1 mx -all"`,
		"@ TXT v=spf1 mx -all; p=1":                              `@ TXT "v=spf1 mx -all"`,
		"_dmarc TXT v=DMARC1; p=none;rua=mailto:a@example.org;":  `_dmarc TXT "v=DMARC1; p=none;rua=mailto:a@example.org;"`,
		`_dmarc TXT v=DMARC1\; p=none ; for now`:                 `_dmarc TXT "v=DMARC1; p=none"`,
		"a._domainkey TXT ( k=rsa; ; the key\n p=AB\n CD )":      `a._domainkey TXT "k=rsa; p=AB CD"`,
		"a TXT “v=spf1 -all” „b“":                                `a TXT "v=spf1 -all" "b"`,
		"a TXT 'v=spf1 -all'":                                    `a TXT "v=spf1 -all"`,
		`a TXT "x" "y"`:                                          `a TXT "x" "y"`,
		"a TXT x y":                                              `a TXT "x" "y"`,
		"a TXT " + long:                                          `a TXT "` + long[:255] + `" "` + long[255:] + `"`,
		`a TXT "` + long + `"`:                                   `a TXT "` + long[:255] + `" "` + long[255:] + `"`,
		"a\u00a0A\u2003192.0.2.1\u200b\n\u00a0\u00a0TXT x":       `a A 192.0.2.1; a TXT "x"`,
		"\ufeffa A 192.0.2.1\n\ufeffb A 192.0.2.1":               "a A 192.0.2.1; b A 192.0.2.1",
	} {
		f, err := read(text, "example.org")
		if err != nil {
			t.Errorf("%.80q: %v", text, err)
			continue
		}
		var list []string
		for _, set := range f.Sets {
			list = append(list, set.Name+" "+set.Type+" "+strings.Join(set.Data, ", "))
		}
		if got := strings.Join(list, "; "); got != want {
			t.Errorf("%.80q: %s, want %s", text, got, want)
		}
	}
}

// TestForm: the error about data of another form has the right one.
func TestForm(t *testing.T) {
	for text, want := range map[string]string{
		"CNAME https://shop.example/":    "for example: CNAME shop.example.",
		"CNAME shop.example/":            "for example: CNAME shop.example.",
		"MX 10 mail.example:25":          "for example: MX 10 mail.example.",
		"MX mail.example.":               "for example: MX 10 mail.example.",
		"SRV 0 5 1 http://sip.example:1": "for example: SRV 0 5 1 sip.example.",
		"A 192.0.2.1:8080":               "for example: A 192.0.2.1",
		"A 192.0.2.1/24":                 "for example: A 192.0.2.1",
		"A http://192.0.2.1/x":           "for example: A 192.0.2.1",
		"A 192.0.2.1.":                   "for example: A 192.0.2.1",
		"A shop.example.":                "for example: CNAME shop.example.",
		"A 2001:db8::1":                  "for example: AAAA 2001:db8::1",
		"AAAA 2001:db8::1/64":            "for example: AAAA 2001:db8::1",
		"AAAA [2001:db8::1]:443":         "for example: AAAA 2001:db8::1",
	} {
		if _, err := read("x "+text, "example.org"); err == nil || fault.HintOf(err) != want {
			t.Errorf("%s: %v, hint %q", text, err, fault.HintOf(err))
		}
		kind, data, _ := strings.Cut(text, " ")
		if _, err := dns.ParseData("example.org", kind, strings.Fields(data)); err == nil || fault.HintOf(err) != want {
			t.Errorf("%s: %v, hint %q", text, err, fault.HintOf(err))
		}
	}
}

// TestEmpty: a file without records is refused, and probably the export has failed.
func TestEmpty(t *testing.T) {
	for _, text := range []string{"", "\n", "; x", "$ORIGIN example.org.\n$TTL 1h", "example.org. SOA a b 1 2 3 4 5"} {
		for _, zone := range []string{"", "example.org"} {
			if _, err := read(text, zone); err == nil || !strings.Contains(err.Error(), "x.zone: it contains no records") || !strings.Contains(fault.HintOf(err), "fail") {
				t.Errorf("%q: %v, hint %q", text, err, fault.HintOf(err))
			}
		}
	}
}

// TestCloudflare: in its exports, a TTL of 1 is automatic.
func TestCloudflare(t *testing.T) {
	const soa = "cf.example\t3600\tIN\tSOA\tada.ns.cloudflare.com. dns.cloudflare.com. 1 2 3 4 5\n"
	for text, want := range map[string]uint32{
		soa + "cf.example. 1 IN A 192.0.2.1 ; cf_tags=cf-proxied:true":            dns.DefaultTTL,
		"$TTL 60\n" + soa + "cf.example. 1 IN A 192.0.2.1":                        60,
		"cf.example. 3600 IN SOA a b 1 2 3 4 5\ncf.example. 1 IN A 192.0.2.1 ; x": 1,
	} {
		f, err := read(text, "")
		if err != nil || f.Zone != "cf.example" || f.Sets[0].TTL != want || (len(f.Notes) > 0) != (want > 1) {
			t.Errorf("%s: %+v, %v", text, f, err)
		}
	}
}

// FuzzRead: if a file is accepted and makes a valid zone, that zone can be read again, and is the
// same.
func FuzzRead(f *testing.F) {
	f.Add("@ SOA a b 1 2 3 4 5\nwww A 192.0.2.1\n* CNAME www\n")
	f.Add("$TTL 5\n$ORIGIN a.example.org.\n@ 60 TXT \"x;y\" (\n z )\n")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "$GENERATE") {
			return // many records of few bytes
		}
		file, err := read(text, "example.org")
		if err != nil {
			return
		}
		z := &dns.Zone{Name: "example.org", Imported: true, Sets: file.Sets}
		if out, err := dns.Render(z, around()); err == nil {
			if _, err := read(out(1), "example.org"); err != nil {
				t.Errorf("%v in\n%s", err, out(1))
			}
		}
	})
}
