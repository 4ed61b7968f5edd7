package preflight

import (
	"context"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/fstest"

	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/testenv"
)

// answers simulates programs; the keys are the command lines.
func answers(outputs map[string]string) func(context.Context, string, ...string) ([]byte, error) {
	return func(_ context.Context, name string, args ...string) ([]byte, error) {
		out, known := outputs[strings.Join(append([]string{name}, args...), " ")]
		if !known {
			return nil, &exec.Error{Name: name, Err: exec.ErrNotFound}
		}
		return []byte(out), nil
	}
}

func TestFirewall(t *testing.T) {
	const ports = " is active and must accept 53/tcp 53/udp 25/tcp 80/tcp 110/tcp 143/tcp 443/tcp 465/tcp 587/tcp 993/tcp 995/tcp 2049/tcp 2480/tcp 4190/tcp"
	tests := []struct {
		name           string
		commands       map[string]string
		want           prereq.Status
		detail, remedy string
	}{
		{"none", nil, prereq.OK, "no local firewall", ""},
		{"firewalld stopped", map[string]string{"firewall-cmd --state": "not running\n"}, prereq.OK, "no local firewall", ""},
		{"firewalld, and what it wrote", map[string]string{"firewall-cmd --state": "running\n", "firewall-cmd --list-all": "\n", "iptables -S INPUT": "-P INPUT DROP\n"},
			prereq.Warn, "firewalld" + ports, "firewall-cmd --permanent --add-port=53/tcp --add-port=53/udp "},
		{"firewalld with most", map[string]string{"firewall-cmd --state": "running\n", "firewall-cmd --list-all": "25/tcp 53/tcp 53/udp 80/tcp 110/tcp 143/tcp 443/tcp 465/tcp 587/tcp 993/tcp 995/tcp 2049/tcp 4190/tcp\n"},
			prereq.Warn, "must accept 2480/tcp", "firewall-cmd --permanent --add-port=2480/tcp && firewall-cmd --reload"},
		{"firewalld with all", map[string]string{"firewall-cmd --state": "running\n", "firewall-cmd --list-all": "25/tcp 53/tcp 53/udp 80/tcp 110/tcp 143/tcp 443/tcp 465/tcp 587/tcp 993/tcp 995/tcp 2049/tcp 2480/tcp 4190/tcp\n"},
			prereq.OK, "firewalld accepts 53/tcp", ""},
		{"iptables accepts", map[string]string{"iptables -S INPUT": "-P INPUT ACCEPT\n-A INPUT -s 192.0.2.9/32 -j DROP\n"}, prereq.OK, "no local firewall", ""},
		{"iptables drops", map[string]string{"iptables -S INPUT": "-P INPUT DROP\n-A INPUT -p tcp --dport 22 -j ACCEPT\n"}, prereq.Warn, "iptables" + ports, "iptables -S INPUT"},
		{"iptables rejects last", map[string]string{"iptables -S INPUT": "-P INPUT ACCEPT\n-A INPUT -i lo -j ACCEPT\n" +
			"-A INPUT -j REJECT --reject-with icmp-host-prohibited\n"}, prereq.Warn, "iptables" + ports, "iptables -S INPUT"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := fake(t)
			s.Command, s.Peers = answers(tt.commands), []netip.Addr{netip.MustParseAddr("192.0.2.11")}
			checkOne(t, s, prereq.NameFirewall, Result{tt.want, tt.detail, tt.remedy})
		})
	}
}

func TestOpenPortsFollowUsage(t *testing.T) {
	for name, tt := range map[string]struct {
		uses prereq.Usage
		want string
	}{
		"nothing":         {prereq.Usage{}, "80 443 2049 2480"},
		"own mail server": {prereq.Usage{Ports: []uint16{25}}, "25 80 443 2049 2480"},
		"mail":            {prereq.Usage{Mail: true}, "25 80 110 143 443 465 587 993 995 2049 2480 4190"},
		"zones":           {prereq.Usage{Zones: true}, "53 53/udp 80 443 2049 2480"},
	} {
		h := Host{Role: Manager, Uses: &tt.uses}
		got := strings.ReplaceAll(strings.Join(h.openPorts(t.Context()), " "), "/tcp", "")
		if got != tt.want {
			t.Errorf("%s: %s, want %s", name, got, tt.want)
		}
	}
}

