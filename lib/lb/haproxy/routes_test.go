//go:build !lab

package haproxy

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/lb"
	"iwx/lib/sys/testenv"
)

// farm is an engine with HTTP and HTTPS in front of servers that answer with their names.
type farm struct {
	*testing.T
	engine *Engine
	keys   map[string]netip.AddrPort // by scheme
	table  lb.Table
	sites  *lb.Sites
	wrap   func(net.Conn) net.Conn
}

func newFarm(t *testing.T) *farm {
	f := &farm{T: t, engine: newEngine(t), keys: map[string]netip.AddrPort{}, table: lb.Table{}}
	f.sites = &lb.Sites{Domains: map[string]string{}}
	for i := range 100 {
		f.sites.Domains[domain(i)] = domain(i)
	}
	for _, scheme := range []string{"http", "https"} {
		f.keys[scheme] = testenv.FreePort(t, "127.0.0.9")
		maps.Copy(f.table, table1(f.keys[scheme], lb.Virtual{Scheduler: lb.BySite, HTTP: scheme == "http"}, reals{}))
	}
	f.route(nil)
	f.start("web1", "web2", "web3")
	return f
}

func domain(i int) string { return fmt.Sprintf("site%d.example", i) }

// start adds servers, or moves them to new ports.
func (f *farm) start(names ...string) {
	for _, name := range names {
		answer := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name) })
		for scheme, s := range map[string]*httptest.Server{"http": httptest.NewServer(answer), "https": httptest.NewTLSServer(answer)} {
			f.Cleanup(s.Close)
			servers := f.table[f.keys[scheme]].Servers
			maps.DeleteFunc(servers, func(_ netip.AddrPort, r lb.Real) bool { return r.Name == name })
			servers[addr(s.Listener.Addr().String())] = lb.Real{Name: name, Weight: 100}
		}
	}
	apply(f.T, f.engine, f.table)
}

func (f *farm) weigh(name string, weight int) {
	for _, v := range f.table {
		for at, real := range v.Servers {
			if real.Name == name {
				v.Servers[at] = lb.Real{Name: name, Weight: weight}
			}
		}
	}
	apply(f.T, f.engine, f.table)
}

func (f *farm) route(avoid map[string][]string) {
	if err := f.engine.Route(f.Context(), lb.Routes{Sites: f.sites, Avoid: avoid}, f.table); err != nil {
		f.Fatal(err)
	}
}

// reached returns the servers that answer n connections of each scheme for a host.
func (f *farm) reached(host string, n int) string {
	f.Helper()
	seen := map[string]bool{}
	for scheme, key := range f.keys {
		transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
			conn, err := net.Dial("tcp", key.String())
			if err == nil && f.wrap != nil {
				conn = f.wrap(conn)
			}
			return conn, err
		}
		for range n {
			response, err := (&http.Client{Transport: transport, Timeout: testenv.Wait()}).Get(scheme + "://" + host)
			if err != nil {
				f.Fatal(err)
			}
			name, _ := io.ReadAll(response.Body)
			response.Body.Close()
			seen[string(name)] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(seen)), " ")
}

func (f *farm) expect(host string, n int, want string) {
	f.Helper()
	if got := f.reached(host, n); got != want {
		f.Errorf("%.50s reaches %s, want %s", host, got, want)
	}
}

func (f *farm) homes() (list []string) {
	for i := range 60 {
		if list = append(list, f.reached(domain(i), 1)); strings.Contains(list[i], " ") {
			f.Fatalf("HTTP and HTTPS of %s reach %s", domain(i), list[i])
		}
	}
	return list
}

