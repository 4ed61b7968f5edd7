package dns_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	miekg "github.com/miekg/dns"

	"iwx/lib/dns"
)

func TestTTL(t *testing.T) {
	for text, want := range map[string]string{"0": "0", "300": "300", "1h": "3600", "1h30m": "5400", "7d": "604800", "1d12h": "129600", "2147483647": "2147483647",
		"2147483648": "", "-1": "", "1.5s": "", "x": "", "": ""} {
		got, err := dns.ParseTTL(text)
		if want == "" && err == nil || want != "" && fmt.Sprint(got) != want {
			t.Errorf("%q: %d, %v", text, got, err)
		}
	}
}

// TestText: a text of any length is split into strings that DNS allows.
func TestText(t *testing.T) {
	for _, text := range []string{"v=spf1 mx -all", `a "b" \ c; d`, strings.Repeat("k", 255), strings.Repeat("k", 256), strings.Repeat("kü", 400)} {
		data, err := dns.ParseData("example.org", "TXT", []string{text})
		if err != nil {
			t.Fatal(err)
		}
		rr, err := miekg.NewRR("x. TXT " + data)
		if err != nil {
			t.Fatal(err)
		}
		strs := rr.(*miekg.TXT).Txt
		packed := make([]byte, miekg.Len(rr)+1)
		if _, err := miekg.PackRR(rr, packed, 0, nil, false); err != nil {
			t.Errorf("%.20q in %d strings: %v", text, len(strs), err)
		}
		if got := (len(text) + 254) / 255; len(strs) != got {
			t.Errorf("%.20q is in %d strings, want %d", text, len(strs), got)
		}
	}
}

// TestEscapedNames: names in data can have any character, escaped as in zone files.
func TestEscapedNames(t *testing.T) {
	for _, tt := range []struct{ kind, given, want string }{
		{"RP", `first\.last.example.net .`, `first\.last.example.net. .`},
		{"PTR", `My\032Printer._ipp._tcp.example.org`, `My\ Printer._ipp._tcp.example.org.`},
		{"SRV", `0 0 631 My\ Printer.example.org.`, `0 0 631 My\ Printer.example.org.`},
		{"CNAME", `a$b`, `a$b.example.org.`},
		{"CNAME", `0/25.2.0.192.in-addr.arpa`, `0/25.2.0.192.in-addr.arpa.`},
		{"CNAME", `a\`, ""}, {"CNAME", `a\25`, ""}, {"CNAME", `a b`, ""}, {"CNAME", `a..b`, ""}, {"MX", `10 a\;b;c`, ""}, {"A", `\#`, ""}, {"A", `\# 3 c00002`, ""},
	} {
		words := [][]string{{tt.given}}
		if !strings.Contains(tt.given, `\ `) {
			words = append(words, strings.Fields(tt.given))
		}
		for _, words := range words {
			got, err := dns.ParseData("example.org", tt.kind, words)
			if got != tt.want || (err == nil) == (tt.want == "") {
				t.Errorf("%s %q: %s, %v; want %s", tt.kind, words, got, err, tt.want)
			}
		}
	}
}

// TestPasted: text that was copied from a zone file has the same meaning.
func TestPasted(t *testing.T) {
	for text, want := range map[string]string{
		`( "a" "b" )`: `"a" "b"`, `("a")`: `"a"`, `"v=DKIM1; k=rsa; " "p=AQAB"`: `"v=DKIM1; k=rsa; " "p=AQAB"`, `(a) b`: `"(a) b"`,
	} {
		if got, err := dns.ParseData("example.org", "TXT", []string{text}); err != nil || got != want {
			t.Errorf("%s: %s, %v; want %s", text, got, err, want)
		}
	}
}

// TestDataIsData: a field has the same value on the wire, even with characters that have a meaning
// in zone files, or it is refused.
func TestDataIsData(t *testing.T) {
	odd := []string{"a;b", ";", "a (b) c", ")", `a"b`, `"`, `a\b`, `a\;b`, `\`, `\065`, "", "a  b", " a", "a ", "grün", "$ORIGIN x", "@", strings.Repeat("k", 255)}
	for _, tt := range []struct {
		kind  string
		words []string // "*" stands for the text
	}{
		{"CAA", []string{"0", "issue", "*"}},
		{"URI", []string{"10", "1", "*"}},
		{"TXT", []string{"*"}},
		{"NAPTR", []string{"100", "10", "*", "x", "y", "."}},
		{"NAPTR", []string{"100", "10", "x", "*", "y", "."}},
		{"NAPTR", []string{"100", "10", "x", "y", "*", "."}},
	} {
		taken := 0
		for _, value := range odd {
			words := slices.Clone(tt.words)
			words[slices.Index(words, "*")] = value
			data, err := dns.ParseData("example.org", tt.kind, words)
			if err != nil {
				continue
			}
			taken++
			rr, err := miekg.NewRR("x. " + tt.kind + " " + data)
			if err != nil {
				t.Errorf("%s %q is %s: %v", tt.kind, value, data, err)
				continue
			}
			wire := make([]byte, miekg.Len(rr)+1000)
			n, err := miekg.PackRR(rr, wire, 0, nil, false)
			if err != nil || !strings.Contains(string(wire[:n]), value) {
				t.Errorf("%s %q is %s, on the wire %q, %v", tt.kind, value, data, wire[:n], err)
			}
			if again, err := dns.ParseData("example.org", tt.kind, []string{data}); err != nil || again != data {
				t.Errorf("%s %s reads as %s, %v", tt.kind, data, again, err)
			}
		}
		if taken < len(odd)-2 { // an empty text may be refused
			t.Errorf("%s %q: %d of %d texts were taken", tt.kind, tt.words, taken, len(odd))
		}
	}

	// In the other fields, no character has a special meaning either.
	for kind, data := range map[string]string{
		"A": "192.0.2.1", "AAAA": "2001:db8::1", "CAA": `0 issue x`, "CNAME": "a.example.net.", "DNAME": "a.example.net.",
		"DS": "12345 8 2 " + strings.Repeat("ab", 32), "HTTPS": "1 a.example.net. alpn=h2", "LOC": "52 22 23.000 N 4 53 32.000 E -2.00m",
		"MX": "10 a.example.net.", "NAPTR": "100 10 S SIP+D2U x a.example.net.", "NS": "a.example.net.", "OPENPGPKEY": "YWJj", "PTR": "a.example.net.",
		"SMIMEA": "3 1 1 " + strings.Repeat("ab", 32), "SRV": "0 5 5060 a.example.net.", "SSHFP": "4 2 " + strings.Repeat("ab", 32),
		"SVCB": "1 a.example.net. port=1", "TLSA": "3 1 1 " + strings.Repeat("ab", 32), "URI": "10 1 x",
	} {
		words := strings.Fields(data)
		if _, err := dns.ParseData("example.org", kind, words); err != nil {
			t.Errorf("%s %s: %v", kind, data, err)
		}
		for i := range words {
			if kind == "CAA" && i == 2 || kind == "URI" && i == 2 || kind == "NAPTR" && i > 1 && i < 5 {
				continue // a text
			}
			for _, syntax := range []string{";", "(", ")", "\n", "\r", `"`, `\`, " ; ", "\t"} {
				worse := slices.Clone(words)
				worse[i] += syntax
				if got, err := dns.ParseData("example.org", kind, worse); err == nil && !(kind == "HTTPS" && syntax != `"` && i == 2) {
					t.Errorf("%s %q was taken, as %s", kind, worse, got)
				}
			}
		}
	}
}

