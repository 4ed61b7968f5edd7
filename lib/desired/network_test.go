package desired

import (
	"net/netip"
	"strings"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/sys/lists"
)

func TestPublic(t *testing.T) {
	for _, tt := range []struct{ own, outward, setting, want string }{
		{"10.0.0.1", "10.0.0.1 fd00::1", "", "10.0.0.1"},
		{"10.0.0.1", "100.64.0.1", "", "10.0.0.1"},
		{"10.0.0.1", "203.0.113.1 2001:db8::1", "", "203.0.113.1 2001:db8::1"},
		{"10.0.0.1", "10.0.0.1 2001:db8::1", "", "10.0.0.1 2001:db8::1"},
		{"192.0.2.1", "203.0.113.1", "", "192.0.2.1"},
		{"2001:db8::1", "203.0.113.1 2001:db8::1", "", "2001:db8::1 203.0.113.1"},
		{"10.0.0.1", "203.0.113.1 2001:db8::1", "10.0.0.1=192.0.2.9", "192.0.2.9"},
		{"10.0.0.1", "172.16.0.1", "172.16.0.1=192.0.2.9", "192.0.2.9"},
	} {
		c := Cluster{Identity: &cluster.Identity{Address: netip.MustParseAddr(tt.own)}, Outward: lists.Map(strings.Fields(tt.outward), netip.MustParseAddr)}
		c.Source6 = c.Outward[len(c.Outward)-1]
		c.Config.Cluster.PublicAddresses = tt.setting
		if got := lists.Join(c.ZoneValues("").Web, " ", netip.Addr.String); got != tt.want {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
}
