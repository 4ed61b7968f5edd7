package export_test

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"iwx/lib/lb"
	"iwx/lib/lb/export"
	"iwx/lib/lb/health"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/testenv"
)

func TestBySite(t *testing.T) {
	for format, start := range map[string]func(*testing.T, []byte){"haproxy": func(t *testing.T, text []byte) { haproxy(t, text) }, "nginx": nginx} {
		t.Run(format, func(t *testing.T) {
			testenv.Need(t, format)
			plan := &export.Plan{Sites: &lb.Sites{Spread: []string{"big.test"}, Domains: map[string]string{
				"a.test": "a.test", "www.a.test": "a.test", "alias.test": "a.test", "*.alias.test": "a.test", "big.test": "big.test",
			}}}
			for kind, serve := range map[health.Kind]func(http.Handler) *httptest.Server{health.HTTP: httptest.NewServer, health.HTTPS: httptest.NewTLSServer} {
				vip := testenv.FreePort(t, "127.0.0.9")
				r := lb.ServiceReport{Policy: policy(string(kind), "127.0.0.9", vip.Port(), kind, func(p *lb.Policy) { p.Scheduler = lb.BySite })}
				for _, name := range []string{"web1", "web2", "web3"} {
					s := serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name) }))
					t.Cleanup(s.Close)
					r.Members = append(r.Members, lb.MemberReport{Name: name, Addr: netip.MustParseAddrPort(s.Listener.Addr().String())})
				}
				plan.Services = append(plan.Services, r)
			}
			start(t, config(t, plan, format))
			get := func(p lb.Policy, host string) (name []byte) {
				request, err := http.NewRequest("GET", p.Service+"://"+p.Key().String(), nil)
				check(t, err)
				request.Host, request.Close = host, true
				transport := &http.Transport{TLSClientConfig: &tls.Config{ServerName: host, InsecureSkipVerify: true}}
				testenv.Until(t, format+" answers", func() bool {
					response, err := transport.RoundTrip(request)
					if err == nil {
						defer response.Body.Close()
						name, err = io.ReadAll(response.Body)
					}
					return err == nil
				})
				return name
			}
			// usual returns the server that gets all of a host's connections, if there is one.
			usual := func(host string) string {
				counts := map[string]int{}
				for i := range 40 {
					name := string(get(plan.Services[i%2].Policy, host))
					if counts[name]++; counts[name] == 40 {
						return name
					}
				}
				return ""
			}
			home := usual("a.test")
			for host, want := range map[string]string{"www.a.test": home, "A.test": home, "a.TEST": home, "WWW.a.Test": home, "Alias.test": home, "x.y.alias.test": home, "big.test": ""} {
				if got := usual(host); got != want || home == "" {
					t.Errorf("%s goes to %q, want %q", host, got, want)
				}
			}
			if format != "haproxy" {
				return
			}
			secure := lists.Find(plan.Services, func(r lb.ServiceReport) bool { return r.Policy.Service == "https" })
			for _, want := range []string{home, ""} { // Each browser opens six connections.
				for range 6 {
					conn, err := tls.Dial("tcp", secure.Policy.Key().String(), &tls.Config{ServerName: "a.test", InsecureSkipVerify: true})
					check(t, err)
					defer conn.Close()
				}
				if got := usual("a.test"); got != want || usual("quiet.test") == "" {
					t.Errorf("with open connections, a.test goes to %q, want %q, or a quiet site is spread", got, want)
				}
			}
		})
	}
}

func TestSharedPersistence(t *testing.T) {
	stay := func(p *lb.Policy) { p.Persistence = time.Minute }
	plan := &export.Plan{Cluster: "shop", Services: []lb.ServiceReport{
		pool(policy("http", "192.0.2.80", 80, health.HTTP, stay)), pool(policy("https", "192.0.2.80", 443, health.HTTPS, stay)),
	}}
	text := config(t, plan, "haproxy")
	if bytes.Count(text, []byte("stick-table")) != 1 || !bytes.Contains(text, []byte("stick on src table iwx_https_192_0_2_80\n")) {
		t.Errorf("HTTP and HTTPS do not share a table:\n%s", text)
	}
}

func TestDrainKeepsNginxHash(t *testing.T) {
	for name, edit := range map[string]func(*lb.Policy){
		"site":        func(p *lb.Policy) { p.Scheduler = lb.BySite },
		"persistence": func(p *lb.Policy) { p.Persistence = time.Minute },
	} {
		for _, all := range []bool{false, true} {
			r := lb.ServiceReport{Policy: policy("http", "192.0.2.80", 80, health.HTTP, edit), Members: []lb.MemberReport{
				{Name: "web1", Addr: netip.MustParseAddrPort("192.0.2.11:80"), Draining: true},
				{Name: "web2", Addr: netip.MustParseAddrPort("192.0.2.12:80"), Draining: all},
			}}
			r.Policy.Fallback = lb.ToManager
			plan := &export.Plan{Managers: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, Services: []lb.ServiceReport{r}}
			text := config(t, plan, "nginx")
			if !bytes.Contains(text, []byte("server 192.0.2.11:80 weight=100 down")) {
				t.Errorf("%s: the drained member lost its weight:\n%s", name, text)
			}
			if got := bytes.Contains(text, []byte("server 192.0.2.1:80;")); got != all {
				t.Errorf("%s: the manager serves: %v, want %v:\n%s", name, got, all, text)
			}
		}
	}
}
