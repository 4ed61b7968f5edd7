package lookup

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/miekg/dns"
)

// TestResolvedIsBypassed: the stub is asked only while the servers behind it are unknown.
func TestResolvedIsBypassed(t *testing.T) {
	root := t.TempDir()
	for _, step := range []struct{ file, server, want string }{
		{"etc/resolv.conf", "127.0.0.53", "[127.0.0.53:53]"},
		{"run/systemd/resolve/resolv.conf", "2001:db8::53", "[[2001:db8::53]:53]"},
		{"etc/resolv.conf", "192.0.2.53", "[192.0.2.53:53]"},
	} {
		path := filepath.Join(root, step.file)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte("nameserver "+step.server+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(NewPublic(root).Servers); got != step.want {
			t.Errorf("with %s in %s: got %s, want %s", step.server, step.file, got, step.want)
		}
	}
}

// TestOwnServersAreAskedInside: behind NAT, a delegation to the cluster's public address is followed to its private one.
func TestOwnServersAreAskedInside(t *testing.T) {
	glue, err := dns.NewRR("ns.a.example. A 203.0.113.1")
	if err != nil {
		t.Fatal(err)
	}
	p := &Public{Inside: map[netip.Addr]netip.Addr{netip.MustParseAddr("203.0.113.1"): netip.MustParseAddr("10.0.0.1")}}
	servers := p.reach([]string{"ns.a.example", "ns.b.example"}, &dns.Msg{Extra: []dns.RR{glue}}, func(string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("198.51.100.1")}, nil
	})
	if got := fmt.Sprint(servers); got != "[10.0.0.1:53 198.51.100.1:53]" {
		t.Errorf("got %s", got)
	}
}
