package lb

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/lb/health"
)

var (
	vip   = netip.MustParseAddr("192.0.2.10")
	epoch = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
)

// scene returns a view with one policy, http, over the manager (10.0.0.1) and this many nodes
// (10.0.0.2 and on).
func scene(nodes int) *View {
	v := &View{Setup: Setup{Engine: "ipvs", VIPs: []VIP{{Addr: vip}}}, Verdicts: map[string]health.Verdict{}, Actual: Table{}, Now: epoch}
	for n := range nodes + 1 {
		s := Server{ID: fmt.Sprint("id", n), Name: fmt.Sprint("web", n), Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, byte(n + 1)})}}
		if n == 0 {
			s.ID, s.Name, s.Manager = ManagerID, "manager", true
		}
		v.Servers = append(v.Servers, s)
	}
	http, _ := Lookup("http")
	v.Setup.Policies = []Policy{NewPolicy(http, vip).WithDefaults()}
	return v
}

// The letters of a story are the states of members: up, hard down, softly down, unknown, starting
// (half way), not up yet, lacking the latest sites, unready, unfit, drained, weight 0, shutting down (x). A capital letter means that the engine has the
// member; Z is up, and still has weight 0 there.
func (v *View) tell(story string) *View {
	p := &v.Setup.Policies[0]
	servers := map[netip.AddrPort]Real{}
	for n, letter := range story {
		s := &v.Servers[n]
		addr := s.destination(p, Direct).addr
		verdict := health.Verdict{State: health.Up, Since: epoch.Add(time.Duration(n) * time.Second)}
		switch strings.ToLower(string(letter)) {
		case "h":
			verdict.State, verdict.Hard = health.Down, true
		case "s":
			verdict.State = health.Down
		case "?":
			verdict = health.Verdict{}
		case "h~", "t":
			verdict.State, verdict.Since = health.Starting, epoch.Add(-p.Check.Slow/2)
		case "r":
			s.Unready = "its profile is not applied"
		case "f":
			s.Unfit = "/srv/iwx hangs"
		case "p":
			s.Broken = map[string]string{p.Service: "php8.2-fpm does not run"}
		case "b":
			verdict.State, s.Broken = health.Down, map[string]string{p.Service: "php8.2-fpm does not run"}
		case "x":
			s.Pulse = &health.Pulse{Leaving: true}
		case "o":
			s.Broken = map[string]string{"another": "php8.2-fpm does not run"}
		case "n":
			verdict.State, verdict.New = health.Down, true
		case "l":
			s.Outdated = "it is missing the latest site changes"
		case "d":
			v.Setup.Drains = append(v.Setup.Drains, Drain{Server: s.ID})
		case "0":
			p.Weights = map[string]int{s.ID: 0}
		}
		v.Verdicts[TargetID(p.Key(), s.ID, addr)] = verdict
		if strings.ToUpper(string(letter)) == string(letter) && letter != '?' {
			servers[addr] = Real{Weight: 100}
		}
		if letter == 'Z' {
			servers[addr] = Real{}
		}
	}
	v.Actual[p.Key()] = Virtual{Servers: servers}
	return v
}

// outcome returns the desired servers of the policy: "manager=100 web1=0", and after a bar the
// fallback in force.
func (v *View) outcome() string {
	table, reports := v.Desired()
	var words []string
	for _, r := range table[v.Setup.Policies[0].Key()].Servers {
		words = append(words, fmt.Sprintf("%s=%d", r.Name, r.Weight))
	}
	slices.Sort(words)
	if reports[0].InForce != "" {
		words = append(words, "|", reports[0].InForce)
	}
	return strings.Join(words, " ")
}

