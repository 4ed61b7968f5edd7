package storage

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func addrs(text ...string) []netip.Addr {
	var list []netip.Addr
	for _, one := range text {
		list = append(list, netip.MustParseAddr(one))
	}
	return list
}

func TestSource(t *testing.T) {
	tests := []struct{ server, export, source, endpoint string }{
		{"192.0.2.10", "/srv/iwx", "192.0.2.10:/srv/iwx", "192.0.2.10:2049"},
		{"2001:db8::1", "/", "[2001:db8::1]:/", "[2001:db8::1]:2049"},
		{"nfs.example.com", "/volume1/a", "nfs.example.com:/volume1/a", "nfs.example.com:2049"},
	}
	for _, tt := range tests {
		source := Source(tt.server, tt.export)
		if source != tt.source || Endpoint(source) != tt.endpoint {
			t.Errorf("%s %s: %s, %s", tt.server, tt.export, source, Endpoint(source))
		}
	}
}

// TestFSID: the identity of an export never changes, since clients have it in their handles.
func TestFSID(t *testing.T) {
	if got := FSID("0123456789abcdef", "/srv/iwx"); got != "d63114c5-99c0-8e29-9f9c-1f067aa39c25" {
		t.Errorf("it has become %s", got)
	}
	seen := map[string]bool{}
	for _, id := range []string{FSID("a", "/b"), FSID("a", "/c"), FSID("b", "/b"), FSID("a\x00/b", "")} {
		if seen[id] {
			t.Errorf("%s is there twice", id)
		}
		seen[id] = true
	}
}

func TestUnitName(t *testing.T) {
	tests := map[string]string{
		"/": "-", "/srv/iwx": "srv-iwx", "/var/www-data": `var-www\x2ddata`, "/srv/.hidden": "srv-.hidden",
		"/.hidden": `\x2ehidden`, "/srv/a_b+c": `srv-a_b\x2bc`, "/home": "home",
	}
	for path, want := range tests {
		if got := UnitName(path, "mount"); got != want+".mount" {
			t.Errorf("%s: %s", path, got)
		}
	}
	if _, err := exec.LookPath("systemd-escape"); err != nil {
		return // the table above is from another run
	}
	for path := range tests {
		out, err := exec.Command("systemd-escape", "--path", "--suffix=automount", path).Output()
		if got := UnitName(path, "automount"); err != nil || got != strings.TrimSpace(string(out)) {
			t.Errorf("%s: %s, and systemd-escape says %s, %v", path, got, out, err)
		}
	}
}

func TestExports(t *testing.T) {
	x := parseExports("")
	x.set("/srv/b", exportSpec{FSID: "id-b", Clients: addrs("192.0.2.11", "2001:db8::2")})
	x.set("/srv/a", exportSpec{FSID: "id-a", Clients: addrs("192.0.2.11")})
	x.made = append(x.made, "/srv/a")
	want := exportsHead + `# made: /srv/a
/srv/a -rw,sync,no_subtree_check,root_squash,fsid=id-a 192.0.2.11
/srv/b -rw,sync,no_subtree_check,root_squash,fsid=id-b 192.0.2.11 2001:db8::2
`
	if x.text() != want {
		t.Errorf("got\n%s", x.text())
	}
	if again := parseExports(want); again.text() != want {
		t.Errorf("read again:\n%s", again.text())
	}
	// A line without clients would export to everybody.
	x.set("/srv/a", exportSpec{FSID: "id-a"})
	if strings.Contains(x.text(), "\n/srv/a") {
		t.Errorf("exported to the world:\n%s", x.text())
	}
	x.made = nil
	delete(x.lines, "/srv/b")
	if x.text() != "" {
		t.Errorf("nothing is left, but\n%s", x.text())
	}
}

func TestTable(t *testing.T) {
	real := t.TempDir()
	linked := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(filepath.Dir(real), linked); err != nil {
		t.Fatal(err)
	}
	share := filepath.Join(linked, filepath.Base(real))
	table := ParseTable(strings.ReplaceAll("SHARE\t192.0.2.12(rw,fsid=ours,hide)\nSHARE\t192.0.2.11(rw,fsid=ours)\n"+
		"SHARE\t198.51.100.7(ro)\nSHARE\tlocalhost(rw,fsid=ours)\n/opt\t192.0.2.13(ro)\n\n# x\ngarbage\n", "SHARE", real))
	for name, c := range map[string]struct {
		clients []netip.Addr
		matches bool
	}{
		"beside a backup host": {addrs("192.0.2.11", "192.0.2.12"), true},
		"one by its name":      {addrs("192.0.2.11", "192.0.2.12", "127.0.0.1"), true},
		"one is missing":       {addrs("192.0.2.11", "192.0.2.12", "192.0.2.13"), false},
		"one has left":         {addrs("192.0.2.11"), false},
		"all have left":        {nil, false},
	} {
		if got := table.matches(t.Context(), share, exportSpec{Clients: c.clients, FSID: "ours"}); got != c.matches {
			t.Errorf("%s: %t", name, got)
		}
	}
	if !table.matches(t.Context(), "/srv/none", exportSpec{FSID: "ours"}) {
		t.Error("a share without clients needs an entry")
	}
}

func FuzzParse(f *testing.F) {
	f.Add("/srv/iwx\t192.0.2.1(rw)\n# made: /x\n/srv/a -rw 192.0.2.1\n\\0\\99")
	f.Fuzz(func(t *testing.T, text string) {
		for path, clients := range ParseTable(text) {
			if len(clients) == 0 || slices.ContainsFunc(clients, func(e tableEntry) bool { return e.client == "" }) {
				t.Errorf("%q to %q", path, clients)
			}
		}
		x := parseExports(text)
		if again := parseExports(x.text()); again.text() != x.text() {
			t.Errorf("not the same when read again:\n%q\n%q", x.text(), again.text())
		}
	})
}
