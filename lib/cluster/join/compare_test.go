package join

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/host"
)

func address(prefix string) host.Address {
	p := netip.MustParsePrefix(prefix)
	return host.Address{Prefix: p, Interface: "eth0", Loopback: p.Addr().IsLoopback()}
}

// fitting returns a manager and a candidate that pass every check.
func fitting() (ManagerInfo, Candidate) {
	m := ManagerInfo{
		Facts: host.Facts{
			MachineID: strings.Repeat("a", 32), OS: host.OS{ID: "debian", Version: "12"}, Arch: "amd64",
			Addresses: []host.Address{address("127.0.0.1/8"), address("192.0.2.1/24"), address("198.51.100.1/24")},
			Users:     []host.User{{Name: "anna", UID: 1000, GID: 1000}, {Name: "bert", UID: 1001, GID: 1001}},
		},
		QuorumIP: netip.MustParseAddr("192.0.2.1"),
		Version:  "0.4.0",
	}
	c := Candidate{
		Name: "web2",
		Facts: host.Facts{
			MachineID: strings.Repeat("b", 32), OS: m.Facts.OS, Arch: "amd64",
			Addresses: []host.Address{address("127.0.0.1/8"), address("192.0.2.7/24")},
			Users:     []host.User{{Name: "anna", UID: 1000, GID: 100}, {Name: "carl", UID: 1002, GID: 1002}},
		},
		Version: "0.4.2",
		Skew:    -4 * time.Second,
	}
	return m, c
}

func TestFitting(t *testing.T) {
	m, c := fitting()
	checks := Compare(m, c, []Member{{"web1", strings.Repeat("c", 32)}})
	for _, check := range checks {
		if check.Status != prereq.OK {
			t.Errorf("%+v", check)
		}
		if !slices.Contains(prereq.Names(), check.Name) {
			t.Errorf("%q is not a known name", check.Name)
		}
	}
	if len(checks) != 8 {
		t.Errorf("%d checks, want 8", len(checks))
	}
}

