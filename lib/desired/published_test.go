package desired

import (
	"net/netip"
	"strings"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// clusterWith returns a cluster whose manager has the cluster address 10.0.0.1 and some outward addresses. vips is a
// list such as "10.0.0.100 off http, 192.0.2.80", with each one's setting and services.
func clusterWith(outward, vips string) *Cluster {
	c := &Cluster{Identity: &cluster.Identity{Address: netip.MustParseAddr("10.0.0.1")}}
	c.Outward = lists.Map(strings.Fields(outward), netip.MustParseAddr)
	c.Source6 = c.Outward[len(c.Outward)-1]
	c.Config.Cluster.PublicAddresses = "10.0.0.99=198.51.100.99"
	for text := range strings.SplitSeq(vips, ",") {
		words := strings.Fields(text)
		vip := lb.VIP{Addr: netip.MustParseAddr(words[0])}
		for _, word := range words[1:] {
			service, err := lb.Lookup(word)
			if err != nil {
				vip.Publish = lb.Publish(word)
				continue
			}
			c.Balancing.Policies = append(c.Balancing.Policies, lb.NewPolicy(service, vip.Addr))
		}
		c.Balancing.VIPs = append(c.Balancing.VIPs, vip)
	}
	return c
}

func words(addrs []netip.Addr) string { return lists.Join(addrs, " ", netip.Addr.String) }

func TestPublished(t *testing.T) {
	const public, private, both = "203.0.113.1", "10.0.0.1", "203.0.113.1 2001:db8::1"
	for _, tt := range []struct{ outward, vips, sites, mail string }{
		{public, "192.0.2.80", "192.0.2.80", "192.0.2.80"},
		{public, "192.0.2.80 off http smtp", public, public},
		{public, "10.0.0.100 3306", public, public},
		{both, "10.0.0.100 3306", both, both},
		{public, "10.0.0.100 http smtp", public, public},
		{public, "100.64.0.1 http", public, public},
		{public, "10.0.0.100 on http", "10.0.0.100", "10.0.0.100"},
		{public, "10.0.0.99 http", "198.51.100.99", "198.51.100.99"},
		{private, "10.0.0.100 http, 192.0.2.80 http", "192.0.2.80", "192.0.2.80"},
		{private, "10.0.0.100 http, 192.0.2.80", "192.0.2.80", "192.0.2.80"},
		{private, "192.0.2.80 http, 192.0.2.81 smtp", "192.0.2.80", "192.0.2.81"},

		// Without a public address to use instead, a private one serves.
		{private, "10.0.0.100", "10.0.0.100", "10.0.0.100"},
		{private, "10.0.0.100 http, 10.0.0.101 off 3306", "10.0.0.100", "10.0.0.100"},
		{private, "10.0.0.100 http, 192.0.2.80 off", "10.0.0.100", "10.0.0.100"},
		{"10.0.0.1 2001:db8::1", "10.0.0.100 http", "10.0.0.100", "10.0.0.1 2001:db8::1"},

		// IPv4 stays, unless the service is balanced only over public IPv6.
		{public, "fd00::100 3306", public, public},
		{public, "fd00::100 http", public + " fd00::100", public},
		{public, "2001:db8::80", public + " 2001:db8::80", public + " 2001:db8::80"},
		{public, "10.0.0.100 http, 2001:db8::80 http smtp", public + " 2001:db8::80", "2001:db8::80"},

		// These are the answers of earlier versions.
		{public, "10.0.0.100 kept 3306", "10.0.0.100", "10.0.0.100"},
		{public, "10.0.0.100 kept http, 192.0.2.80 kept http smtp", "10.0.0.100 192.0.2.80", "192.0.2.80"},
		{public, "10.0.0.100 kept 3306, 192.0.2.80 kept http", "192.0.2.80", "10.0.0.100 192.0.2.80"},
		{public, "2001:db8::80 kept", "2001:db8::80", "2001:db8::80"},
	} {
		c := clusterWith(tt.outward, tt.vips)
		for _, when := range []string{"before", "after"} {
			if got := c.Published(); words(got.Sites) != tt.sites || words(got.Mail) != tt.mail {
				t.Errorf("%+v, %s ReleaseKept: got %v", tt, when, got)
			}
			c.ReleaseKept()
		}
	}
}

// TestReleaseKept: a private virtual IP that an earlier version did not publish falls under the default.
func TestReleaseKept(t *testing.T) {
	c := clusterWith("10.0.0.1", "10.0.0.100 kept 3306, 10.0.0.101 kept http, 192.0.2.80 kept http smtp")
	c.ReleaseKept()
	for i, want := range []lb.Publish{lb.PublishAuto, lb.PublishKept, lb.PublishAuto} {
		if vip := c.Balancing.VIPs[i]; vip.Publish != want {
			t.Errorf("%s is %q", vip.Addr, vip.Publish)
		}
	}
}

// TestPublishedWithoutSharedPorts: mail then arrives only where HAProxy balances it, or at the manager.
func TestPublishedWithoutSharedPorts(t *testing.T) {
	for vips, want := range map[string]string{
		"10.0.0.100 3306":                      "203.0.113.1",
		"192.0.2.80 smtp":                      "192.0.2.80",
		"192.0.2.80 http, 192.0.2.81 off smtp": "203.0.113.1",
		"192.0.2.80 kept http":                 "10.0.0.1",
	} {
		c := clusterWith("203.0.113.1 2001:db8::1", vips)
		c.Balancing.Engine, c.Mail.Revision = "haproxy", "1"
		if got := words(c.Published().Mail); got != want {
			t.Errorf("%s: got %s", vips, got)
		}
	}
}

func TestPublishedAfterPromotion(t *testing.T) {
	for _, tt := range []struct{ vips, standby, want string }{
		{"10.0.0.100 3306", "10.0.0.2", "10.0.0.100"},
		{"10.0.0.100 3306", "203.0.113.2 2001:db8::2", "203.0.113.2 2001:db8::2"},
		{"192.0.2.80 http", "203.0.113.2", "192.0.2.80"},
	} {
		c := clusterWith("203.0.113.1", tt.vips)
		network := &host.Network{Outward: lists.Map(strings.Fields(tt.standby), netip.MustParseAddr)}
		c.Members = []cluster.Registration{{ID: "id1", Membership: cluster.Member, Address: netip.MustParseAddr("10.0.0.2"), Network: network}}
		c.Standby.Node = "id1"
		before := c.Published()
		if got := words(c.AfterPromotion().Published().Sites); got != tt.want || !c.Published().Equal(before) {
			t.Errorf("%+v: got %s, and %v without the promotion", tt, got, c.Published())
		}
	}
}

func TestUnpublished(t *testing.T) {
	c := clusterWith("203.0.113.1", "10.0.0.100 3306, 10.0.0.101 off http, 10.0.0.102 http")
	if private, anyPublic := c.Unpublished(); strings.Join(private, " ") != "10.0.0.102" || !anyPublic {
		t.Errorf("got %q, %t", private, anyPublic)
	}
}
