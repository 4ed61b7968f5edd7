package alert

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/sys/lists"
)

var start = time.Date(2026, 12, 21, 14, 0, 0, 0, time.UTC)

// down returns an unreachable node, with a service that fails because of it.
func down(node string) []condition.Condition {
	return []condition.Condition{
		{Kind: "pool", Item: "http", Node: node, State: "down", Severity: condition.Failed, Hint: "iwx-lb probe {nodes}"},
		{Kind: condition.KindQueue, Node: node, State: cluster.StateUnreachable, Severity: condition.Unknown, Hint: "no response from {nodes}: check power"},
	}
}

func one(node, kind, state string) []condition.Condition {
	return []condition.Condition{{Kind: kind, Node: node, State: state, Severity: condition.Failed}}
}

// incidentsOf returns the incidents of a cluster in which the node "drained" is drained.
func incidentsOf(list []condition.Condition, manager string) []*Incident {
	return Incidents(&Situation{Conditions: list, Manager: manager, Drained: []string{"drained"}})
}

// TestEach: short interruptions are not reported, and do not silence the one that lasts.
func TestEach(t *testing.T) {
	var told map[string]Told
	var news []News
	look := func(at time.Duration, is []condition.Condition) {
		told, news = Next(told, incidentsOf(is, "web1"), Rule{Delay: time.Minute, Each: true}, start.Add(at))
	}
	silent := one("mgr", "manager", "does not answer")
	for i := range time.Duration(10) {
		for j, is := range [][]condition.Condition{silent, nil} {
			if look(i*time.Minute+time.Duration(j)*10*time.Second, is); news != nil {
				t.Fatalf("after %d interruptions: %+v", i, news)
			}
		}
	}
	look(10*time.Minute, silent)
	if look(11*time.Minute, silent); len(news) != 1 || news[0].Say != "manager does not answer" {
		t.Errorf("%+v", news)
	}
}

// TestSilence: a silence holds back news and reminders about its server alone, and only until it ends.
func TestSilence(t *testing.T) {
	var told map[string]Told
	problems := incidentsOf(append(down("web1"), down("web2")...), "mgr")
	look := func(at time.Duration, want string, silences ...Silence) {
		t.Helper()
		var news []News
		told, news = Next(told, problems, Rule{Repeat: time.Hour, Silences: silences}, start.Add(at))
		Say(told, news, start.Add(at))
		if got := lists.Join(news, " ", func(n News) string { return n.Server }); got != want {
			t.Errorf("after %s: news about %q, want %q", at, got, want)
		}
	}
	look(0, "web1", Silence{Server: "web2"})
	look(time.Minute, "web2")
	look(2*time.Hour, "web1", Silence{Server: "web2"})
	look(2*time.Hour+time.Minute, "", Silence{Server: "web2"})
}

// TestPartial: a problem that was not looked for is not reported as over.
func TestPartial(t *testing.T) {
	told, news := Next(nil, incidentsOf(one("web1", "storage", "hung"), "mgr"), Rule{}, start)
	Say(told, news, start)
	if _, news = Next(told, incidentsOf(one("", "manager", "waiting"), "mgr"), Rule{Partial: true}, start); len(news) != 1 || news[0].Say != "manager waiting" {
		t.Errorf("%+v", news)
	}
}