func TestCompare(t *testing.T) {
	rocky := func(version string) host.OS {
		return host.OS{ID: "rocky", Version: version, Like: []string{"rhel", "centos", "fedora"}}
	}
	id := func(letter string) string { return strings.Repeat(letter, 32) }
	tests := []struct {
		name   string
		change func(m *ManagerInfo, c *Candidate)
		check  string
		want   prereq.Status
		detail string
		remedy string
	}{
		{"other release", func(_ *ManagerInfo, c *Candidate) { c.Facts.OS.Version = "11" }, "os-version", prereq.Fail, "debian 12, the node debian 11", "install debian 12"},
		{"other system", func(_ *ManagerInfo, c *Candidate) { c.Facts.OS = host.OS{ID: "ubuntu", Version: "12"} }, "os-version", prereq.Fail, "ubuntu", "install debian 12"},
		{"minor of rhel", func(m *ManagerInfo, c *Candidate) { m.Facts.OS, c.Facts.OS = rocky("9.3"), rocky("9.4") }, "os-version", prereq.Warn, "rocky 9.3", "dnf"},
		{"major of rhel", func(m *ManagerInfo, c *Candidate) { m.Facts.OS, c.Facts.OS = rocky("8.9"), rocky("9.4") }, "os-version", prereq.Fail, "rocky 8.9", "install"},
		{"minor of ubuntu", func(m *ManagerInfo, c *Candidate) {
			m.Facts.OS, c.Facts.OS = host.OS{ID: "ubuntu", Version: "24.04"}, host.OS{ID: "ubuntu", Version: "24.10"}
		}, "os-version", prereq.Fail, "24.10", "install"},
		{"arch", func(_ *ManagerInfo, c *Candidate) { c.Facts.Arch = "arm64" }, "arch", prereq.Fail, "amd64, the node arm64", "architecture"},
		{"other segment", func(_ *ManagerInfo, c *Candidate) { c.Facts.Addresses[1] = address("203.0.113.7/24") }, "segment", prereq.Fail, "192.0.2.0/24, but the node has 127.0.0.1/8 203.0.113.7/24", "ADDRESS/24"},
		{"segment of another address of the manager", func(_ *ManagerInfo, c *Candidate) { c.Facts.Addresses[1] = address("198.51.100.7/24") }, "segment", prereq.Fail, "198.51.100.7/24", "192.0.2.0/24"},
		{"quorum IP without a network", func(m *ManagerInfo, _ *Candidate) {
			m.Facts.Addresses = []host.Address{address("192.0.2.1/24"), address(m.QuorumIP.String() + "/32")}
		}, "segment", prereq.OK, "is in 192.0.2.0/24", ""},
		{"routed private network", func(m *ManagerInfo, c *Candidate) {
			m.Facts.Addresses, m.QuorumIP = []host.Address{address("10.0.0.10/32")}, netip.MustParseAddr("10.0.0.10")
			c.Facts.Addresses[1], c.Source = address("10.0.0.11/32"), netip.MustParseAddr("10.0.0.11")
		}, "segment", prereq.OK, "through a private network", ""},
		{"across the internet", func(_ *ManagerInfo, c *Candidate) {
			c.Facts.Addresses[1], c.Source = address("203.0.113.7/32"), netip.MustParseAddr("203.0.113.7")
		}, "segment", prereq.Fail, "is a public address", "quorum-ip PRIVATE-IP"},
		{"quorum IP gone", func(m *ManagerInfo, _ *Candidate) { m.QuorumIP = netip.MustParseAddr("192.0.2.99") }, "segment", prereq.Fail, "192.0.2.99", "ip -brief"},
		{"all on loopback", func(m *ManagerInfo, c *Candidate) {
			m.QuorumIP = netip.MustParseAddr("127.0.0.1")
			c.Facts.Addresses = []host.Address{address("127.0.0.2/8")}
		}, "segment", prereq.OK, "127.0.0.2 is in 127.0.0.0/8", ""},
		{"no addresses", func(_ *ManagerInfo, c *Candidate) { c.Facts.Addresses = nil }, "segment", prereq.Fail, "192.0.2.0/24", "ip address add"},
		{"clock at the limit", func(_ *ManagerInfo, c *Candidate) { c.Skew = MaxSkew }, "clock", prereq.OK, "", ""},
		{"clock ahead", func(_ *ManagerInfo, c *Candidate) { c.Skew = 95 * time.Second }, "clock", prereq.Fail, "95 s ahead of", "iwx-cluster-setup preflight"},
		{"clock behind", func(_ *ManagerInfo, c *Candidate) { c.Skew = -6 * time.Second }, "clock", prereq.Fail, "6 s behind", "iwx-cluster-setup preflight"},
		{"next protocol", func(m *ManagerInfo, c *Candidate) { m.Protocol, c.Protocol = 5, 6 }, "version", prereq.OK, "0.4.2", ""},
		{"last protocol", func(m *ManagerInfo, c *Candidate) { m.Protocol, m.OldestProtocol, c.Protocol = 6, 5, 5 }, "version", prereq.OK, "0.4.2", ""},
		{"two protocols on", func(m *ManagerInfo, c *Candidate) { m.Protocol, c.Protocol = 5, 7 }, "version", prereq.Fail, "0.4.2", "install iwx 0.4.0"},
		{"no protocol", func(m *ManagerInfo, _ *Candidate) { m.Protocol, m.OldestProtocol = 5, 5 }, "version", prereq.Fail, "0.4.2", "install iwx 0.4.0"},
		{"the oldest release", func(_ *ManagerInfo, c *Candidate) { c.Version = "0.2.3587" }, "version", prereq.OK, "0.2.3587", ""},
		{"an older release", func(_ *ManagerInfo, c *Candidate) { c.Version = "0.2.3387" }, "version", prereq.Fail, "0.2.3387", "install iwx 0.4.0"},
		{"no number on both", func(m *ManagerInfo, c *Candidate) { m.Version, c.Version = "dev", "dev" }, "version", prereq.OK, "dev", ""},
		{"manager's machine-id", func(m *ManagerInfo, c *Candidate) { c.Facts.MachineID = m.Facts.MachineID }, "machine-id", prereq.Fail, "the same machine-id as the manager", "systemd-id128 new"},
		{"member's machine-id", func(_ *ManagerInfo, c *Candidate) { c.Facts.MachineID = id("c") }, "machine-id", prereq.Fail, "already joined as web1", "iwx-node delete web1"},
		{"no machine-id", func(_ *ManagerInfo, c *Candidate) { c.Facts.MachineID = "" }, "machine-id", prereq.Fail, "no machine-id", "systemd-machine-id-setup"},
		{"joins again", func(_ *ManagerInfo, c *Candidate) { c.Name, c.Facts.MachineID = "web1", id("c") }, "machine-id", prereq.OK, "", ""},
		{"joins again, name", func(_ *ManagerInfo, c *Candidate) { c.Name, c.Facts.MachineID = "web1", id("c") }, "name", prereq.OK, "", ""},
		{"name taken", func(_ *ManagerInfo, c *Candidate) { c.Name = "WEB1" }, "name", prereq.Fail, "web1", "iwx-node delete web1"},
		{"same uid", func(_ *ManagerInfo, c *Candidate) { c.Facts.Users[1].UID = 1001 }, "uids", prereq.Fail, "uid 1001 is bert on the manager and carl on the node", "usermod"},
		{"same name", func(_ *ManagerInfo, c *Candidate) { c.Facts.Users[0].UID = 1005 }, "uids", prereq.Fail, "anna has uid 1000 on the manager and 1005 on the node", "usermod"},
		{"service", func(m *ManagerInfo, c *Candidate) {
			m.Facts.Services, c.Facts.Services = []host.User{{Name: "postfix", UID: 104, GID: 110}}, []host.User{{Name: "postfix", UID: 105, GID: 110}}
		}, "uids", prereq.Fail, "postfix has uid 104 on the manager and 105 on the node", "usermod"},
		{"service's group", func(m *ManagerInfo, c *Candidate) {
			m.Facts.Services, c.Facts.Services = []host.User{{Name: "vmail", UID: 104, GID: 110}}, []host.User{{Name: "vmail", UID: 104, GID: 111}}
		}, "uids", prereq.Fail, "vmail has gid 110 on the manager and 111 on the node", "groupmod"},
		{"services of one alone", func(m *ManagerInfo, c *Candidate) {
			m.Facts.Services, c.Facts.Services = []host.User{{Name: "bind", UID: 104, GID: 110}}, []host.User{{Name: "vmail", UID: 104, GID: 110}}
		}, "uids", prereq.OK, "", ""},
		{"no users", func(m *ManagerInfo, c *Candidate) { m.Facts.Users, c.Facts.Users = nil, nil }, "uids", prereq.OK, "", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			m, c := fitting()
			tt.change(&m, &c)
			checks := Compare(m, c, []Member{{"web1", id("c")}})
			i := slices.IndexFunc(checks, func(c prereq.Check) bool { return c.Name == tt.check })
			got := checks[i]
			if got.Status != tt.want || !strings.Contains(got.Detail, tt.detail) || !strings.Contains(got.Remedy, tt.remedy) {
				t.Errorf("%+v, want %s …%s… …%s…", got, tt.want, tt.detail, tt.remedy)
			}
			if got.Status != prereq.OK && got.Remedy == "" {
				t.Errorf("no remedy: %+v", got)
			}
		})
	}
}

func TestAllConflictsAreListed(t *testing.T) {
	m, c := fitting()
	c.Facts.Users = []host.User{{Name: "anna", UID: 1001}, {Name: "dora", UID: 1000}}
	got := compareUsers(m.Facts, c.Facts).Detail
	want := "anna has uid 1000 on the manager and 1001 on the node; " +
		"uid 1000 is anna on the manager and dora on the node; uid 1001 is bert on the manager and anna on the node"
	if got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
}
