package harness

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/miekg/dns"
	"github.com/rogpeppe/go-internal/testscript"
)

// internet turns the named at ROOT into the rest of the world: a resolver, and the server of the zone "example", which
// is signed, and of the named zones below that. All accept updates from nsupdate. The servers below $M, $W1 and $W2 get
// it as their resolver. The file anchor in the working directory is the trust anchor for delv.
//
// At port 8080 of ADDR, a mock of Cloudflare's API changes those zones for the token "good-token".
func internet(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: internet ROOT ADDR [ZONE...]")
	}
	root, addr := ts.MkAbs(args[0]), args[1]
	named(ts, false, args[:2])
	dir, conf := filepath.Join(root, "var/cache/bind"), ""
	write := func(path, text string) {
		ts.Check(os.MkdirAll(filepath.Dir(path), 0o755))
		ts.Check(os.WriteFile(path, []byte(text), 0o644))
	}
	for _, zone := range append([]string{".", "example"}, args[2:]...) {
		text, policy := "$TTL 1\n@ SOA ns.example. root.example. 1 60 60 600 1\n@ NS ns.example.\n", ""
		switch zone {
		case ".":
			text += "example. NS ns.example.\nns.example. A " + addr + "\n"
		case "example":
			text, policy = text+"ns A "+addr+"\n", "dnssec-policy default;"
			for _, below := range args[2:] {
				text += below + ". NS ns.example.\n"
			}
		}
		write(filepath.Join(dir, zone+"db"), text)
		conf += fmt.Sprintf("zone %q { type primary; file %q; notify no; allow-update { any; }; %s };\n", zone, zone+"db", policy)
	}
	write(filepath.Join(root, "etc/bind/named.conf.local"), conf)
	options := filepath.Join(root, "etc/bind/named.conf.options")
	write(options, strings.Replace(ts.ReadFile(options), "recursion no;", "allow-recursion { any; }; max-cache-ttl 1; max-ncache-ttl 1; servfail-ttl 0; lame-ttl 0;", 1))
	ts.Check(exec.Command("rndc", "-c", filepath.Join(root, "etc/bind/rndc.conf"), "reconfig").Run())
	for _, server := range []string{"M", "W1", "W2"} {
		write(filepath.Join(ts.Getenv(server), "etc/resolv.conf"), "nameserver "+addr+"\n")
	}
	until(ts, "the zone example is signed", func() bool {
		answer, err := dns.Exchange(new(dns.Msg).SetQuestion("example.", dns.TypeDNSKEY), addr+":53")
		if err != nil || len(answer.Answer) == 0 {
			return false
		}
		write(ts.MkAbs("anchor"), fmt.Sprintf("trust-anchors { example. static-key 257 3 13 %q; };\n", answer.Answer[0].(*dns.DNSKEY).PublicKey))
		return true
	})
	l, err := net.Listen("tcp", addr+":8080")
	ts.Check(err)
	go func() { _ = http.Serve(l, cloudflare(addr)) }()
	ts.Defer(func() { l.Close() })
}

// ownWorld makes the named at ROOT the resolver of that server, and gives it the root zone. Lookups that follow the
// delegations then end there too, and see each change at once.
func ownWorld(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: own-world ROOT ADDR")
	}
	root, addr := ts.MkAbs(args[0]), args[1]
	conf := filepath.Join(root, "etc/bind/named.conf")
	for path, text := range map[string]string{
		filepath.Join(root, "var/cache/bind/root.db"): "$TTL 1\n@ SOA ns.root. root.root. 1 60 60 600 1\n@ NS ns.root.\nns.root. A " + addr + "\n",
		filepath.Join(root, "etc/resolv.conf"):        "nameserver " + addr + "\n",
		conf:                                          ts.ReadFile(conf) + "zone \".\" { type primary; file \"root.db\"; notify no; };\n",
	} {
		ts.Check(os.WriteFile(path, []byte(text), 0o644))
	}
	ts.Check(exec.Command("rndc", "-c", filepath.Join(root, "etc/bind/rndc.conf"), "reconfig").Run())
	until(ts, "named serves the root zone", func() bool {
		answer, err := dns.Exchange(new(dns.Msg).SetQuestion(".", dns.TypeNS), addr+":53")
		return err == nil && answer.Authoritative
	})
}

// cloudflare returns the part of Cloudflare's API that manages records, as developers.cloudflare.com/api describes it.
// A zone's ID is its name.
func cloudflare(nameServer string) http.Handler {
	var records sync.Map
	reply := func(w http.ResponseWriter, result any) {
		_ = json.NewEncoder(w).Encode(map[string]any{"success": true, "errors": []any{}, "result": result})
	}
	update := func(r *http.Request, change func(*dns.Msg, []dns.RR), text string) {
		rr, _ := dns.NewRR(text)
		m := new(dns.Msg).SetUpdate(r.PathValue("zone") + ".")
		change(m, []dns.RR{rr})
		_, _ = dns.Exchange(m, nameServer+":53") // The script notices a record that is missing.
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /zones", func(w http.ResponseWriter, r *http.Request) {
		reply(w, []any{map[string]string{"id": r.FormValue("name"), "name": r.FormValue("name")}})
	})
	mux.HandleFunc("POST /zones/{zone}/dns_records", func(w http.ResponseWriter, r *http.Request) {
		var record struct{ Type, Name, Content string }
		_ = json.NewDecoder(r.Body).Decode(&record)
		id, text := strings.Trim(record.Content, `"`), record.Name+". 1 "+record.Type+" "+record.Content
		records.Store(id, text)
		update(r, (*dns.Msg).Insert, text)
		reply(w, map[string]string{"id": id})
	})
	mux.HandleFunc("DELETE /zones/{zone}/dns_records/{id}", func(w http.ResponseWriter, r *http.Request) {
		if text, found := records.Load(r.PathValue("id")); found {
			update(r, (*dns.Msg).Remove, text.(string))
		}
		reply(w, map[string]string{"id": r.PathValue("id")})
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer good-token" {
			http.Error(w, `{"success": false, "errors": [{"code": 9109, "message": "Invalid access token"}], "result": null}`, http.StatusForbidden)
			return
		}
		mux.ServeHTTP(w, r)
	})
}
