package renewal

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"iwx/lib/cluster"
	"iwx/lib/dns/bind"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/testenv"
)

// TestOtherNameServers: the authority may ask a name server outside the cluster, which has the record
// later.
func TestOtherNameServers(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	const late = 3 // the first answer with the record
	var asked atomic.Int32
	server := &dns.Server{Listener: listener, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, ask *dns.Msg) {
		answer := new(dns.Msg).SetReply(ask)
		if asked.Add(1) >= late {
			answer.Answer = []dns.RR{&dns.TXT{Hdr: dns.RR_Header{Name: ask.Question[0].Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: []string{"te", "xt"}}}
		}
		_ = w.WriteMsg(answer)
	})}
	go func() { _ = server.ActivateAndServe() }()
	defer listener.Close()

	root := t.TempDir()
	config := filepath.Join(root, "etc/bind/named.conf")
	if err := os.MkdirAll(filepath.Dir(config), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(config, fmt.Appendf(nil, "options { port %d; };\n", listener.Addr().(*net.TCPAddr).Port), 0o644); err != nil {
		t.Fatal(err)
	}
	store, err := state.Create(t.Context(), filepath.Join(root, "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	r := &renewal{Server: &local.Server{Store: store, Identity: &cluster.Identity{Name: "mgr", Address: netip.MustParseAddr("127.255.255.253")}}}
	r.Config.DNS.Nameservers = "127.0.0.1" // A minimal system may not resolve localhost.
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Wait())
	defer cancel()
	if err := r.awaitRecord(ctx, bind.Find(root, nil), "_acme-challenge.a.example", "text"); err != nil {
		t.Error(err)
	}
	if n := asked.Load(); n < late {
		t.Errorf("asked %d times", n)
	}
}

// TestAwaitServersEnds: a probe that the end of the wait cuts short does not show that its server is down,
// nor that it is well.
func TestAwaitServersEnds(t *testing.T) {
	other := cluster.Node{Name: "ns", Address: netip.MustParseAddr("127.0.0.2")}
	for _, tt := range []struct {
		name    string
		rounds  int    // that are complete, and find a fault
		problem string // what the last probe finds
		err     error
		want    string
	}{
		{"no connection", 0, "", context.DeadlineExceeded, "context deadline exceeded"},
		{"no answer", 0, "is cut short", nil, "context deadline exceeded"},
		{"after a fault", 1, "", context.DeadlineExceeded, "ns is behind"},
	} {
		synctest.Test(t, func(t *testing.T) {
			store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
			if err != nil {
				t.Fatal(err)
			}
			defer store.Close()
			r := &renewal{Server: &local.Server{Store: store, Identity: &cluster.Identity{Name: "mgr"}}}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err = r.awaitServers(ctx, "name server", []cluster.Node{other}, func(ctx context.Context, at netip.Addr) (string, error) {
				if at != other.Address {
					return "", nil
				}
				if tt.rounds--; tt.rounds >= 0 {
					return "is behind", nil
				}
				deadline, _ := ctx.Deadline()
				time.Sleep(time.Until(deadline)) // as a socket does, with a timer of its own
				return tt.problem, tt.err
			})
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: %v, want %q", tt.name, err, tt.want)
			}
		})
	}
}