func TestOnlyOneServersSitesMove(t *testing.T) {
	f := newFarm(t)
	three := f.homes()
	f.start("web0")
	four, moved := f.homes(), 0
	for i := range four {
		if four[i] == "web0" {
			moved++
		} else if four[i] != three[i] {
			t.Errorf("%s moved from %s to %s", domain(i), three[i], four[i])
		}
	}
	if moved < 7 || moved > 23 {
		t.Errorf("the fourth server got %d of %d sites", moved, len(four))
	}
	if f.weigh("web0", 0); !slices.Equal(f.homes(), three) {
		t.Error("a drain did not undo the addition")
	}
	f.weigh("web0", 100)
	if f.start("web2"); !slices.Equal(f.homes(), four) {
		t.Error("sites moved with a server's new port, which takes a reload")
	}

	// In a takeover, web1 starts its own HAProxy without web0.
	apply(t, f.engine, lb.Table{})
	for _, v := range f.table {
		for at, real := range v.Servers {
			real.Local = real.Name == "web1"
			v.Servers[at] = real
		}
		maps.DeleteFunc(v.Servers, func(_ netip.AddrPort, r lb.Real) bool { return r.Name == "web0" })
	}
	f.engine = newEngine(t)
	f.route(nil)
	if f.start(); !slices.Equal(f.homes(), three) {
		t.Error("a takeover moved the sites of the remaining servers")
	}
}

// dribble sends each write in two packets.
type dribble struct{ net.Conn }

func (d dribble) Write(p []byte) (int, error) {
	n, _ := d.Conn.Write(p[:min(len(p), 20)])
	<-time.After(10 * time.Millisecond)
	rest, err := d.Conn.Write(p[n:])
	return n + rest, err
}

func TestRoutes(t *testing.T) {
	const all = "web1 web2 web3"
	f := newFarm(t)
	silent, err := net.Dial("tcp", f.keys["https"].String())
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	homes := f.homes()
	a, b := domain(slices.Index(homes, "web1")), domain(slices.Index(homes, "web2"))
	f.sites = &lb.Sites{Domains: maps.Clone(f.sites.Domains)}
	maps.Copy(f.sites.Domains, map[string]string{"alias.test": a, "*.alias.test": a, "b.alias.test": b, "*.b.alias.test": b})
	f.route(nil)
	for host, want := range map[string]string{
		"ALIAS.test.:8080": "web1", "x.y.alias.test": "web1", "b.alias.test": "web2", "x.b.alias.test": "web2",
		"unknown.test": all, "127.0.0.9": all, strings.Repeat("long.", 1000) + "test": all,
	} {
		f.expect(host, 20, want)
	}
	f.wrap = func(c net.Conn) net.Conn { return dribble{c} }
	f.expect(a, 5, "web1")
	f.wrap = nil

	f.route(map[string][]string{a: {"web1"}, b: nil})
	f.expect("alias.test", 20, "web2 web3")
	f.expect(b, 20, all)
	f.route(map[string][]string{a: strings.Fields(all)})
	f.expect(a, 20, all)
	f.expect(b, 5, "web2")
	if n := masterStatus(t, f.engine).reloads; n > 0 {
		t.Errorf("%d reloads", n)
	}
	if err := tls.Client(silent, &tls.Config{InsecureSkipVerify: true}).Handshake(); err != nil {
		t.Errorf("a client that was silent at first: %v", err)
	}
}

func TestPersistenceCoversBothSchemes(t *testing.T) {
	for _, scheduler := range []string{lb.BySite, "rr"} {
		f := newFarm(t)
		for key, v := range f.table {
			v.Scheduler, v.Persistence, v.Clients = scheduler, time.Minute, f.keys["https"]
			f.table[key] = v
		}
		apply(t, f.engine, f.table)
		for range 2 {
			first := f.reached(domain(0), 1)
			f.route(map[string][]string{domain(1): {first}})
			if got := slices.Compact(f.homes()); !slices.Equal(got, []string{first}) {
				t.Errorf("%s: the client went from %s to %v", scheduler, first, got)
			}
			f.weigh(first, 0)
		}
	}
}

func TestVersionForSites(t *testing.T) {
	const old = "HAProxy version 2.4.22"
	if CheckVersion(old, false) != nil || CheckVersion(old, true) == nil || CheckVersion("HAProxy version 3.0.1", true) != nil {
		t.Error("only scheduler site needs 2.6")
	}
}
