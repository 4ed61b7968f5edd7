package export_test

import (
	"encoding/csv"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"iwx/lib/lb"
	"iwx/lib/lb/export"
	"iwx/lib/lb/health"
	"iwx/lib/sys/testenv"
)

// TestOddChecks exports policies with unusual hosts, paths and statuses. The programs must accept
// everything that Validate accepts, and HAProxy must send the same requests and reach the same
// verdicts.
func TestOddChecks(t *testing.T) {
	testenv.Need(t, "haproxy")
	random := rand.New(rand.NewPCG(1, 0))

	// The real server answers each path with another status.
	type request struct{ host, path string }
	var mu sync.Mutex
	answers, seen := map[string]int{}, map[request]bool{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		seen[request{r.Host, r.RequestURI}] = true
		w.WriteHeader(answers[r.RequestURI])
	}))
	defer server.Close()
	members := []lb.MemberReport{{Server: "1", Name: "web1", Addr: netip.MustParseAddrPort(server.Listener.Addr().String())}}

	statuses := []struct {
		text     string
		accepted []int
	}{{"200", []int{200}}, {"200-299", []int{200, 204}}, {"200, 301-302", []int{200, 301}}, {"204,500-599", []int{204, 503}}, {"+200", nil}, {"0200", nil}}
	plan := &export.Plan{Cluster: "shop"}
	want, up := map[request]bool{}, map[string]string{} // the desired verdict: up, by the name in haproxy.cfg
	for i := 0; len(want) < 100; i++ {
		status := statuses[random.IntN(len(statuses))]
		p := policy("tcp", fmt.Sprintf("127.1.%d.%d", i/250, i%250+1), 20080, health.HTTP, func(p *lb.Policy) {
			p.Forwarding, p.Fallback = lb.NAT, lb.ToNone
			p.Check.Interval, p.Check.Rise, p.Check.Fall = 100*time.Millisecond, 1, 1
			p.Check.Slow = time.Duration(random.IntN(3)-1) * time.Millisecond
			p.Check.Host = "a" + odd(random, "shop.example-_1")
			p.Check.Path = fmt.Sprintf("/%d%s", i, odd(random, "/a?b=c&d+e,f:g@h*(i)~.-_"))
			p.Check.Status = status.text
		})
		if p.Check.Validate() != nil {
			continue
		}
		answer := []int{200, 204, 301, 404, 503}[random.IntN(5)]
		answers[p.Check.Path] = answer
		want[request{p.Check.Host, p.Check.Path}] = true
		name := fmt.Sprintf("iwx_20080_127_1_%d_%d", i/250, i%250+1)
		if up[name] = "DOWN"; slices.Contains(status.accepted, answer) {
			up[name] = "UP"
		}
		plan.Services = append(plan.Services, lb.ServiceReport{Policy: p, Members: members})
	}
	accepted(t, config(t, plan, "keepalived"), "keepalived --config-test --use-file FILE")
	accepted(t, config(t, plan, "nginx"), "nginx -t -q -c FILE -g 'pid DIR/pid;'")

	// HAProxy checks them, and prints its verdicts on a socket.
	servers := haproxy(t, config(t, plan, "haproxy"))
	got := map[string]string{}
	testenv.Until(t, "HAProxy has checked all servers", func() bool {
		clear(got)
		for _, row := range servers() {
			// "UP 0/1" is a server that has failed, and that HAProxy is about to remove. A check that
			// times out on a busy machine has no result: the next one counts.
			status, checked := row[17], strings.TrimPrefix(row[36], "* ")
			if strings.HasPrefix(checked, "L7") && checked != "L7TOUT" && !strings.Contains(status, "/") {
				got[row[0]] = status
			}
		}
		return len(got) == len(up)
	})
	if !maps.Equal(got, up) {
		t.Errorf("HAProxy's verdicts: %v\nwant %v", got, up)
	}
	mu.Lock()
	defer mu.Unlock()
	if !maps.Equal(seen, want) {
		t.Errorf("HAProxy requested %v\nwant %v", seen, want)
	}
}

// haproxy runs HAProxy with a configuration. The function that it returns asks for the state of the servers, a
// row for each: management guide, "show stat".
func haproxy(t *testing.T, config []byte) (servers func() [][]string) {
	dir := t.TempDir()
	socket := filepath.Join(dir, "s")
	text := "global\n\tstats socket " + socket + "\n" + string(config)
	check(t, os.WriteFile(filepath.Join(dir, "haproxy.cfg"), []byte(text), 0o600))
	cmd := exec.Command("haproxy", "-db", "-q", "-f", filepath.Join(dir, "haproxy.cfg"))
	cmd.Stderr = t.Output()
	check(t, cmd.Start())
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	return func() [][]string {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			return nil
		}
		defer conn.Close()
		fmt.Fprintln(conn, "show stat -1 4 -1")
		rows := csv.NewReader(conn)
		rows.FieldsPerRecord = -1
		list, _ := rows.ReadAll()
		return list
	}
}

