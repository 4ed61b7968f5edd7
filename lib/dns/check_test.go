package dns_test

import (
	"strings"
	"testing"

	"iwx/lib/dns"
)

// TestDoubts: a valid record that is probably a mistake gives a warning, and other records of a
// site's name do not.
func TestDoubts(t *testing.T) {
	for _, tt := range []struct{ changes, want string }{
		{"add shop TXT kept", ""},
		{"add shop MX 10 mail", ""},
		{"add shop AAAA 2001:db8::7", "shop.example.org leads only partly here: to the cluster's 192.0.2.80 2001:db8::80, but also to 2001:db8::7"},
		{"add blog CNAME elsewhere.example.net", ""},
		{"add a.b A 192.0.2.7|add c CNAME b", ""}, // b exists, since a.b is below it
		{"add *.dev A 192.0.2.7|add c CNAME x.dev", ""},
		{"add c CNAME nosuch", "c.example.org CNAME points to nosuch.example.org., which is not in the zone"},
		{"add c DNAME nosuch", "c.example.org DNAME points to nosuch.example.org., which is not in the zone"},
		{"edit shop A 192.0.2.7", "shop.example.org is pinned to 192.0.2.7, which the cluster does not have"},
		{"edit @ A 192.0.2.7", "example.org is pinned to 192.0.2.7, which the cluster does not have"},
		{"delete shop", "shop.example.org leads nowhere: its address was removed"},
		{"delete shop|add shop CNAME elsewhere.example.net", "shop.example.org leads to elsewhere.example.net, outside the cluster's zones"},
		{"add shop CNAME elsewhere.example.net", "shop.example.org leads to elsewhere.example.net, outside the cluster's zones"},
		{"delete shop|add shop CNAME @", ""},
		{"add www.example.net A 192.0.2.7", "www.example.net.example.org: is a trailing dot missing after www.example.net?"},
		{"add h HTTPS 1 nosuch", "h.example.org HTTPS points to nosuch.example.org., which has no address"},
	} {
		z := &dns.Zone{Name: "example.org", Hosts: []string{"shop"}}
		before, err := z.Compose(around())
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.SplitSeq(tt.changes, "|") {
			if changed, err := do(z, line); err != nil || !changed {
				t.Fatalf("%s: %v, %v", line, changed, err)
			}
		}
		warnings, err := z.Warnings(around(), before)
		for _, finding := range (&world{T: t, zone: *z, cluster: around()}).review() {
			warnings = append(warnings, finding.Detail)
		}
		if got := strings.Join(warnings, "; "); err != nil || got != tt.want {
			t.Errorf("%s: %q, %v; want %q", tt.changes, got, err, tt.want)
		}
	}
}

// TestBad: records that make a zone invalid are refused, and the error names the problem.
func TestBad(t *testing.T) {
	for _, tt := range []struct{ changes, want string }{
		{"add @ CNAME www", "example.org is the zone apex and cannot be a CNAME"},
		{"add a A 192.0.2.1|add a CNAME b", "a.example.org has a CNAME and other records, which cannot coexist"},
		{"add a CNAME b|add a A 192.0.2.1", "a.example.org has a CNAME and other records, which cannot coexist"},
		{"add a CNAME b|add a CNAME c", "a.example.org has 2 CNAME records, but only one is allowed"},
		{"add a CNAME www|add @ MX 10 a", "example.org MX points to a.example.org., which is a CNAME"},
		{"add @ MX 10 nobody", "example.org MX points to nobody.example.org., which has no address"},
		{"add @ NS ns", "example.org NS points to ns.example.org., which has no address"},
		{"add *.b CNAME www|add @ MX 10 a.b.example.org", "example.org MX points to a.b.example.org., which is a CNAME"},
		{"delete mail A", "example.org MX points to mail.example.org., which has no address"},
		{"delete @ NS", "zone example.org has no name server"},
		{"add @ DNAME example.net", "example.org NS points to ns-manager.example.org., which is below a DNAME"},
		{"add * NS ns.example.net", "*.example.org is a wildcard, which cannot have NS records"},
		{"add a CNAME a", "a.example.org CNAME points to a.example.org., which points back to it"},
		{"add a CNAME b|add b CNAME c|add c CNAME a", "points back to it"},
		{"add * CNAME nobody", "*.example.org CNAME points to nobody.example.org., which points back to it"},
		{"add a CNAME 192.0.2.1", "a.example.org CNAME points to 192.0.2.1, which is an address instead of a name"},
		{"add a PTR x|add @ NS 192.0.2.1", "example.org NS points to 192.0.2.1, which is an address instead of a name"},
		{"add @ MX 10 192.0.2.1", "example.org MX points to 192.0.2.1, which is an address instead of a name"},
		{"add _x SRV 0 0 1 2001:db8::1", "is not"},
		{"add shop NS ns.example.net", "shop.example.org belongs to a site, but no longer points to the cluster's 192.0.2.80"},
		{"add in NS ns.example.net", "a.in.example.org belongs to a site, but no longer points to the cluster's 192.0.2.80"},
		{"add _a AAAA 2001:db8::1", "_a.example.org is not a valid host name and cannot have AAAA records"},
		{"add a NS my_ns.example.net", "a.example.org NS points to my_ns.example.net., which is not a valid host name"},
		{"add a DS 1 13 2 " + strings.Repeat("00", 32), "a.example.org has a DS record but no NS record"},
		{"add a NS ns.example.net|add a DS 1 13 2 " + strings.Repeat("00", 32) + "|delete a NS", "a.example.org has a DS record but no NS record"},
		{"add @ DS 1 13 2 " + strings.Repeat("00", 32), "the DS record for example.org belongs in the parent zone"},
		{`add a URI 10 1 ""`, "a.example.org has a URI record with an empty target"},
		{"delete nobody", "nobody.example.org has no such record: nobody"},
		{"edit nobody A 192.0.2.1", "nobody.example.org has no such record: nobody A"},
		{"add www.example.net. A 192.0.2.1", `"www.example.net." is not a valid name in zone example.org: it is outside`},
		{"add a..b A 192.0.2.1", `"a..b" is not a valid name in zone example.org: it has an empty label`},
		{"add a.*.b A 192.0.2.1", "a.*.b.example.org is not a valid host name and cannot have A records"},
		{"add a$ A 192.0.2.1", `a\036.example.org is not a valid host name`},
		{"add " + strings.Repeat("a", 64) + " A 192.0.2.1", "a label is too long"},
		{"add www SOA x", "the SOA record is generated automatically"},
		{"add www RRSIG x", `"RRSIG" is not a record type that is allowed in a zone`},
		{"add www A 192.0.2.300", `"192.0.2.300" is not valid for record type A`},
		{"add www A 2001:db8::1", "is not valid for record type A"},
		{"add www A 192.0.2.1 192.0.2.2", "is not valid for record type A"},
		{"add www AAAA 192.0.2.1", "is not valid for record type AAAA"},
		{"add @ MX mail", "is not valid for record type MX"},
		{"add @ MX 70000 mail", "is not valid for record type MX"},
	} {
		z := &dns.Zone{Name: "example.org", Hosts: []string{"a.in", "shop"}}
		var err error
		for line := range strings.SplitSeq(tt.changes, "|") {
			_, err = do(z, line)
		}
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %s", tt.changes, err, tt.want)
		}
	}
}