// TestNext has a cluster change, and compares the subjects of all messages.
func TestNext(t *testing.T) {
	type step struct {
		at   time.Duration // since the start
		is   []condition.Condition
		want string // subject of the message that comes then
	}
	const day = 24 * time.Hour
	halted, hung := one("web1", condition.KindQueue, cluster.StateHalted), []condition.Condition{failed("web1", "storage", "/srv", "hung")}
	flap := []step{}
	for i := range 9 { // 20 seconds each
		s := step{at: time.Duration(i) * 20 * time.Second}
		if i%2 == 0 {
			s.is = halted
		}
		if i == 5 {
			s.want = "web1: halted on and off"
		}
		flap = append(flap, s)
	}
	unarmed := one("web1", "failover", "not ready")
	for name, steps := range map[string][]step{
		"a node dies and returns": {
			{0, down("web2"), ""}, {50 * time.Second, down("web2"), ""}, {time.Minute, down("web2"), "web2 is unreachable"}, {2 * time.Minute, down("web2"), ""},
			{3 * time.Minute, nil, ""}, {4 * time.Minute, nil, "over: web2 is unreachable"}, {5 * time.Minute, nil, ""},
		},
		"it was short": {{0, halted, ""}, {30 * time.Second, nil, ""}, {2 * time.Minute, nil, ""}},
		"changes within a minute": {
			{0, down("web2"), ""}, {50 * time.Second, slices.Concat(down("web2"), down("web3"), hung), ""},
			{70 * time.Second, slices.Concat(down("web2"), down("web3"), hung), "/srv hangs on web1; web2, web3 are unreachable"},
			{3 * time.Minute, slices.Concat(down("web2"), down("web3"), hung), ""},
		},
		"another state": {
			{0, halted, ""}, {time.Minute, halted, "web1: halted"}, {2 * time.Minute, one("web1", condition.KindQueue, cluster.StateUnknown), ""},
			{3 * time.Minute, one("web1", condition.KindQueue, cluster.StateUnknown), "web1: unknown outcome"},
		},
		"a reminder names all that lasts": {
			{0, halted, ""}, {time.Minute, halted, "web1: halted"}, {time.Hour, slices.Concat(halted, hung), ""},
			{time.Hour + time.Minute, slices.Concat(halted, hung), "/srv hangs on web1"}, {day, slices.Concat(halted, hung), ""},
			{day + time.Minute, slices.Concat(halted, hung), "still: web1: halted; still: /srv hangs on web1"}, {day + time.Hour, slices.Concat(halted, hung), ""},
			{2*day + time.Minute, slices.Concat(halted, hung), "still: web1: halted; still: /srv hangs on web1"},
		},
		"an unreachable node has not repaired its storage": {
			{0, hung, ""}, {time.Minute, hung, "/srv hangs on web1"}, {2 * time.Minute, down("web1"), ""}, {3 * time.Minute, down("web1"), "web1 is unreachable"},
			{4 * time.Minute, hung, ""}, {5 * time.Minute, hung, "over: web1 is unreachable"}, {6 * time.Minute, nil, ""}, {7 * time.Minute, nil, "over: /srv hangs on web1"},
		},
		"a drained node reboots":  {{0, down("drained"), ""}, {14 * time.Minute, down("drained"), ""}, {15 * time.Minute, nil, ""}, {17 * time.Minute, nil, ""}},
		"the old manager rejoins": {{0, unarmed, ""}, {4 * time.Minute, unarmed, ""}, {5 * time.Minute, nil, ""}, {7 * time.Minute, nil, ""}},
		"it does not rejoin":      {{0, unarmed, ""}, {5 * time.Minute, unarmed, "web1: failover not ready"}},
		"a problem does not age while its node is away": {
			{0, hung, ""}, {20 * time.Second, down("web1"), ""}, {time.Minute, hung, ""}, {2 * time.Minute, hung, "/srv hangs on web1"},
		},
		"a drained node stays away": {
			{0, slices.Concat(down("drained"), halted), ""}, {time.Minute, slices.Concat(down("drained"), halted), "web1: halted"},
			{16 * time.Minute, slices.Concat(down("drained"), halted), "drained is unreachable"},
		},
		"on and off": append(flap, step{3 * time.Minute, nil, ""}, step{10 * time.Minute, nil, ""}, step{45 * time.Minute, nil, "over: web1: halted"}, step{46 * time.Minute, nil, ""}),
		"it stays after on and off": append(slices.Clone(flap), step{7 * time.Minute, halted, ""}, step{8 * time.Minute, halted, "web1: halted"},
			step{46 * time.Minute, nil, ""}, step{47 * time.Minute, nil, "over: web1: halted"}),
		"it fails for good after a pause": append(slices.Clone(flap), step{3 * time.Minute, nil, ""}, step{13 * time.Minute, halted, ""},
			step{18 * time.Minute, halted, "web1: halted"}, step{20 * time.Minute, nil, ""}, step{21 * time.Minute, nil, "over: web1: halted"}),
		"the clock is set back": {
			{day, halted, ""}, {day + time.Minute, halted, "web1: halted"}, {0, halted, "still: web1: halted"}, {time.Minute, halted, ""}, {time.Hour, nil, ""}, {2 * time.Hour, nil, "over: web1: halted"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			told := map[string]Told{}
			for _, s := range steps {
				// The daemon restarts each time.
				saved, err := json.Marshal(told)
				if err != nil {
					t.Fatal(err)
				}
				told = nil
				if err := json.Unmarshal(saved, &told); err != nil {
					t.Fatal(err)
				}
				now := start.Add(s.at)
				var news []News
				told, news = Next(told, incidentsOf(s.is, "mgr"), Rule{Delay: time.Minute, Repeat: day}, now)
				got := ""
				if len(news) > 0 {
					got = strings.TrimPrefix(Write("prod", "mgr", &Situation{Manager: "mgr"}, news, now).Subject, "[prod] ")
					Say(told, news, now)
				}
				if got != s.want {
					t.Errorf("after %s: %q, want %q", s.at, got, s.want)
				}
			}
		})
	}
}

