package desired

import (
	"net/netip"
	"strings"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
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

// TestFirewallItems: each setting gives a server its rules.
func TestFirewallItems(t *testing.T) {
	const (
		newCluster = "cluster.close_own_ports = true\nmail.block_direct_smtp = true\n"
		allow      = `"allow":["10.0.0.1/32","10.0.0.2/32","10.0.0.3/32"]`
		own        = `{"ports":null,` + allow + `,"own_only":true,"own_database":3306}`
		whole      = `{"ports":[3307],` + allow + `}`
		smtp       = `{"uids":"20000-29999","allow":["10.0.0.1","10.0.0.2","10.0.0.3","203.0.113.1"]}`
	)
	for _, tt := range []struct{ settings, want string }{
		{"", ""},
		{newCluster, own + smtp},
		{newCluster + "storage.enabled = false", smtp},
		{newCluster + "cluster.firewall = true\ndatabase.server = '10.0.0.1:3307'", whole + smtp},
	} {
		config, err := conf.Parse("iwx.toml", []byte("cluster.public_addresses = '10.0.0.1=203.0.113.1'\n"+tt.settings))
		if err != nil {
			t.Fatal(err)
		}
		c := Cluster{Config: config, Sites: true, Identity: &cluster.Identity{Manager: netip.MustParseAddrPort("10.0.0.1:2480")}}
		c.Members = []cluster.Registration{
			{ID: "web1", Membership: cluster.Member, Address: netip.MustParseAddr("10.0.0.2"), Network: &host.Network{}},
			{ID: "web2", Membership: cluster.Member, Address: netip.MustParseAddr("10.0.0.3"), Network: &host.Network{}},
		}
		var profile items
		c.addFirewall(&profile, "web1")
		got := ""
		for _, item := range profile.list {
			got += string(item.Spec)
		}
		if got != tt.want || profile.err != nil {
			t.Errorf("with\n%s\ngot  %s\nwant %s\n%v", tt.settings, got, tt.want, profile.err)
		}
	}
}
