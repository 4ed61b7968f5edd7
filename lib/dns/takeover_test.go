package dns

import (
	"net/netip"
	"strings"
	"testing"
)

func TestRecordsFollowTakeover(t *testing.T) {
	old, manager, standby := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("192.0.2.3")
	long := "v=spf1 ip4:192.0.2.1 a:" + strings.Repeat("a", 225) + " -all"
	zone := &Zone{Name: "example.org", Imported: true, Sets: []Set{
		{Name: Apex, Type: "MX", Data: []string{"10 Mail.Example.ORG."}},
		{Name: "mail", Type: "A", Data: []string{"192.0.2.1"}},
		{Name: "other", Type: "A", Data: []string{"192.0.2.1"}},
		{Name: Apex, Type: "TXT", Data: []string{`"v=spf1 mx ip4:192.0.2.1 ~all"`}},
		{Name: "foreign", Type: "TXT", Data: []string{`"v=spf1 ip4:192.0.2.10 -all"`}},
		{Name: "long", Type: "TXT", Data: []string{`"` + long + `"`}},
	}}
	text, err := Render(zone, &Defaults{
		Servers:  []Host{{"web1", []netip.Addr{manager}}},
		Managers: Managers{Present: []netip.Addr{manager, standby}, Former: []netip.Addr{old}, Absent: []netip.Addr{old}},
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"mail\t0\tIN\tA\t192.0.2.2\n", "other\t0\tIN\tA\t192.0.2.1\n", `"v=spf1 ip4:192.0.2.2 ip4:192.0.2.3 mx ip4:192.0.2.1 ~all"`,
		`"v=spf1 ip4:192.0.2.10 -all"`, `"v=spf1 ip4:192.0.2.2 ip4:192.0.2.3 " "ip4:192.0.2.1 a:`,
	} {
		if !strings.Contains(text(1), want) {
			t.Errorf("no %q in:\n%s", want, text(1))
		}
	}
	if !zone.IsMailHost(zone.Sets, "mail") {
		t.Error("the MX record does not lead to mail")
	}
	if zone.Sets[1].Data[0] != "192.0.2.1" {
		t.Error("the stored zone was changed")
	}
}

func TestIPv6FollowsTakeover(t *testing.T) {
	zone := &Zone{Name: "example.org", Imported: true, Sets: []Set{
		{Name: Apex, Type: "MX", Data: []string{"10 mail.example.org."}},
		{Name: "mail", Type: "A", Data: []string{"192.0.2.1"}},
		{Name: "mail", Type: "AAAA", Data: []string{"2001:db8::1"}},
	}}
	old := []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	for second, want := range map[string]int{"2001:db8::2": 1, "192.0.2.3": 0} {
		present := []netip.Addr{netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr(second)}
		text, err := Render(zone, &Defaults{Servers: []Host{{"web1", present[:1]}}, Managers: Managers{present, old, old}})
		if err != nil {
			t.Fatal(err)
		}
		if got := text(1); strings.Count(got, "AAAA") != want || strings.Count(got, second) != want {
			t.Errorf("with the managers at %v:\n%s", present, got)
		}
	}
}