// TestHashedWeights: with the scheduler sh, the buckets of the kernel are enough for all servers.
func TestHashedWeights(t *testing.T) {
	v := scene(3).tell("UUUT")
	v.Setup.Policies[0].Scheduler, v.Setup.Policies[0].Weights = "sh", map[string]int{"id1": 1, "id2": 40}
	if got := v.outcome(); got != "manager=100 web1=25 web2=50 web3=50" {
		t.Error(got)
	}
	v.Setup.Engine = "haproxy"
	v.Setup.Policies[0].Forwarding = Proxy
	if got := v.outcome(); got != "manager=100 web1=1 web2=40 web3=50" {
		t.Error(got)
	}
}

// TestManyOutdated: if all nodes of a large cluster are halted, the manager does not get all visitors.
func TestManyOutdated(t *testing.T) {
	if got := scene(5).tell("ULLLLL").outcome(); got != "manager=100 web1=0 web2=0 web3=0 web4=0 web5=100" {
		t.Error(got)
	}
}

// TestLacksUsers: a node that lacks users gets no new mail, unless that would move a policy with one server.
func TestLacksUsers(t *testing.T) {
	v := scene(2)
	smtp, _ := Lookup("smtp")
	v.Setup.Policies[0] = NewPolicy(smtp, vip).WithDefaults()
	v.Setup.Policies[0].OneServer = false
	v.tell("UUU").Servers[1].LacksUsers = "it is missing the latest changes of users"
	if got := v.outcome(); got != "manager=100 web1=0 web2=100" {
		t.Error(got)
	}
	v.Setup.Policies[0].OneServer = true
	v.tell("ZUZ")
	if got := v.outcome(); got != "manager=0 web1=100 web2=0" {
		t.Error("with one server:", got)
	}
}

func TestDesired(t *testing.T) {
	for _, tt := range []struct{ name, story, want string }{
		{"all up", "UUU", "manager=100 web1=100 web2=100"},
		{"one shuts down, and keeps its connections", "UUX", "manager=100 web1=100 web2=0"},
		{"the last one serves until it is off", "HHX", "web2=100"},
		{"one refused", "UUH", "manager=100 web1=100"},
		{"all but one refused", "HUH", "web1=100"},
		{"all refused: the manager", "HHH", "manager=100 | manager"},
		{"one silent", "UUS", "manager=100 web1=100"},
		{"two fail their checks", "USS", "manager=100"},
		{"a check that fails everywhere removes nobody", "SSS", "manager=100 web1=100 web2=100"},
		{"of two that are left, one may go", "HSU", "web2=100"},
		{"the last is not taken out softly", "HHS", "web2=100"},
		{"it also brings back those that were out", "sss", "manager=100 web1=100 web2=100"},
		{"nothing known, nothing there", "??u", "web2=100"},
		{"unready, and in", "UUR", "manager=100 web1=100 web2=100"},
		{"unready, and not in", "UUr", "manager=100 web1=100"},
		{"two are unfit", "UFF", "manager=100"},
		{"unfit is not brought in while others are", "uuf", "manager=100 web1=100"},
		{"unfit is the manager, and out", "FUU", "web1=100 web2=100"},
		{"unfit is the manager, and the last: it stays", "FHH", "manager=100"},
		{"unfit is the manager, out and the last: it answers all the same", "fHH", "manager=100 | manager"},
		{"unfit is not added, be it the last", "HHf", "manager=100 | manager"},
		{"all are unfit, and one is out already", "FfF", "manager=100 web2=100"},
		{"a broken service gets no new connections", "UPU", "manager=100 web1=0 web2=100"},
		{"a broken service that was out comes without connections", "UUp", "manager=100 web1=100 web2=0"},
		{"a failed check is better than a broken service", "HPs", "web1=0 web2=100"},
		{"a broken service that fails its check too is no better", "BBU", "manager=0 web1=0 web2=100"},
		{"the manager is the fallback of a broken service", "0PD", "manager=100 web1=0 web2=0 | manager"},
		{"all are broken", "PPp", "manager=100 web1=100 web2=100"},
		{"another service is broken", "OOo", "manager=100 web1=100 web2=100"},
		{"two have no site yet", "UNN", "manager=100"},
		{"none has worked yet: a wrong check", "NNN", "manager=100 web1=100 web2=100"},
		{"one works, one has no site yet, one is silent", "UNS", "manager=100"},
		{"one lacks the latest sites", "UUL", "manager=100 web1=100 web2=0"},
		{"two lack the latest sites", "ULL", "manager=100 web1=0 web2=0"},
		{"one lacks the latest sites, and the others fail", "SSL", "web2=100"},
		{"a wrong check does not favour a broken service", "SSP", "manager=100 web1=100 web2=0"},
		{"all lack the latest sites", "0LL", "manager=0 web1=100 web2=100"},
		{"drained", "UUD", "manager=100 web1=100 web2=0"},
		{"all drained: the manager", "DDD", "manager=100 web1=0 web2=0 | manager"},
		{"drained does not count as left", "HHD", "manager=100 web2=0 | manager"},
		{"weight 0 is not left either", "H0H", "manager=100 web1=0 | manager"},
		{"half way through the slow start", "UUT", "manager=100 web1=100 web2=50"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := scene(2).tell(tt.story).outcome(); got != tt.want {
				t.Errorf("%s: got  %s\nwant %s", tt.story, got, tt.want)
			}
		})
	}
}

