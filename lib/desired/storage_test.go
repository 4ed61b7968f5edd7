package desired

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/sys/conf"
)

// storageOf returns the storage items of the manager and of a node, with the settings in text.
func storageOf(t *testing.T, text string, own bool, members ...string) (manager, node string) {
	t.Helper()
	config, err := conf.Parse("iwx.toml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{
		Identity: &cluster.Identity{ClusterID: "0123456789abcdef", Manager: netip.MustParseAddrPort("192.0.2.10:2480")},
		Config:   config, Sandboxed: own,
	}
	for _, address := range members {
		n := cluster.Registration{ID: address}
		if address != "" {
			n.Address = netip.MustParseAddr(address)
		}
		c.Members = append(c.Members, n)
	}
	var theirs, mounts items
	c.addManagerStorage(&theirs)
	c.addMounts(&mounts, &cluster.Registration{})
	if err := cmp.Or(theirs.err, mounts.err); err != nil {
		t.Fatal(err)
	}
	return lines(theirs.list), lines(mounts.list)
}

func lines(items []converge.Item) string {
	var b strings.Builder
	for _, i := range items {
		fmt.Fprintf(&b, "%s %s\n", i, i.Spec)
	}
	return b.String()
}

// TestExportsOfMove: while a member moves, the shares are exported to both of its addresses, each
// of them once, also if another member takes over the former one.
func TestExportsOfMove(t *testing.T) {
	config, err := conf.Parse("iwx.toml", []byte("[storage]\nenabled = true\n"))
	if err != nil {
		t.Fatal(err)
	}
	a, b, c := netip.MustParseAddr("192.0.2.11"), netip.MustParseAddr("192.0.2.77"), netip.MustParseAddr("192.0.2.12")
	for want, members := range map[string][]cluster.Registration{
		`"clients":["192.0.2.11","192.0.2.12","192.0.2.77"]`: {{ID: "1", Address: b, FormerAddr: a}, {ID: "2", Address: c}},
		`"clients":["192.0.2.12","192.0.2.77"]`:              {{ID: "1", Address: b}, {ID: "2", Address: c}},
		`"clients":["192.0.2.11","192.0.2.77"]`:              {{ID: "1", Address: b, FormerAddr: a}, {ID: "2", Address: a}},
	} {
		is := &Cluster{Identity: &cluster.Identity{ClusterID: "0123456789abcdef"}, Config: config, Members: members}
		var all items
		is.addManagerStorage(&all)
		if all.err != nil {
			t.Fatal(all.err)
		}
		if got := lines(all.list); !strings.Contains(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestStorageItems(t *testing.T) {
	const fsid = "d63114c5-99c0-8e29-9f9c-1f067aa39c25"
	tests := []struct {
		name, text    string
		own           bool
		members       []string
		manager, node string
	}{
		{"by default", "", false, []string{"192.0.2.12", "192.0.2.11", "192.0.2.12", ""},
			`export /srv/iwx {"fsid":"` + fsid + `","clients":["192.0.2.11","192.0.2.12"]}` + "\n",
			`mount /srv/iwx {"source":"192.0.2.10:/srv/iwx"}` + "\n"},
		{"no nodes", "", false, nil, `export /srv/iwx {"fsid":"` + fsid + `","clients":[]}` + "\n", `mount /srv/iwx {"source":"192.0.2.10:/srv/iwx"}` + "\n"},
		{"switched off", "storage.enabled = false", false, []string{"192.0.2.12"}, "", ""},
		{"below a root", "", true, []string{"192.0.2.12"}, "", ""},
		{"outside", "storage.server = \"nfs1\"\n[[storage.share]]\nexport = \"/vol\"\n[[storage.share]]\npath = \"/var/vmail\"\n", false, []string{"192.0.2.12"},
			`mount /srv/iwx {"source":"nfs1:/vol"}` + "\n" + `mount /var/vmail {"source":"nfs1:/var/vmail"}` + "\n",
			`mount /srv/iwx {"source":"nfs1:/vol"}` + "\n" + `mount /var/vmail {"source":"nfs1:/var/vmail"}` + "\n"},
	}
	for _, tt := range tests {
		manager, node := storageOf(t, tt.text, tt.own, tt.members...)
		if manager != tt.manager || node != tt.node {
			t.Errorf("%s: got\n%s\n%s", tt.name, manager, node)
		}
	}
}

// TestSharedFiles: a server gets the item if it mounts the shares over NFS.
func TestSharedFiles(t *testing.T) {
	const item = `client-address shared-files {"balancers":null,"mounts_nfs":true}` + "\n"
	node := &cluster.Registration{}
	tests := []struct {
		name    string
		storage conf.Storage
		node    *cluster.Registration
		want    string
	}{
		{"a node", conf.Storage{Enabled: true}, node, item},
		{"the manager", conf.Storage{Enabled: true}, nil, ""},
		{"the manager with an external server", conf.Storage{Enabled: true, Server: "nfs1"}, nil, item},
		{"CephFS", conf.Storage{Enabled: true, Server: "ceph1", Type: "ceph"}, node, ""},
		{"no storage", conf.Storage{}, node, ""},
	}
	for _, tt := range tests {
		c := &Cluster{Config: conf.Config{Storage: tt.storage}}
		var profile items
		c.addSharedFiles(&profile, tt.node)
		if got := lines(profile.list); got != tt.want || profile.err != nil {
			t.Errorf("%s: %q, %v", tt.name, got, profile.err)
		}
	}
}

// TestManagersCephKey checks that no profile that passes through iwx-api has the secret.
func TestManagersCephKey(t *testing.T) {
	ring := func(name string) string {
		file := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(file, fmt.Appendf(nil, "[client.%s]\nkey = AQAAAAAAAAAAAAAAAAAA%[1]s\n", name), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	c := &Cluster{Identity: &cluster.Identity{}}
	c.Standby.Node = "standby"
	c.Config.Storage = conf.Storage{Enabled: true, Type: "ceph", Server: "mon", Shares: []conf.Share{{Path: "/srv/iwx"}}, CephKey: ring("manager"), CephNodeKey: ring("node")}
	for n, want := range map[*cluster.Registration]string{
		nil:             `AAmanager"},"manager_key"`,
		{ID: "standby"}: `{"name":"manager","secret":""},"manager_key"`,
		{ID: "other"}:   `AAnode"}}`,
	} {
		var profile items
		if c.addMounts(&profile, n); !strings.Contains(lines(profile.list), want) {
			t.Errorf("want %s in %s (%v)", want, lines(profile.list), profile.err)
		}
	}
}
