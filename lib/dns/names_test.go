package dns_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	miekg "github.com/miekg/dns"

	"iwx/lib/dns"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/testenv"
)

// namingCommands are commands that decide where names lead. ZONE stands for the zone's name.
func namingCommands() []string {
	return []string{
		"host shop", "host *", "host *.eu", "host test.news", "host shop.eu", "mail-at news", "mail-at list.eu", "mail-at @",
		"web 192.0.2.80", "web 192.0.2.81,2001:db8::81", "all-ttl", "reimport", "reimport",
		"edit shop A 203.0.113.9", "edit shop AAAA 2001:db8::9", "add shop A 203.0.113.8", "add shop AAAA 2001:db8::8",
		"delete shop", "delete shop A", "delete shop AAAA", "reset shop A", "edit @ A 203.0.113.9", "delete @ A", "delete www",
		"add shop CNAME cdn.example.net.", "add shop CNAME ZONE.", "add www CNAME shop.ZONE.", "delete www CNAME",
		"add * A 203.0.113.7", "add * CNAME shop.ZONE.", "add * CNAME cdn.example.net.", "delete *", "add mail CNAME ZONE.",
		`add news TXT "token"`, `add _check.a.b TXT "token"`, "delete news A", "add news A 203.0.113.6",
		"add eu NS ns.example.net.", "delete eu NS", "add old DNAME eu.ZONE.",
	}
}

func askedNames() []string {
	return strings.Fields("@ www shop mail news test.news daily.news x.test.news eu shop.eu list.eu x.list.eu other.eu b a.b other shop.old")
}

// playNames runs a random sequence of namingCommands, and calls check after each with those so far.
func playNames(t *testing.T, seed uint64, check func(w *world, played []string)) *world {
	random, w := rand.New(rand.NewPCG(seed, 1)), newWorld(t, seed%2 == 0)
	w.zone.Name = fmt.Sprintf("zone%d.example", seed)
	commands := namingCommands()
	var played []string
	for range 4 + random.IntN(20) {
		line := strings.ReplaceAll(commands[random.IntN(len(commands))], "ZONE", w.zone.Name)
		played = append(played, line)
		w.run(line)
		check(w, played)
	}
	return w
}

// TestExportAndImportChangeNothing also changes the cluster's addresses afterwards, which both zones must follow alike.
func TestExportAndImportChangeNothing(t *testing.T) {
	for seed := range uint64(100) {
		playNames(t, seed, func(w *world, played []string) {
			cluster := *w.cluster
			original, imported := *w, *w
			original.cluster, imported.cluster = &cluster, &cluster
			imported.play("reimport")
			for _, later := range []string{"relay", "move 198.51.100.1"} {
				original.play(later)
				want, got := lists.Unique(strings.Split(original.zoneFile(), "\n")), lists.Unique(strings.Split(imported.zoneFile(), "\n"))
				if !slices.Equal(got, want) {
					t.Fatalf("seed %d, %q, %s: with %v it serves\n%s\nand with %v\n%s", seed, played, later,
						original.zone.Sets, original.zoneFile(), imported.zone.Sets, imported.zoneFile())
				}
			}
		})
	}
}

// TestSiteNamesLeadHereOrAreReported checks the names that a site's wildcard covers too.
func TestSiteNamesLeadHereOrAreReported(t *testing.T) {
	for seed := range uint64(200) {
		playNames(t, seed, func(w *world, played []string) {
			here := lists.Map(w.cluster.Web, netip.Addr.String)
			reported := lists.Set(lists.Map(w.review(), func(f dns.Finding) string { return f.Domain }))
			for _, name := range w.zone.SiteNames() {
				addresses := strings.Fields(w.resolve(name))
				isHere := len(addresses) > 0 && !slices.ContainsFunc(addresses, func(a string) bool { return !slices.Contains(here, a) })
				if !isHere && !reported[w.zone.Absolute(name)] {
					t.Fatalf("seed %d, %q: %s leads to %q, and the findings are %s", seed, played, name, addresses, w.findings())
				}
			}
			isUndecided := !slices.ContainsFunc(w.zone.Sets, func(s dns.Set) bool { return s.Type != "TXT" && (!s.Follows || s.Data != nil) })
			if !isUndecided || !slices.Contains(w.zone.Hosts, "*") {
				return
			}
			for _, name := range strings.Fields("news daily.news eu list.eu x.list.eu b a.b other") {
				if got := w.resolve(name); got != strings.Join(here, " ") {
					t.Fatalf("seed %d, %q: %s leads to %q", seed, played, name, got)
				}
			}
		})
	}
}

