package dns_test

import (
	"strings"
	"testing"

	"iwx/lib/dns"
)

// do makes a change to a zone as the tool does: "add www A 192.0.2.1".
func do(z *dns.Zone, line string) (bool, error) {
	w := strings.Fields(line)
	key := dns.Key{}
	var err error
	if key.Name, err = dns.ParseName(z.Name, w[1]); err != nil {
		return false, err
	}
	if len(w) > 2 {
		if key.Type, err = dns.ParseType(w[2]); err != nil {
			return false, err
		}
	}
	data := ""
	if len(w) > 3 {
		if data, err = dns.ParseData(z.Name, key.Type, w[3:]); err != nil {
			return false, err
		}
	}
	switch w[0] {
	case "add":
		return z.Add(around(), key, data, nil)
	case "edit":
		return z.Edit(around(), key, data, nil)
	}
	n, err := z.Delete(around(), key, data)
	return n > 0, err
}

// TestChanges: changed records no longer follow the cluster, and the others still do.
func TestChanges(t *testing.T) {
	for _, tt := range []struct{ changes, name, want string }{
		{"add shop A 192.0.2.1", "shop", "A 192.0.2.1"},
		{"add www A 192.0.2.1", "www", "A 192.0.2.80, A 192.0.2.1, AAAA 2001:db8::80"},
		{"edit www A 192.0.2.1", "www", "A 192.0.2.1"},
		{"edit www AAAA 2001:db8::1", "www", "AAAA 2001:db8::1"},
		{"edit www A 192.0.2.1|add www AAAA 2001:db8::1", "www", "A 192.0.2.1, AAAA 2001:db8::1"},
		{"edit www A 192.0.2.1|delete www A", "www", "A 192.0.2.80, AAAA 2001:db8::80"},
		{"edit www A 192.0.2.1|edit www A 192.0.2.80", "www", "A 192.0.2.80, AAAA 2001:db8::80"},
		{"delete www AAAA|add www AAAA 2001:db8::1", "www", "A 192.0.2.80, AAAA 2001:db8::1"},
		{"delete www|add www CNAME example.net|delete www CNAME", "www", "A 192.0.2.80, AAAA 2001:db8::80"},
		{"edit www CNAME example.net", "www", "CNAME example.net."},
		{"add shop A 192.0.2.1|add shop AAAA 2001:db8::1|edit shop CNAME example.net", "shop", "CNAME example.net."},
		{"add shop CNAME example.net|edit shop A 192.0.2.1", "shop", "A 192.0.2.1"},
		{"edit www A 192.0.2.1|edit www CNAME example.net|edit www AAAA 2001:db8::1", "www", "AAAA 2001:db8::1"},
		{"edit www CNAME example.net|edit www A 192.0.2.80", "www", "A 192.0.2.80, AAAA 2001:db8::80"},
		{"edit www A 192.0.2.1|edit www CNAME example.net|delete www CNAME", "www", "A 192.0.2.80, AAAA 2001:db8::80"},
		{"delete www AAAA", "www", "A 192.0.2.80"},
		{"delete www", "www", ""},
		{"delete www|add www A 192.0.2.1", "www", "A 192.0.2.1"},
		{"add www CNAME example.org", "www", "CNAME example.org."},
		{"add www CNAME web", "www", "CNAME web.example.org."},
		{"edit @ MX 5 mx.example.net", "@ MX", "MX 5 mx.example.net."},
		{"delete @ MX", "@ MX", ""},
		{"edit @ MX 0 .", "@ MX", "MX 0 ."},
		{"add @ NS ns.example.net", "@ NS", "NS ns-manager.example.org., NS ns-web1-lan.example.org., NS ns.example.net."},
		{"add _dmarc TXT v=DMARC1; p=none", "_dmarc", `TXT "v=DMARC1; p=none"`},
		{"add t TXT key=abc|add t TXT key=ABC|delete t TXT key=abc", "t", `TXT "key=ABC"`},
		{"add a CNAME Example.NET|delete a CNAME example.net", "a", ""},
		{"add *.dev A 192.0.2.1|add @ MX 5 x.dev.example.org", "*.dev", "A 192.0.2.1"},
		{"add bücher A 192.0.2.1", "xn--bcher-kva", "A 192.0.2.1"},
		{"add a CNAME bücher.example", "a", "CNAME xn--bcher-kva.example."},
		{"add WWW.Example.ORG. A 192.0.2.1|delete www a 192.0.2.80", "www", "A 192.0.2.1"},
		{"add _sip._tcp SRV 0 5 5060 mail", "_sip._tcp", "SRV 0 5 5060 mail.example.org."},
		{"add ns.sub A 192.0.2.1|add sub NS ns.sub.example.org", "sub", "NS ns.sub.example.org."},
		{`add @ CAA 0 issue "ca.example"`, "@ CAA", `CAA 0 issue "ca.example"`},
	} {
		z := &dns.Zone{Name: "example.org"}
		for line := range strings.SplitSeq(tt.changes, "|") {
			if changed, err := do(z, line); err != nil || !changed {
				t.Fatalf("%s: %v, %v", line, changed, err)
			}
		}
		if got := at(t, z, tt.name); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.changes, got, tt.want)
		}
		mustRender(t, z, around())
	}
}

