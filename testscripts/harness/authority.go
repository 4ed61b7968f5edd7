package harness

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/testenv"
)

// pebbleBuilder returns a function that builds pebble beside the tools, once for all scripts.
func pebbleBuilder() func() error {
	return sync.OnceValue(func() error { return testenv.BuildAuthority(toolsDir()) })
}

// authority runs a certificate authority at ADDR, and waits until it answers. It ends with the
// script. It finds all names at the web servers of MANAGER and NODE in turn, but for those below
// nowhere.example, and records at their name servers. In its environment there may be SETTINGS (PEBBLE_WFE_NONCEREJECT=20). With LIFE=N as
// the first, certificates are valid for N seconds; with RESOLVER=ADDR, it asks that resolver about all names instead.
func authority(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 3 {
		ts.Fatalf("usage: authority ADDR MANAGER NODE [SETTING...]")
	}
	dir := ts.MkAbs("authority")
	settings, life := args[3:], 90*24*time.Hour
	if len(settings) > 0 && strings.HasPrefix(settings[0], "LIFE=") {
		seconds, err := strconv.Atoi(strings.TrimPrefix(settings[0], "LIFE="))
		ts.Check(err)
		life = time.Duration(seconds) * time.Second
		settings = settings[1:]
	}
	resolver := ""
	if len(settings) > 0 && strings.HasPrefix(settings[0], "RESOLVER=") {
		resolver, settings = strings.TrimPrefix(settings[0], "RESOLVER=")+":53", settings[1:]
	} else {
		resolver = names(ts, args[0], args[1:3])
	}
	cmd, err := testenv.Authority(dir, args[0], resolver, life)
	ts.Check(err)
	log, err := os.Create(filepath.Join(dir, "log"))
	ts.Check(err)
	ts.Defer(func() { log.Close() })
	showLog(ts, log.Name())
	cmd.Env = append(cmd.Env, settings...)
	cmd.Stdout = log
	service(ts, dir, args[0]+":14000", cmd)
}

// suggestRenewal has the authority at ADDR suggest that the certificate which SERVER has for DOMAIN is
// renewed now (RFC 9773).
func suggestRenewal(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: suggest-renewal ADDR SERVER DOMAIN")
	}
	conn, err := tls.Dial("tcp", args[1]+":443", &tls.Config{ServerName: args[2], InsecureSkipVerify: true})
	ts.Check(err)
	defer conn.Close()
	body, err := json.Marshal(map[string]string{
		"certificate": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: conn.ConnectionState().PeerCertificates[0].Raw})),
		"ariResponse": `{"suggestedWindow": {"start": "2026-01-01T00:00:00Z", "end": "2026-01-02T00:00:00Z"}}`,
	})
	ts.Check(err)
	client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	response, err := client.Post("https://"+args[0]+":15000/set-renewal-info/", "application/json", bytes.NewReader(body))
	ts.Check(err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		ts.Fatalf("the authority sends %s", response.Status)
	}
}

// names runs a name server that has an address for all names, and returns where.
func names(ts *testscript.TestScript, at string, addresses []string) string {
	l, err := net.Listen("tcp", at+":0")
	ts.Check(err)
	var turn atomic.Int64
	server := &dns.Server{Listener: l, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, ask *dns.Msg) {
		answer := new(dns.Msg)
		answer.SetReply(ask)
		q := ask.Question[0]
		switch {
		case strings.HasSuffix(q.Name, "nowhere.example."):
			answer.Rcode = dns.RcodeNameError
		case q.Qtype == dns.TypeTXT: // of the name servers there
			address := addresses[int(turn.Add(1))%len(addresses)]
			if got, err := dns.Exchange(ask, address+":53"); err == nil {
				answer = got
			}
		case q.Qtype == dns.TypeA:
			address := addresses[int(turn.Add(1))%len(addresses)]
			answer.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.ParseIP(address)}}
		}
		_ = w.WriteMsg(answer)
	})}
	go func() { _ = server.ActivateAndServe() }()
	ts.Defer(func() { _ = server.Shutdown() })
	return l.Addr().String()
}