// TestDesiredPending: a server that should take traffic but has none in the engine yet is reported
// as pending.
func TestDesiredPending(t *testing.T) {
	for _, tt := range []struct{ name, story, want string }{
		{"all there", "UUU", ""},
		{"one is back", "UUu", "web2"},
		{"one was undrained a moment ago", "UZU", "web1"},
		{"drained ones and dead ones get none", "UDh", ""},
		{"one that may not be added", "UUr", ""},
	} {
		if got := scene(2).tell(tt.story).pending(); got != tt.want {
			t.Errorf("%s: pending %q, want %q", tt.name, got, tt.want)
		}
	}
	stopped, blind := scene(2).tell("uuu"), scene(2).tell("uuu")
	stopped.Setup.Stopped, blind.Actual = true, nil
	if got := stopped.pending(); got != "manager" {
		t.Errorf("stopped: pending %q, want the manager alone", got)
	}
	if got := blind.pending(); got != "" {
		t.Errorf("what the engine has is unknown: pending %q", got)
	}
}

// pending returns the pending members of the policy.
func (v *View) pending() string {
	_, reports := v.Desired()
	var names []string
	for _, m := range reports[0].Members {
		if m.Pending {
			names = append(names, m.Name)
		}
	}
	return strings.Join(names, " ")
}

// Members with an unknown state stay as the engine has them, so a restart of the daemon removes
// none.
func TestDesiredUnknownIsKept(t *testing.T) {
	v := scene(2).tell("UUU")
	clear(v.Verdicts)
	if got := v.outcome(); got != "manager=100 web1=100 web2=100" {
		t.Error(got)
	}
}

func TestDesiredFallbacks(t *testing.T) {
	for _, tt := range []struct {
		fallback    Fallback
		story, want string
	}{
		{ToAll, "HHH", "manager=100 web1=100 web2=100 | all"},
		{ToAll, "HHD", "manager=100 web1=100 web2=0 | all"},
		{ToAll, "hhr", "manager=100 web1=100 | all"},
		{ToNone, "HHH", "| reject"},
		{ToNone, "HHD", "web2=0 | reject"},
	} {
		v := scene(2).tell(tt.story)
		v.Setup.Policies[0].Fallback = tt.fallback
		if got := v.outcome(); got != tt.want {
			t.Errorf("%s %s: got %s, want %s", tt.fallback, tt.story, got, tt.want)
		}
	}
}

func TestDesiredManagerOutsideThePolicyIsTheFallback(t *testing.T) {
	v := scene(2).tell("UHH")
	v.Setup.Policies[0].Only = []string{"id1", "id2"}
	if got := v.outcome(); got != "manager=100 | manager" {
		t.Error(got)
	}
}

