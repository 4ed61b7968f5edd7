package firewall_test

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"iwx/lib/converge/firewall"
)

func TestUFWBans(t *testing.T) {
	const rules = `### tuple ### allow tcp 25,465:587 0.0.0.0/0 any 203.0.113.50 in
### tuple ### deny_log any any 0.0.0.0/0 any 203.0.113.0/24 in comment=78
### tuple ### deny udp 53 0.0.0.0/0 any 198.51.100.1 in
### tuple ### deny any any 0.0.0.0/0 any 198.51.100.2 out
### tuple ### route:deny any any 0.0.0.0/0 any 198.51.100.3 in
### tuple ### deny any any 0.0.0.0/0 any 10.0.0.0/8 in_eth0
### tuple ### deny any any 0.0.0.0/0 any 198.51.100.5 in_eth0
### tuple ### allow any any 0.0.0.0/0 any 0.0.0.0/0 in_wg0
### tuple ### deny any any 0.0.0.0/0 any 224.0.0.0/3 in
### tuple ### deny tcp 80 0.0.0.0/0 any 0.0.0.0/0 in
### tuple ### reject tcp 80,443 192.0.2.2 1024:2048 198.51.100.4 WWW%20Full - in
### tuple ### limit tcp 22 0.0.0.0/0 any 0.0.0.0/0 in
`
	const bans = `ip saddr 203.0.113.50/32 ip daddr 0.0.0.0/0 tcp dport { 25,465-587 } accept
ip saddr 203.0.113.0/24 ip daddr 0.0.0.0/0 reject with tcp reset
ip saddr 198.51.100.5/32 ip daddr 0.0.0.0/0 reject with tcp reset
ip saddr 198.51.100.4/32 ip daddr 192.0.2.2/32 tcp dport { 80,443 } tcp sport { 1024-2048 } reject with tcp reset
`
	for name, test := range map[string]struct{ enabled, rules, want string }{
		"bans":     {"yes", rules, bans},
		"disabled": {"no", rules, ""},
		"no ban":   {"yes", "### tuple ### allow tcp 80 0.0.0.0/0 any 0.0.0.0/0 in\n", ""},
	} {
		sys := t.TempDir()
		err := os.CopyFS(sys, fstest.MapFS{
			"etc/ufw/ufw.conf":   {Data: []byte("ENABLED=" + test.enabled + "\n")},
			"etc/ufw/user.rules": {Data: []byte(test.rules)},
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := firewall.UFWBans(sys); got != test.want {
			t.Errorf("%s: got\n%swant\n%s", name, got, test.want)
		}
	}
}

func TestUFWRestrictions(t *testing.T) {
	const office, all = "allow tcp 993 0.0.0.0/0 any 198.51.100.0/24 in", "allow tcp 993 0.0.0.0/0 any 0.0.0.0/0 in"
	own := []netip.Addr{netip.MustParseAddr("192.0.2.100")}
	for name, test := range map[string]struct {
		policy string
		rules  []string
		want   string
	}{
		"an office":              {"DROP", []string{office, "allow any any 0.0.0.0/0 any 203.0.113.9 in"}, "[198.51.100.0/24 203.0.113.9/32] false"},
		"a private interface":    {"DROP", []string{office, "allow any any 0.0.0.0/0 any 0.0.0.0/0 in_eth1"}, "[198.51.100.0/24] false"},
		"closed by a rule":       {"ACCEPT", []string{office, "deny tcp 993 0.0.0.0/0 any 0.0.0.0/0 in"}, "[198.51.100.0/24 ::/0] false"},
		"a limit":                {"DROP", []string{"limit tcp 993 0.0.0.0/0 any 0.0.0.0/0 in"}, "[] true"},
		"open by default":        {"ACCEPT", []string{office}, ""},
		"open to all too":        {"DROP", []string{office, "allow tcp 993 192.0.2.100 any 0.0.0.0/0 in"}, ""},
		"only the cluster":       {"DROP", []string{"allow tcp 993 0.0.0.0/0 any 192.0.2.0/24 in"}, ""},
		"only an administrator":  {"DROP", []string{"allow any any 0.0.0.0/0 any 203.0.113.9 in"}, ""},
		"after the closing rule": {"DROP", []string{"deny tcp 993 0.0.0.0/0 any 0.0.0.0/0 in", office}, ""},
		"closed elsewhere":       {"DROP", []string{office, "deny tcp 993 10.9.9.9 any 0.0.0.0/0 in", all}, ""},
		"open elsewhere":         {"DROP", []string{office, "allow tcp 993 10.9.9.9 any 0.0.0.0/0 in"}, "[198.51.100.0/24] false"},
		"a source port":          {"DROP", []string{office, "allow tcp 993 0.0.0.0/0 20 0.0.0.0/0 in"}, "[198.51.100.0/24] false"},
		"open to IPv6":           {"DROP", []string{office, "allow tcp 993 ::/0 any ::/0 in"}, "[198.51.100.0/24 ::/0] false"},
		"only a VPN":             {"DROP", []string{"allow tcp 993 0.0.0.0/0 any 10.8.0.0/24 in_wg0"}, ""},
		"another port":           {"DROP", []string{"allow tcp 22 0.0.0.0/0 any 198.51.100.0/24 in"}, ""},
	} {
		sys := t.TempDir()
		err := os.CopyFS(sys, fstest.MapFS{
			"etc/default/ufw":    {Data: []byte(`DEFAULT_INPUT_POLICY="` + test.policy + `"`)},
			"etc/ufw/ufw.conf":   {Data: []byte("ENABLED=yes\n")},
			"etc/ufw/user.rules": {Data: []byte("### tuple ### " + strings.Join(test.rules, "\n### tuple ### ") + "\n")},
		})
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, r := range firewall.UFWRestrictions(sys, []uint16{993}, own, []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}) {
			got += fmt.Sprint(r.Only, " ", r.IsLimited)
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