func TestEditToCNAMEDeletesNoOtherRecord(t *testing.T) {
	for _, name := range []string{"@", "www"} {
		z := &dns.Zone{Name: "example.org"}
		if _, err := do(z, "add "+name+" TXT note"); err != nil {
			t.Fatal(err)
		}
		if _, err := do(z, "edit "+name+" CNAME example.net"); err == nil {
			t.Errorf("%s has become a CNAME: %s", name, at(t, z, name))
		}
	}
}

// at lists the records of a name, "www", or of one type there, "@ MX".
func at(t *testing.T, z *dns.Zone, what string) string {
	t.Helper()
	sets, err := z.Compose(around())
	if err != nil {
		t.Fatal(err)
	}
	name, kind, one := strings.Cut(what, " ")
	var list []string
	for _, set := range sets {
		for _, data := range set.Data {
			if set.Name == name && (!one || set.Type == kind) {
				list = append(list, set.Type+" "+data)
			}
		}
	}
	return strings.Join(list, ", ")
}

// TestSame: Change reports whether anything has changed.
func TestSame(t *testing.T) {
	z := &dns.Zone{Name: "example.org"}
	for _, line := range []string{"add www A 192.0.2.80", "edit www A 192.0.2.80"} {
		if changed, err := do(z, line); changed || err != nil || len(z.Sets) > 0 {
			t.Errorf("%s: %v, %v, %v", line, changed, err, z.Sets)
		}
	}
	ttl := uint32(60)
	if changed, err := z.Edit(around(), dns.Key{"www", "A"}, "", &ttl); !changed || err != nil || z.Sets[0].TTL != 60 || len(z.Sets[0].Data) != 0 || !z.Sets[0].Follows {
		t.Errorf("%v, %v, %v", changed, err, z.Sets)
	}
}

// TestImported: in an imported zone, an address that is added to a site's name does not replace the
// cluster's.
func TestImported(t *testing.T) {
	z := &dns.Zone{Name: "example.org", Imported: true, Hosts: []string{"shop"}}
	if changed, err := do(z, "add shop AAAA 2001:db8::7"); err != nil || !changed {
		t.Fatal(changed, err)
	}
	if got := at(t, z, "shop"); got != "A 192.0.2.80, AAAA 2001:db8::80, AAAA 2001:db8::7" {
		t.Error(got)
	}
	z = &dns.Zone{Name: "example.org", Imported: true, Hosts: []string{"shop"}, Sets: []dns.Set{{Name: "shop", Type: "A", Data: []string{"192.0.2.7"}}}}
	if got := at(t, z, "shop"); got != "A 192.0.2.7" {
		t.Error(got)
	}
}

// TestAddInAnotherCase checks that case makes no difference in host names, but does in text and in base64.
func TestAddInAnotherCase(t *testing.T) {
	for record, differs := range map[string]bool{
		"@ MX 5 mx.example.net": false, "@ MX 10 mail": false, "a CNAME example.net": false, "a DNAME example.net": false,
		"a NS ns.example.net": false, "_sip._tcp SRV 0 5 5060 sip.example.net": false, "a PTR example.net": false,
		"a TXT abcd": true, "a OPENPGPKEY abcd": true,
	} {
		z := &dns.Zone{Name: "example.org"}
		if _, err := do(z, "add "+record); err != nil {
			t.Fatal(err)
		}
		if changed, err := do(z, "add "+strings.ToUpper(record)); err != nil || changed != differs {
			t.Errorf("%s in upper case: changed is %t, %v", record, changed, err)
		}
	}
}
