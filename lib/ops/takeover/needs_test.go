package takeover

import (
	"bufio"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
)

// bare returns a server with these settings, on which nothing is installed.
func bare(t *testing.T, settings string) *local.Server {
	t.Helper()
	address := netip.MustParseAddr("127.0.0.1")
	s := &local.Server{Paths: host.At(t.TempDir()), Store: oldState(t, "SELECT 1"), Identity: &cluster.Identity{Address: address, Manager: netip.AddrPortFrom(address, 2480)}}
	t.Setenv("PATH", filepath.Join(s.Root, "bin"))
	put(t, s, "etc/iwx/iwx.toml", settings)
	put(t, s, "bin/doveconf", "#!/bin/sh\necho "+s.Root+"/libexec\n")
	var err error
	if s.Config, err = conf.Parse("iwx.toml", []byte(settings)); err != nil {
		t.Fatal(err)
	}
	return s
}

// put creates an executable file on a server.
func put(t *testing.T, s *local.Server, name, text string) {
	t.Helper()
	path := filepath.Join(s.Root, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}

// lacking returns the hints for what the standby lacks, by name.
func lacking(t *testing.T, standby *local.Server, u Uses) map[string]string {
	t.Helper()
	list, err := FindLacks(t.Context(), standby, &u)
	if err != nil {
		t.Fatal(err)
	}
	hints := map[string]string{}
	for _, lack := range list {
		hints[lack.Name] = lack.Hint
	}
	return hints
}

// TestLacks: the standby names each thing that the manager has and it does not, until that is installed.
func TestLacks(t *testing.T) {
	const settings = `
[database]
server = "192.0.2.10"
[backup]
repository = "/mnt/snapshots"
[metrics]
token = "/etc/iwx/token"
[alert]
command = "pager --urgent"
[standby]
address_command = "provider route $IWX_ADDRESS"
`
	parts := map[string]struct{ files, hint string }{
		"nft":                     {"bin/nft", "install nftables"},
		"haproxy":                 {"bin/haproxy", "install haproxy"},
		"lmtp":                    {"libexec/lmtp", "install dovecot"},
		"sieve":                   {"libexec/managesieve", "install dovecot"},
		"rspamd":                  {"bin/rspamd", "install rspamd"},
		"postsrsd":                {"bin/postsrsd etc/default/postsrsd", "install postsrsd"},
		"mariadb":                 {"bin/mariadb", "install mariadb-client"},
		"restic":                  {"bin/restic", "install restic"},
		"repository":              {"mnt/snapshots/config", "mount the manager's repository"},
		"metrics.token":           {"etc/iwx/token", "scp "},
		"alert.command":           {"bin/pager", "install pager"},
		"standby.address_command": {"bin/provider", "install provider"},
	}
	install := func(s *local.Server, name string) {
		for file := range strings.FieldsSeq(parts[name].files) {
			put(t, s, file, "")
		}
	}
	manager := bare(t, settings)
	c := &desired.Cluster{Identity: manager.Identity, Mail: desired.Mail{Revision: "1"}, Balancing: lb.Setup{Engine: "haproxy", VIPs: []lb.VIP{{}}}}
	few, err := FindUses(t.Context(), manager, c)
	if err != nil {
		t.Fatal(err)
	}
	for name := range parts {
		install(manager, name)
	}
	all, err := FindUses(t.Context(), manager, c)
	if err != nil {
		t.Fatal(err)
	}

	standby := bare(t, "")
	if got := lacking(t, standby, few); len(got) != 1 || got["repository"] == "" {
		t.Errorf("the manager has nothing but a repository, and the standby lacks %v", got)
	}
	for _, name := range slices.Sorted(maps.Keys(parts)) {
		before := lacking(t, standby, all)
		install(standby, name)
		if after := lacking(t, standby, all); !strings.Contains(before[name], parts[name].hint) || after[name] != "" || len(after) != len(before)-1 {
			t.Errorf("%s: before %v, after %v", name, before, after)
		}
	}
	if got := lacking(t, standby, all); len(got) > 0 {
		t.Errorf("a complete standby lacks %v", got)
	}
	if got := lacking(t, standby, Uses{Settings: settings, Needs: []string{"quotas"}}); got["quotas"] == "" {
		t.Errorf("a mirror without quotas: %v", got)
	}
	if got := lacking(t, standby, Uses{Settings: "[later]\nsetting = 1\n"}); got["settings"] == "" {
		t.Errorf("the settings of a later version: %v", got)
	}
}

// TestRepositoryLogin: the standby must be able to log in where the manager does.
func TestRepositoryLogin(t *testing.T) {
	for location, tt := range map[string]struct{ program, target, hint string }{
		"sftp:backup@store.example:/srv/iwx":       {"sftp", "backup@store.example", "ssh-copy-id backup@store.example"},
		"sftp://backup@store.example:2222//backup": {"sftp", "sftp://backup@store.example:2222", "ssh-copy-id ssh://backup@store.example:2222"},
		"rclone:store:iwx":                         {"rclone", "store:iwx", "copy its configuration"},
	} {
		s, u := bare(t, ""), Uses{Settings: fmt.Sprintf("[backup]\nrepository = %q\n", location), Needs: []string{"repository"}}
		put(t, s, "bin/"+tt.program, "#!/bin/sh\nexit 255\n")
		if got := lacking(t, s, u); !strings.Contains(got["repository"], tt.hint) {
			t.Errorf("%s, refused: %v", location, got)
		}
		put(t, s, "bin/"+tt.program, "#!/bin/sh\nfor last; do :; done\ntest $last = "+tt.target+"\n")
		if got := lacking(t, s, u); len(got) > 0 {
			t.Errorf("%s, accepted: %v", location, got)
		}
	}
}

// TestSessionServer: a Redis at the quorum IP must also run on the standby, and accept the same login.
func TestSessionServer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			words := bufio.NewScanner(conn)
			for range 7 { // the last line of AUTH is the password
				words.Scan()
			}
			fmt.Fprint(conn, map[bool]string{true: "+OK\r\n", false: "-WRONGPASS\r\n"}[words.Text() == "right"])
			conn.Close()
		}
	}()
	s := bare(t, "")
	lacks := func(login string) bool {
		settings := fmt.Sprintf("[php]\nsessions = \"redis\"\nsession_server = %q\nredis_login = \"/etc/iwx/redis\"\n", l.Addr())
		return lacking(t, s, Uses{Settings: settings, Needs: []string{"redis"}, Redis: login})["redis"] != ""
	}
	if lacks("iwx right\n") || !lacks("iwx wrong\n") {
		t.Error("the login is not checked")
	}
	if l.Close(); !lacks("iwx right\n") {
		t.Error("a stopped server is not noticed")
	}
}

// TestLacksPort: the standby names a program that would keep HAProxy from listening.
func TestLacksPort(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	at := netip.MustParseAddrPort(l.Addr().String())
	policies := []lb.Policy{{VIP: at.Addr(), Port: at.Port()}, {VIP: at.Addr(), Port: 993}}
	u := Uses{Needs: []string{"listeners"}, Proxied: proxied(&desired.Cluster{Mail: desired.Mail{Revision: "1"}, Balancing: lb.Setup{Policies: policies}})}
	if !slices.Equal(u.Proxied, []netip.AddrPort{at}) {
		t.Fatalf("got %v, want only %v", u.Proxied, at)
	}
	standby := bare(t, "")
	if hints := lacking(t, standby, u); !strings.Contains(hints["listeners"], "listen only on") {
		t.Errorf("while the port is in use: %q", hints)
	}
	l.Close()
	if hints := lacking(t, standby, u); len(hints) > 0 {
		t.Errorf("once it is free: %q", hints)
	}
}