// TestNotSent: what could not be sent is told later, as it is then.
func TestNotSent(t *testing.T) {
	rule := Rule{Delay: time.Minute}
	problems := incidentsOf(slices.Concat(one("", "backup", "overdue"), down("web1")), "mgr")
	told, _ := Next(nil, problems, rule, start)
	told, news := Next(told, problems, rule, start.Add(time.Minute))
	if len(news) != 2 {
		t.Fatalf("%+v", news)
	}
	told, news = Next(told, problems[:1], rule, start.Add(2*time.Minute))
	if len(news) != 1 || news[0].Verdict != "backup overdue" {
		t.Errorf("%+v", news)
	}
	if _, news = Next(told, nil, rule, start.Add(time.Hour)); news != nil {
		t.Errorf("the end of something that nobody was told: %+v", news)
	}
}

// TestWrite compares a whole message, and has text in it that comes from commands.
func TestWrite(t *testing.T) {
	list := []condition.Condition{{
		Kind: condition.KindQueue, Item: "entry 102", Node: "web1", State: cluster.StateHalted, Severity: condition.Failed, Since: start.Add(-3 * time.Minute),
		Detail: "kein Gerät\r\nBcc: all@example.org\x1b[2J\x00", Hint: "iwx-queue show 102; then fix the cause, or iwx-queue retry {nodes}",
	}}
	told, _ := Next(nil, incidentsOf(list, "mgr"), Rule{}, start)
	over, news := Next(told, incidentsOf(list, "mgr"), Rule{}, start)
	m := Write("prod", "mgr", &Situation{Manager: "mgr"}, news, start)
	const want = `web1: halted, since 2026-12-21 13:57 UTC (3m)
entry 102: kein Gerät Bcc: all@example.org [2J
next: iwx-queue show 102; then fix the cause, or iwx-queue retry web1

Sent by mgr, cluster prod.
To list all current problems: iwx-cluster-setup status
`
	if m.Text != want || m.Subject != "[prod] web1: halted" || m.Server != "web1" || m.Verdict != "halted" {
		t.Errorf("%+v", m)
	}
	Say(over, news, start)
	_, news = Next(over, nil, Rule{}, start.Add(time.Minute))
	if m = Write("prod", "mgr", &Situation{Manager: "mgr"}, news, start.Add(time.Minute)); m.Verdict != "ok" || !strings.HasPrefix(m.Text, "over: web1: halted, since 2026-12-21 13:57 UTC, for 4m\n") {
		t.Errorf("%+v", m)
	}
}

func TestHintIsGivenOnce(t *testing.T) {
	var p Problem
	p.add(condition.Condition{Hint: "first\nsecond"})
	p.add(condition.Condition{Hint: "first"})
	if len(p.Hints) != 2 {
		t.Errorf("%q", p.Hints)
	}
}