func TestDesiredStoppedAndExternal(t *testing.T) {
	v := scene(2).tell("UUU")
	v.Setup.Stopped = true
	if got := v.outcome(); got != "manager=100 | manager" {
		t.Error(got)
	}
	v.Setup.External = true
	if table, reports := v.Desired(); len(table) != 0 || len(reports) != 1 || !reports[0].Members[1].In {
		t.Errorf("%v %v", table, reports)
	}
}

func TestDesiredValues(t *testing.T) {
	v := scene(1).tell("UU")
	p := &v.Setup.Policies[0]
	p.Persistence, p.Check.Proxy = 300*time.Second, true
	table, _ := v.Desired()
	got := table[p.Key()]
	got.Servers = nil
	want := Virtual{Name: "http on 192.0.2.10", Scheduler: "wlc", Persistence: 300 * time.Second, Forwarding: Direct, Proxy: true, HTTP: true}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%+v", got)
	}
	v.Setup.Engine = "haproxy"
	if table, _ = v.Desired(); table[p.Key()].Forwarding != Proxy {
		t.Error(table)
	}
}

func TestDesiredFamilies(t *testing.T) {
	v := scene(1).tell("UU")
	v6 := netip.MustParseAddr("2001:db8::10")
	p := &v.Setup.Policies[0]
	p.VIP = v6
	v.Servers[0].Addrs = append(v.Servers[0].Addrs, netip.MustParseAddr("2001:db8::1"))
	_, reports := v.Desired()
	if m := reports[0].Members; m[0].Reason != "" || m[1].Reason != "it has no address in the same family as 2001:db8::10" {
		t.Errorf("%+v", m)
	}
	if targets := Targets(v.Setup, v.Servers); len(targets) != 1 || targets[0].Addr.String() != "[2001:db8::1]:80" {
		t.Errorf("%v", targets)
	}
	v.Setup.Engine = "haproxy"
	if targets := Targets(v.Setup, v.Servers); len(targets) != 2 || targets[1].Addr.String() != "10.0.0.2:80" || targets[1].Name != "web1 http" {
		t.Errorf("%v", targets)
	}
}

// TestPortsOfOneProgram: the mail ports of a server take turns, except while it is drained.
func TestPortsOfOneProgram(t *testing.T) {
	v := scene(2)
	for _, name := range []string{"imap", "pop3s", "smtp"} {
		service, _ := Lookup(name)
		v.Setup.Policies = append(v.Setup.Policies, NewPolicy(service, vip).WithDefaults())
	}
	v.Setup.Drains = []Drain{{Server: v.Servers[2].ID}}
	programs := map[string]string{}
	for _, target := range Targets(v.Setup, v.Servers) {
		programs[target.Name] = target.Program
	}
	shared := programs["web1 imap"]
	if shared == "" || programs["web1 pop3s"] != shared || programs["web1 smtp"] == shared || programs["manager imap"] == shared {
		t.Errorf("%q", programs)
	}
	if programs["web1 http"] != "" || programs["web2 imap"] != "" {
		t.Errorf("%q", programs)
	}
}

// TestDrainedThatFails: a drained server keeps its connections if its service refuses new ones, as
// when it shuts down, but not if the server does not answer at all.
func TestDrainedThatFails(t *testing.T) {
	for _, tt := range []struct {
		word health.Outcome
		had  bool
		want string
	}{
		{health.Refused, true, "manager=100 web1=100 web2=0"},
		{health.Failed, true, "manager=100 web1=100 web2=0"},
		{health.TimedOut, true, "manager=100 web1=100"},
		{health.Unreachable, true, "manager=100 web1=100"},
		{health.Refused, false, "manager=100 web1=100"},
	} {
		v := scene(2).tell("UUD")
		p := &v.Setup.Policies[0]
		addr := v.Servers[2].destination(p, Direct).addr
		v.Verdicts[TargetID(p.Key(), v.Servers[2].ID, addr)] = health.Verdict{
			State: health.Down, Since: epoch.Add(-pauseLimit), Hard: tt.word.Hard(), Last: health.Result{Outcome: tt.word},
		}
		if !tt.had {
			delete(v.Actual[p.Key()].Servers, addr)
		}
		if got := v.outcome(); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.word, got, tt.want)
		}
	}
}