// TestOneServer: when the first server is back, HAProxy stays with the server that is in use.
func TestOneServer(t *testing.T) {
	testenv.Need(t, "haproxy")
	vip := testenv.FreePort(t, "127.0.0.9")
	p := policy("tcp", vip.Addr().String(), vip.Port(), health.TCP, func(p *lb.Policy) {
		p.OneServer, p.Persistence, p.Fallback = true, 5*time.Minute, lb.ToNone
		p.Check.Interval, p.Check.Rise, p.Check.Fall = 100*time.Millisecond, 1, 1
	})
	serve := func(name string, at string) net.Listener {
		l, err := net.Listen("tcp", at)
		check(t, err)
		t.Cleanup(func() { l.Close() })
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				fmt.Fprint(conn, name)
				conn.Close()
			}
		}()
		return l
	}
	report := lb.ServiceReport{Policy: p}
	first, second := serve("web1", "127.0.0.1:0"), serve("web2", "127.0.0.1:0")
	for i, l := range []net.Listener{first, second} {
		report.Members = append(report.Members, lb.MemberReport{Server: fmt.Sprint(i), Name: fmt.Sprint("web", i+1), Addr: netip.MustParseAddrPort(l.Addr().String())})
	}
	servers := haproxy(t, config(t, &export.Plan{Cluster: "shop", Services: []lb.ServiceReport{report}}, "haproxy"))
	answers := func() string {
		conn, err := net.Dial("tcp", vip.String())
		if err != nil {
			return ""
		}
		defer conn.Close()
		name, _ := io.ReadAll(conn)
		return string(name)
	}
	isUp := func(name string) bool {
		return slices.ContainsFunc(servers(), func(row []string) bool { return row[1] == name && row[17] == "UP" })
	}
	testenv.Until(t, "the first server answers", func() bool { return isUp("web2") && answers() == "web1" })
	first.Close()
	testenv.Until(t, "the second one answers", func() bool { return !isUp("web1") && answers() == "web2" })
	serve("web1", first.Addr().String())
	testenv.Until(t, "the first one is back", func() bool { return isUp("web1") })
	if got := answers(); got != "web2" {
		t.Errorf("%q answers", got)
	}
}

// odd returns a text of at most 8 characters, most of them from usual.
func odd(random *rand.Rand, usual string) string {
	text := make([]rune, random.IntN(9))
	for i := range text {
		from := []rune(usual)
		if random.IntN(20) == 0 {
			from = []rune(" \t\n\r\x00\x7f\"'`\\#!$%;{}[]<>|^é\u202e\U0001f600")
		}
		text[i] = from[random.IntN(len(from))]
	}
	return string(text)
}

// TestEndpointAndRelay: a member that is reached through its relay needs both that and its health endpoint.
func TestEndpointAndRelay(t *testing.T) {
	testenv.Need(t, "haproxy")
	listen := func(at string) net.Listener {
		listener, err := net.Listen("tcp", at)
		check(t, err)
		t.Cleanup(func() { listener.Close() })
		return listener
	}
	vip := testenv.FreePort(t, "127.0.0.9")
	endpoint := testenv.FreePort(t, "127.0.9.1").Port()
	p := policy("http", vip.Addr().String(), vip.Port(), health.HTTP, func(p *lb.Policy) {
		p.Fallback, p.ServerPort, p.Check.Proxy = lb.ToNone, 10080, true
		p.Check.Interval, p.Check.Rise, p.Check.Fall = 100*time.Millisecond, 1, 1
	})
	report := lb.ServiceReport{Policy: p}
	want := map[string]string{}
	for _, server := range []struct {
		name, addr string
		relay      string // its answer; "" if it does not run
		status     int
		want       string
	}{
		{"healthy", "127.0.9.1", health.Reachable, http.StatusOK, "UP L7OK"},
		{"drained", "127.0.9.2", health.Reachable, http.StatusServiceUnavailable, "DOWN L7RSP"},
		{"no-relay", "127.0.9.3", "", http.StatusOK, "DOWN L4CON"},
		{"blocked", "127.0.9.4", health.Unanswered, http.StatusOK, "DOWN L7RSP"},
	} {
		if server.relay != "" {
			go answerAsRelay(listen(server.addr+":10080"), server.relay)
		}
		answer := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(server.status) }
		routes := http.NewServeMux()
		routes.HandleFunc("GET /"+p.Name(), answer)
		go http.Serve(listen(fmt.Sprintf("%s:%d", server.addr, endpoint)), routes)
		report.Members = append(report.Members, member(server.name, server.addr, 10080, nil))
		want[server.name] = server.want
	}

	plan := &export.Plan{Cluster: "shop", Endpoint: endpoint, Services: []lb.ServiceReport{report}}
	servers := haproxy(t, config(t, plan, "haproxy"))
	testenv.Until(t, fmt.Sprint("HAProxy's verdicts are ", want), func() bool {
		got := map[string]string{}
		for _, row := range servers() {
			got[row[1]] = row[17] + " " + row[36]
		}
		delete(got, "svname") // the header
		return maps.Equal(got, want)
	})
}

// answerAsRelay gives an answer on each connection that asks a relay's question.
func answerAsRelay(listener net.Listener, answer string) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		question := make([]byte, len(health.RelayQuestion()))
		if _, err := io.ReadFull(conn, question); err == nil && slices.Equal(question, health.RelayQuestion()) {
			fmt.Fprintln(conn, answer)
		}
		conn.Close()
	}
}