func TestResolverAgreesWithBIND(t *testing.T) {
	testenv.Need(t, "named")
	if !inOwnNetwork(t) {
		return
	}
	dir, config := t.TempDir(), ""
	var worlds []*world
	for seed := range uint64(300) {
		w := playNames(t, seed, func(*world, []string) {})
		worlds = append(worlds, w)
		config += fmt.Sprintf("zone %q { type primary; file %[1]q; };\n", w.zone.Name)
		if err := os.WriteFile(filepath.Join(dir, w.zone.Name), []byte(w.zoneFile()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	server := startBIND(t, dir, config)
	for _, w := range worlds {
		testenv.Until(t, "BIND serves "+w.zone.Name, func() bool {
			reply, err := ask(server, w.zone.Name, miekg.TypeSOA)
			return err == nil && reply.Authoritative
		})
		for _, name := range askedNames() {
			got := strings.Join(lists.Unique(strings.Fields(w.resolve(name))), " ")
			if want := askBIND(t, server, w.zone.Name, w.zone.Absolute(name)); got != want {
				t.Errorf("%s leads to %q, and with BIND to %q:\n%s", name, got, want, w.zoneFile())
			}
		}
	}
}

// inOwnNetwork repeats the calling test in a network namespace, and returns true there.
func inOwnNetwork(t *testing.T) bool {
	const marker = "IWX_DNS_NAMESPACE"
	if os.Getenv(marker) != "" {
		return true
	}
	testenv.NeedRoot(t)
	const script = `ip link set lo up && exec "$0" -test.v -test.run "^$1\$"`
	test := exec.CommandContext(t.Context(), "unshare", "--net", "sh", "-c", script, os.Args[0], t.Name())
	test.Env = append(os.Environ(), marker+"=yes")
	output, err := test.CombinedOutput()
	if err != nil || !strings.Contains(string(output), "--- PASS") {
		t.Fatalf("%v\n%s", err, output)
	}
	return false
}

// startBIND starts a name server for some zone statements, and returns its address.
func startBIND(t *testing.T, dir, zones string) string {
	options := fmt.Sprintf(`options { directory %q; listen-on { 127.0.0.1; }; listen-on-v6 { none; }; pid-file none;
		session-keyfile none; recursion no; notify no; dnssec-validation no; }; controls { };`, dir)
	config := filepath.Join(dir, "named.conf")
	if err := os.WriteFile(config, []byte(options+"\n"+zones), 0o600); err != nil {
		t.Fatal(err)
	}
	named := exec.Command("named", "-4", "-f", "-n", "1", "-L", filepath.Join(dir, "log"), "-c", config)
	named.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := named.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = named.Process.Kill()
		_ = named.Wait()
	})
	return "127.0.0.1:53"
}

func ask(server, name string, kind uint16) (*miekg.Msg, error) {
	client := miekg.Client{Net: "tcp", Timeout: testenv.Wait()}
	reply, _, err := client.Exchange(new(miekg.Msg).SetQuestion(name+".", kind), server)
	return reply, err
}

// askBIND returns the addresses that BIND gives for a name, or "outside" if it refers to other servers.
func askBIND(t *testing.T, server, zone, name string) string {
	var addresses []string
	for _, kind := range []uint16{miekg.TypeA, miekg.TypeAAAA} {
		reply, err := ask(server, name, kind)
		if err != nil {
			t.Fatal(err)
		}
		var found []string
		end := name
		for _, record := range reply.Answer {
			switch record := record.(type) {
			case *miekg.CNAME:
				end = dns.Target(record.Target)
			case *miekg.A:
				found = append(found, record.A.String())
			case *miekg.AAAA:
				found = append(found, record.AAAA.String())
			}
		}
		isReferral := slices.ContainsFunc(reply.Ns, func(record miekg.RR) bool {
			return record.Header().Rrtype == miekg.TypeNS && record.Header().Name != zone+"."
		})
		if isReferral || !dns.Within(end, zone) {
			return "outside"
		}
		addresses = append(addresses, found...)
	}
	return strings.Join(lists.Unique(addresses), " ")
}
