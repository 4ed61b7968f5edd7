package desired

import (
	"fmt"
	"net/netip"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/mail/mailitem"
	"iwx/lib/sys/conf"
)

// TestSenders: a node that moves sends mail from either address, and nobody through an external balancer.
func TestSenders(t *testing.T) {
	config, err := conf.Parse("iwx.toml", []byte("[lb]\nproxies = \"192.0.2.12 198.51.100.0/24\"\n"))
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{Config: config, Members: []cluster.Registration{
		{Address: netip.MustParseAddr("192.0.2.13"), FormerAddr: netip.MustParseAddr("192.0.2.11")},
		{Address: netip.MustParseAddr("192.0.2.12")}, {Address: netip.MustParseAddr("198.51.100.7")}, {},
	}}
	if is := fmt.Sprint(c.senders()); is != "[192.0.2.11/32 192.0.2.13/32]" {
		t.Error(is)
	}
}

// TestSendmailOnly: with the setting, every server closes SMTP to the users of sites.
func TestSendmailOnly(t *testing.T) {
	for text, want := range map[string]string{"": "", "[mail]\nsendmail_only = true\n[site]\nuid_range = \"30000-30999\"\n": "30000-30999"} {
		config, err := conf.Parse("iwx.toml", []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		c := &Cluster{Identity: &cluster.Identity{Manager: netip.MustParseAddrPort("192.0.2.1:2480")}, Config: config, Mail: Mail{Revision: "r1"}}
		for name, node := range map[string]*cluster.Registration{"manager": nil, "node": {Address: netip.MustParseAddr("192.0.2.11")}} {
			var profile items
			var spec mailitem.Spec
			if c.addMail(&profile, node, nil); profile.err != nil {
				t.Fatal(profile.err)
			}
			if err := profile.list[0].Decode(&spec); err != nil || spec.SendmailOnly != want {
				t.Errorf("%s: closed to %q, want %q: %v", name, spec.SendmailOnly, want, err)
			}
		}
	}
}

// TestMailAddresses: with HAProxy, the MX leads to a virtual IP only if that balances SMTP.
func TestMailAddresses(t *testing.T) {
	own, vip := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.100")
	for service, want := range map[string]netip.Addr{"http": own, "smtp": vip} {
		c := &Cluster{Identity: &cluster.Identity{Address: own}, Mail: Mail{Revision: "r1"}}
		c.Balancing.Engine, c.Balancing.Policies = "haproxy", []lb.Policy{{Service: service, VIP: vip}}
		if got := c.MailAddresses(); len(got) != 1 || got[0] != want {
			t.Errorf("%s is balanced: %v", service, got)
		}
	}
}

// TestOtherMailAddresses: the manager accepts mail at all its addresses, unless it leaves some to HAProxy.
func TestOtherMailAddresses(t *testing.T) {
	present := []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("fe80::1"), netip.MustParseAddr("198.51.100.7")}
	for engine, want := range map[string]string{"ipvs": "[192.0.2.1 198.51.100.7]", "haproxy": "[192.0.2.1]"} {
		c := &Cluster{Identity: &cluster.Identity{Manager: netip.MustParseAddrPort("192.0.2.1:2480")}, Mail: Mail{Revision: "r1"}}
		c.Balancing.Engine, c.Balancing.VIPs = engine, make([]lb.VIP, 1)
		if got := fmt.Sprint(c.OtherMailAddresses(present)); got != want {
			t.Errorf("%s: got %s, want %s", engine, got, want)
		}
	}
}