func TestOpenPorts(t *testing.T) {
	const (
		services = "25 80 110 143 443 465 587 993 995 "
		proxied  = " 10025 10080 10110 10143 10443 10465 10587 10993 10995 14190"
	)
	for name, tt := range map[string]struct {
		host Host
		want string
	}{
		"node":               {Host{Role: Node, Database: conf.Database{Server: "192.0.2.1"}}, "4190" + proxied},
		"standby":            {Host{Role: Node, Standby: true, Port: 2481}, "2049 2481 4190" + proxied},
		"standby, replica":   {Host{Role: Node, Standby: true, Replica: true}, "2049 2480 3307 4190" + proxied},
		"manager":            {Host{Role: Manager}, "2049 2480 4190"},
		"manager, database":  {Host{Role: Manager, Database: conf.Database{Server: "192.0.2.1"}}, "2049 2480 3306 4190"},
		"database elsewhere": {Host{Role: Manager, Database: conf.Database{Server: "192.0.2.9", Login: "/root/login"}}, "2049 2480 4190"},
	} {
		tt.host.DNS.Provider = "none"
		tt.host.Command = answers(map[string]string{"mariadb -NBe SELECT @@port": "3307\n"})
		if got := strings.ReplaceAll(strings.Join(tt.host.openPorts(t.Context()), " "), "/tcp", ""); got != services+tt.want {
			t.Errorf("%s: %s, want %s", name, got, services+tt.want)
		}
	}
}

// The answers come from the real nft in a network namespace of its own.
func TestNftables(t *testing.T) {
	testenv.Need(t, "nft", "unshare")
	const input = "type filter hook input priority 0; "
	for rules, want := range map[string]prereq.Status{
		"": prereq.OK,
		input + "policy accept; tcp dport 1 drop": prereq.OK,
		input + "tcp dport 1 drop; tcp dport { 80, 443 } accept; }; chain other { type filter hook forward priority 0; drop": prereq.OK,
		input + "policy drop; tcp dport { 80, 443 } accept":                                                                  prereq.Warn,
		input + "tcp dport { 80, 443 } accept; drop":                                                                         prereq.Warn,
		input + "ct state established accept; counter reject with icmpx type admin-prohibited":                               prereq.Warn,
	} {
		cmd := exec.CommandContext(t.Context(), "unshare", "-rn", "sh", "-c", "nft -f - && nft list ruleset")
		cmd.Stdin = strings.NewReader("table inet f { chain in { " + rules + "; }; }")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v %s", rules, err, out)
		}
		s := fake(t)
		s.Command = answers(map[string]string{"nft list ruleset": string(out)})
		if got := s.Firewall(t.Context()); got.Status != want {
			t.Errorf("%s: %+v, want %s\n%s", rules, got, want, out)
		}
	}
}

// TestMissingRules: only missing rules are printed, and NFS is opened only to the cluster.
func TestMissingRules(t *testing.T) {
	s := fake(t)
	s.Services, s.Peers = []uint16{25, 80, 443, 2049}, []netip.Addr{netip.MustParseAddr("10.0.0.11"), netip.MustParseAddr("10.0.0.12")}
	s.Command = answers(map[string]string{"firewall-cmd --state": "running", "firewall-cmd --list-all": `services: http ssh
		ports: 443/tcp
		rule family="ipv4" source address="10.0.0.11/32" port port="2049" protocol="tcp" accept`})
	want := "firewall-cmd --permanent --add-port=25/tcp && firewall-cmd --permanent --add-rich-rule='rule family=ipv4 source address=10.0.0.12/32 port port=2049 protocol=tcp accept' && firewall-cmd --reload"
	if got := s.Firewall(t.Context()); got.Remedy != want {
		t.Errorf("firewalld: %+v", got)
	}
	if err := os.CopyFS(s.Sys, fstest.MapFS{
		"etc/ufw/ufw.conf": {Data: []byte("ENABLED=yes\n")},
		"etc/ufw/user.rules": {Data: []byte(`### tuple ### deny tcp 20:30 0.0.0.0/0 any 0.0.0.0/0 in
### tuple ### allow any 25 0.0.0.0/0 any 0.0.0.0/0 in
### tuple ### allow tcp 80,443 0.0.0.0/0 any 0.0.0.0/0 WWW%20Full - in comment=78
### tuple ### allow any any 0.0.0.0/0 any 10.0.0.11 in
### tuple ### allow tcp 2049 0.0.0.0/0 any 0.0.0.0/0 out
`)}}); err != nil {
		t.Fatal(err)
	}
	if got := s.Firewall(t.Context()); got.Remedy != "ufw allow 25/tcp && ufw allow from 10.0.0.12/32 to any port 2049 proto tcp" {
		t.Errorf("ufw: %+v", got)
	}
	s.Services, s.Limited = []uint16{80}, map[string][]netip.Prefix{
		"5405/udp": {netip.MustParsePrefix("10.0.0.11/32"), netip.MustParsePrefix("10.0.0.12/32")},
		"2481/tcp": {netip.MustParsePrefix("198.51.100.0/24")},
	}
	want = "ufw allow from 198.51.100.0/24 to any port 2481 proto tcp && ufw allow from 10.0.0.12/32 to any port 5405 proto udp"
	if got := s.Firewall(t.Context()); got.Remedy != want {
		t.Errorf("optional features: %+v", got)
	}
}