// TestNamesInData: in every type with a name, a name with a dot is absolute, and one without is
// relative to the zone.
func TestNamesInData(t *testing.T) {
	for data, want := range map[string]string{
		"CNAME *": "*", "DNAME *": "*", "NS *": "*", "PTR *": "*", "MX 10 *": "10 *", "SRV 0 5 5060 *": "0 5 5060 *", "HTTPS 0 *": "0 *",
		"HTTPS 1 * alpn=h2,h3 port=8443": `1 * alpn="h2,h3" port="8443"`, "SVCB 1 *": "1 *", `NAPTR 1 2 a b c *`: `1 2 "a" "b" "c" *`,
		"RP * .": "* .", "RP . *": ". *", "AFSDB 1 *": "1 *", "KX 1 *": "1 *", "RT 1 *": "1 *", "PX 1 * .": "1 * .", "MINFO . *": ". *", "LP 1 *": "1 *",
		"TALINK * .": "* .", "MB *": "*", "IPSECKEY 10 3 2 * AQNR": "10 3 2 * AQNR", "AMTRELAY 10 0 3 *": "10 0 3 *",
	} {
		for given, is := range map[string]string{"cdn.other.example": "cdn.other.example.", "cdn.other.example.": "cdn.other.example.", "cdn": "cdn.example.org.", "@": "example.org.", "Bücher.example": "xn--bcher-kva.example."} {
			kind, rest, _ := strings.Cut(strings.Replace(data, "*", given, 1), " ")
			for _, words := range [][]string{strings.Fields(rest), {rest}} {
				if got, err := dns.ParseData("example.org", kind, words); err != nil || got != strings.Replace(want, "*", is, 1) {
					t.Errorf("%s %q: %s, %v; want %s", kind, words, got, err, is)
				}
			}
		}
	}
}

// FuzzData: accepted data is one record, and reads as the same record again. Other libraries can
// read the file of the zone, whatever records it has.
func FuzzData(f *testing.F) {
	for _, seed := range []string{"A\x00192.0.2.1", "TXT a\"b", "MX 10 mail", "CAA 0 issue \"x\"", "TXT \"a\" \"b\"", "SRV 0 5 5060 sip.example.net", "TXT ;", "HTTPS 1 . alpn=h2", "CNAME ( b"} {
		kind, data, _ := strings.Cut(seed, " ")
		f.Add("www", kind, data)
	}
	f.Fuzz(func(t *testing.T, name, kind, data string) {
		kind, err := dns.ParseType(kind)
		if err != nil {
			return
		}
		got, err := dns.ParseData("example.org", kind, []string{data})
		if err != nil {
			return
		}
		name, err = dns.ParseName("example.org", name)
		if err != nil {
			return
		}
		if again, err := dns.ParseName("example.org", name); err != nil || again != name {
			t.Errorf("name %q: %q, %v", name, again, err)
		}
		if again, err := dns.ParseData("example.org", kind, []string{got}); err != nil || again != got {
			t.Errorf("%s %q is %q, and that %q, %v", kind, data, got, again, err)
		}
		z := &dns.Zone{Name: "example.org", Imported: true}
		if _, err := z.Add(around(), dns.Key{Name: name, Type: kind}, got, nil); err == nil {
			mustRender(t, z, around())
		}
	})
}
