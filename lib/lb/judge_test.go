package lb

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/lb/health"
)

// tested returns the self-tests of the servers a, b, c and so on. Each word of a story is a part: "db" passes, "db!"
// fails, and "db?" fails with an excuse.
func tested(stories ...string) (list []Tested) {
	for i, story := range stories {
		name, test := string(rune('a'+i)), &health.SelfTest{Pending: story == "pending"}
		for word := range strings.FieldsSeq(strings.TrimPrefix(story, "pending")) {
			step := health.Step{Part: strings.Replace(strings.TrimRight(word, "!?"), "imap", health.PartIMAP, 1), Excused: strings.HasSuffix(word, "?")}
			if strings.ContainsAny(word, "!?") {
				step.Error = "broken"
			}
			test.Steps = append(test.Steps, step)
		}
		list = append(list, Tested{ID: name, Name: name, SelfTest: test})
	}
	return list
}

// evicted returns "server:service" for all that are removed.
func evicted(blocks map[string]map[string]Block) string {
	var list []string
	for id, services := range blocks {
		for service, b := range services {
			if b.Evict {
				list = append(list, id+":"+service)
			}
		}
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}

func settled(tests []Tested) map[string]map[string]Block {
	var j Judge
	j.Decide(tests, time.Unix(1, 0))
	return j.Decide(tests, time.Unix(1, 0).Add(Settle))
}

func TestJudge(t *testing.T) {
	for name, c := range map[string]struct {
		tests []Tested
		want  string
	}{
		"one fails":                     {tested("php db", "php db!"), "b:http b:https"},
		"all fail alike":                {tested("php db!", "php db!"), ""},
		"each has another fault":        {tested("php! db", "php db!"), ""},
		"one has a second fault":        {tested("php db!", "php!"), "b:http b:https"},
		"a customer may be the cause":   {tested("php db", "php db?"), ""},
		"the other is overloaded":       {tested("php db?", "php db!"), ""},
		"the other has not got so far":  {tested("php?", "php db!"), ""},
		"alone, or beside older nodes":  {tested("php db!"), ""},
		"the mailboxes cannot be found": {tested("php imap", "php imap!"), "b:imap b:imaps b:sieve"},
	} {
		if got := evicted(settled(c.tests)); got != c.want {
			t.Errorf("%s: out are %q, want %q", name, got, c.want)
		}
	}
}

func TestJudgeWaitsForTheOthers(t *testing.T) {
	var j Judge
	for _, step := range []struct {
		second int
		tests  []Tested
		want   string
	}{
		{0, tested("db", "db"), ""},
		{1, tested("db", "db!"), ""}, // The database stops, and b notices first.
		{3, tested("db!", "db!"), ""},
		{9, tested("db!", "db"), ""}, // It is back.
		{11, tested("db", "db"), ""},
		{20, tested("db", "db!"), ""},
		{23, tested("db", "db!"), "b:http b:https"},
		{24, tested("db", "db"), "b:http b:https"}, // One success is not enough.
		{25, tested("db", "db!"), "b:http b:https"},
		{30, tested("db", "db"), "b:http b:https"},
		{33, tested("db", "db"), ""},
	} {
		if got := evicted(j.Decide(step.tests, time.Unix(int64(step.second), 0))); got != step.want {
			t.Errorf("after %d s: out are %q, want %q", step.second, got, step.want)
		}
	}
	if b := j.Decide(tested("db", "pending"), time.Unix(40, 0))["b"]["http"]; b.Reason == "" || b.Evict {
		t.Errorf("a server without a first result has %+v", b)
	}
}

func TestOverloadedManagerRemovesNoNode(t *testing.T) {
	tests := tested("php db", "php db!", "php! db")
	tests[0].Manager, tests[1].Steps[1].WaitsForManager = true, true
	for busy, want := range map[bool]string{false: "b:http b:https c:http c:https", true: "c:http c:https"} {
		tests[0].Busy = busy
		if got := evicted(settled(tests)); got != want {
			t.Errorf("busy %v: out are %q", busy, got)
		}
	}
}

func TestSelfTestsRemoveAllBrokenServers(t *testing.T) {
	for _, external := range []bool{false, true} {
		v := scene(3).tell("UUUU")
		v.Setup.External = external
		for i := range v.Servers[1:] {
			v.Servers[i+1].SelfTest = map[string]Block{"http": {Reason: "broken", Evict: true}}
		}
		out := 0
		for _, s := range v.Servers {
			if v.EndpointAnswers(s.ID)["http"] != "" {
				out++
			}
		}
		table, _ := v.Desired()
		for _, service := range table {
			if service.serving() != 1 {
				t.Errorf("the engine has %+v", service.Servers)
			}
		}
		if out != 3 || !external && len(table) != 1 {
			t.Errorf("external %v: %d of 4 servers are out of %d services", external, out, len(table))
		}
	}
}

func TestDeadServerIsNotBlamedOnItsLastSelfTest(t *testing.T) {
	for outcome, want := range map[health.Outcome]string{health.Unreachable: "", health.Refused: "broken"} {
		v := scene(1).tell("UH")
		v.Servers[1].SelfTest = map[string]Block{"http": {Reason: "broken", Evict: true}}
		for target, verdict := range v.Verdicts {
			verdict.Last.Outcome = outcome
			v.Verdicts[target] = verdict
		}
		if _, reports := v.Desired(); reports[0].Members[1].Reason != want {
			t.Errorf("%v: the reason is %q, want %q", outcome, reports[0].Members[1].Reason, want)
		}
	}
}

func described(list []Finding) (text string) {
	for _, f := range list {
		text += fmt.Sprintf("%s %s %s: %s\n", f.Kind, f.Server, f.Item, f.Detail)
	}
	return text
}

func TestFindings(t *testing.T) {
	const want = "failure  db: broken\nexcused b share: broken\n"
	if got := described(Findings(tested("share db!", "share? db!"))); got != want {
		t.Errorf("got\n%s", got)
	}
}

func TestExtensions(t *testing.T) {
	tests := tested("php", "php", "php")
	for i, names := range []string{"gd intl mysqli xdebug", "gd mysqli", "mysqli"} {
		tests[i].Extensions = map[string][]string{"8.4": strings.Fields(names)}
	}
	const want = `failure c PHP 8.4 extensions: missing: gd
extensions b PHP 8.4: lacks intl, xdebug, which other servers have
extensions c PHP 8.4: lacks intl, xdebug, which other servers have
`
	if got := described(Findings(tests)); got != want {
		t.Errorf("got\n%s", got)
	}
	if got := evicted(settled(tests)); got != "c:http c:https" {
		t.Errorf("out are %q", got)
	}
}

func TestUnevenErrors(t *testing.T) {
	cases := map[string][2]health.SiteErrors{
		"many visitors":             {{Requests: 64, Errors: 30}, {Requests: 64, Errors: 2}},
		"one visitor, both servers": {{Requests: 9, Errors: 9, OneClient: true, Client: 1}, {Requests: 9, Client: 1}},
		"no: a scanner":             {{Requests: 64, Errors: 60, OneClient: true, Client: 1}, {Requests: 64, Client: 2}},
		"no: broken everywhere":     {{Requests: 64, Errors: 60}, {Requests: 64, Errors: 40}},
		"no: a few":                 {{Requests: 64, Errors: 7}, {Requests: 64}},
		"no: too little to compare": {{Requests: 64, Errors: 8}, {Requests: 8}},
	}
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		tests := tested("", "")
		for i, s := range cases[name] {
			tests[i].Sites = []health.SiteErrors{s}
		}
		got := Findings(tests)
		if named := len(got) == 1 && got[0].Server == "a"; named == strings.HasPrefix(name, "no:") || len(got) > 1 {
			t.Errorf("%s: got %v", name, got)
		}
		if got := evicted(settled(tests)); got != "" {
			t.Errorf("%s: out are %q", name, got)
		}
	}
}