func TestDrainOfOneService(t *testing.T) {
	v := scene(1).tell("UU")
	v.Setup.Drains = []Drain{{Server: "id1", Service: "imap"}}
	if got := v.outcome(); got != "manager=100 web1=100" {
		t.Error(got)
	}
	v.Setup.Drains[0].Service = "http"
	if got := v.outcome(); got != "manager=100 web1=0" {
		t.Error(got)
	}
}

func TestSlowServersKeepAThirdOfThePool(t *testing.T) {
	v := scene(5).tell("USSSSS")
	for id, verdict := range v.Verdicts {
		verdict.Last = health.Result{Outcome: health.TimedOut, Reason: "connected, no response within 2s"}
		verdict.Late = verdict.State == health.Down
		v.Verdicts[id] = verdict
	}
	if got := v.outcome(); got != "manager=100 web5=100" {
		t.Error(got)
	}
}

// TestLateServers gives each server a series of results: a pass (+), a wrong answer (w) or a timeout (t).
func TestLateServers(t *testing.T) {
	outcomes := map[rune]health.Outcome{'+': health.OK, 'w': health.Failed, 't': health.TimedOut}
	for _, tt := range []struct{ name, results, want string }{
		{"a hang is worse than a wrong answer", "+www +wwwt +www", "web2=100"},
		{"it answers again", "+www +wwwtw +www", "web1=100 web2=100"},
		{"a third stays", "+www +www +ttt +ttt +ttt", "web1=100 web4=100"},
		{"one pass does not earn it the whole load", "+www +ttt+ +ttt", "web1=100 web2=100"},
		{"a healthy fallback replaces a small pool", "+ +ttt +ttt", "manager=100 | manager"},
		{"but not a large one", "+ +ttt +ttt +ttt +ttt", "web1=100 web2=100 web3=100 web4=100"},
		{"unless that answers wrongly", "+ +www +www +www +www", "manager=100 | manager"},
	} {
		results := strings.Fields(tt.results)
		v := scene(len(results) - 1).tell(strings.Repeat("U", len(results)))
		p := &v.Setup.Policies[0]
		for _, node := range v.Servers[1:] {
			p.Only = append(p.Only, node.ID)
		}
		clear(v.Verdicts)
		for i, target := range Targets(v.Setup, v.Servers) {
			for _, letter := range results[i] {
				result := health.Result{Outcome: outcomes[letter]}
				v.Verdicts[target.ID] = v.Verdicts[target.ID].Step(p.Check.WithDefaults(), result, epoch)
			}
		}
		if got := v.outcome(); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}

func TestUnweightedSchedulers(t *testing.T) {
	for scheduler, want := range map[string]string{"rr": "100", "lc": "100", "wrr": "200", "wlc": "200"} {
		v := scene(2).tell("UUU")
		v.Setup.Policies[0].Scheduler, v.Setup.Policies[0].Weights = scheduler, map[string]int{"id1": 0, "id2": 200}
		if got := v.outcome(); got != "manager=100 web1=0 web2="+want {
			t.Errorf("%s: %s", scheduler, got)
		}
	}
}

// With the scheduler sh, the kernel would round a small weight of the fallback down to 0.
func TestHashedFallback(t *testing.T) {
	v := scene(1).tell("UU")
	v.Setup.Stopped = true
	v.Setup.Policies[0].Scheduler, v.Setup.Policies[0].Weights = "sh", map[string]int{v.Servers[0].ID: 10}
	if got := v.outcome(); !strings.HasPrefix(got, "manager=25 ") {
		t.Error(got)
	}
}
