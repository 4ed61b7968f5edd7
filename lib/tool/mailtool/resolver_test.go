package mailtool

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/mail"
)

// fakeDNS has TXT records by name, one in each line. Every name has the same addresses, and one MX record.
type fakeDNS struct{ txt map[string]string }

func (f fakeDNS) LookupTXT(_ context.Context, name string) ([]string, error) {
	return strings.Split(f.txt[name], "\n"), failure(name)
}

func (fakeDNS) LookupMX(_ context.Context, name string) ([]*net.MX, error) {
	return []*net.MX{{Host: "mail.example.org."}}, failure(name)
}

func (fakeDNS) LookupNetIP(_ context.Context, _, name string) ([]netip.Addr, error) {
	return []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}, failure(name)
}

func (fakeDNS) LookupAddr(context.Context, string) ([]string, error) { return nil, nil }

// failure returns a temporary error for the name down.example.
func failure(name string) error {
	if name == "down.example." {
		return &net.DNSError{Name: name, Err: "server misbehaving", IsTemporary: true}
	}
	return nil
}

// wantSPF tests what check says of TXT records of example.org, one in each line, for mail from 198.51.100.1.
func wantSPF(t *testing.T, records, want string) {
	t.Helper()
	d := &domainChecker{
		mailboxes: &mailboxes{directory: &mail.Directory{}}, domain: "example.org",
		defaults: &dns.Defaults{Servers: []dns.Host{{Addrs: []netip.Addr{netip.MustParseAddr("198.51.100.1")}}}},
		resolver: resolver{fakeDNS{txt: map[string]string{
			"example.org.": records, "macro.example.": "v=spf1 exists:%{i}.macro.example -all", "ten.example.": "v=spf10 all",
		}}},
	}
	d.checkNames(t.Context())
	found := d.list[slices.IndexFunc(d.list, func(c cli.Condition) bool { return c.Item == "SPF" })]
	if got := found.State + ": " + found.Detail; !strings.HasPrefix(got, want) {
		t.Errorf("%q: got %q, want %q", records, got, want)
	}
}

// TestSPFLookupFails: a name server that fails is no mistake in the record.
func TestSPFLookupFails(t *testing.T) {
	for _, term := range []string{"include:", "redirect=", "a:", "mx:"} {
		wantSPF(t, "v=spf1 "+term+"down.example", "unknown: lookup down.example")
	}
	wantSPF(t, "v=spf1 ip4:198.51.100.1 include:down.example", "ok")
	wantSPF(t, "v=spf1 include:none.example", "failed: others cannot use")
}

// TestSPFVersion: the version is a word of its own.
func TestSPFVersion(t *testing.T) {
	wantSPF(t, "v=spf10 all", "failed: Google and Yahoo refuse mail without")
	wantSPF(t, "v=spf10 -all\nV=SPF1 all", "ok")
	wantSPF(t, "v=spf1 include:ten.example", "failed: others cannot use")
	wantSPF(t, "v=spf1", "failed: the SPF record does not allow")
	for data, want := range map[string]bool{`"v=spf10 all"`: false, `"V=SPF1" " all"`: true} {
		if sameKind(unquote(data), "v=spf1 mx") != want {
			t.Errorf("domain add takes %s for an SPF record: %t", data, !want)
		}
	}
}

// TestSPFUnjudged: the result is unknown if it depends on a term that check does not evaluate.
func TestSPFUnjudged(t *testing.T) {
	const unknown = "unknown: cannot judge"
	for terms, want := range map[string]string{
		"include:%{d}.x.example -all":                 unknown,
		"redirect=%{d}.x.example":                     unknown,
		"a:%{l/}.x.example -all":                      unknown,
		"include:macro.example -all":                  unknown,
		"ptr -all":                                    unknown,
		"-exists:%{i}.x.example ip4:198.51.100.1":     unknown,
		"include:macro.example ip4:198.51.100.1 -all": "ok",
		"ip4:198.51.100.1 -exists:%{i}.x.example":     "ok",
		"-exists:%{i}.x.example -all":                 "failed: the SPF record does not allow",
		"exp=%{i}.x.example -all":                     "failed: the SPF record does not allow",
	} {
		wantSPF(t, "v=spf1 "+terms, want)
	}
	wantSPF(t, "v=spf1 "+strings.Repeat("exists:x.example ptr ", 5)+"a all", unknown) // a is the 11th lookup
}

func TestSPF(t *testing.T) {
	includes := func(n int) string { return strings.Repeat("include:plain.example ", n) }
	for _, tt := range []struct {
		terms, addr string
		want        spfResult
	}{
		{"a -all", "192.0.2.1", "pass"},
		{"a -all", "192.0.2.2", "fail"},
		{"a//64 -all", "192.0.2.1", "pass"},
		{"a//64 -all", "192.0.2.2", "fail"},
		{"a//64 -all", "2001:db8::2", "pass"},
		{"a/24 ~all", "192.0.2.2", "pass"},
		{"a/24 ~all", "2001:db8::2", "softfail"},
		{"mx:other.example//64 -all", "2001:db8::2", "pass"},
		{"mx/24//64 -all", "192.0.2.2", "pass"},
		{"mx/24//64 -all", "2001:db8:1::2", "fail"},
		{"ip4:198.51.100.0/24 -all", "198.51.100.7", "pass"},
		{"ip6:2001:db8:1::/48 -all", "2001:db8:1::2", "pass"},
		{"ip6:2001:db8:1::2 -all", "2001:db8:1::2", "pass"},

		// Ten terms may need DNS, in all records together.
		{includes(9) + "mx", "192.0.2.1", "pass"},
		{includes(10) + "mx", "192.0.2.1", "permerror"},
		{includes(10), "192.0.2.1", "neutral"},
		{includes(8) + "redirect=mx.example", "192.0.2.1", "pass"},
		{includes(9) + "include:mx.example", "192.0.2.1", "permerror"},
		{"redirect=example.org", "192.0.2.1", "permerror"},
	} {
		r := resolver{fakeDNS{txt: map[string]string{
			"example.org.": "v=spf1 " + tt.terms, "plain.example.": "v=spf1 ip4:203.0.113.1", "mx.example.": "v=spf1 mx -all",
		}}}
		if got, err := r.spf(t.Context(), "example.org", netip.MustParseAddr(tt.addr), new(int)); err != nil || got != tt.want {
			t.Errorf("%s, from %s: got %s, %v, want %s", tt.terms, tt.addr, got, err, tt.want)
		}
	}
}
