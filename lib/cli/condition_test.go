package cli

import (
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/condition"
	"iwx/lib/sys/human"
)

// conditions returns those of a manager with three nodes.
func conditions() []condition.Condition {
	at := time.Unix(940, 0)
	return []condition.Condition{
		{Kind: "daemon", State: "running"},
		{Kind: "queue", Node: "web1", State: "paused", Temporary: true},
		{Kind: "backup", State: "overdue", Severity: condition.Warning, Hint: "make one\nor see why"},
		{Kind: "queue", Item: "entry 7", Node: "web2", State: "halted", Severity: condition.Failed, Since: at, Detail: "exit 1", Hint: "retry {nodes}, or skip {node}"},
		{Kind: "queue", Item: "entry 7", Node: "web3", State: "halted", Severity: condition.Failed, Since: at, Detail: "exit 1", Hint: "retry {nodes}, or skip {node}"},
		{Kind: "storage", Item: "/srv", State: "hung", Severity: condition.Failed, Since: at, Hint: "look at {node}"},
	}
}

// TestConditions: pages show all conditions that need attention, the most severe first.
func TestConditions(t *testing.T) {
	now := time.Unix(1000, 0)
	problems := []human.Mark{{Text: "  queue entry 7: halted on web2, web3", Level: human.Bad}, {Text: "  storage /srv: hung for 1m", Level: human.Bad}, {Text: "  backup: overdue", Level: human.Warn}}
	if got := condition.Problems(conditions(), now); !slices.Equal(got, problems) {
		t.Errorf("problems: %v", got)
	}
	check(t, "tally", condition.Tally("3 nodes", append(conditions()[1:2], conditions()[3:5]...)), "3 nodes: 2 halted (web2, web3), 1 paused (web1)")
	check(t, "tally of one", condition.Tally("1 policy", []condition.Condition{{Item: "http", State: "ok"}}), "1 policy: ok")
	if mark := condition.StateOf(conditions(), "queue"); mark != (human.Mark{Text: "halted", Level: human.Bad}) || condition.StateOf(conditions(), "sites") != nil {
		t.Errorf("%v", mark)
	}
	text, err := encodeJSON(Conditions(conditions()[3:4], now))
	if err != nil {
		t.Fatal(err)
	}
	check(t, "JSON", string(text), `[{"kind":"queue","item":"entry 7","node":"web2","state":"halted","severity":"failed","detail":"exit 1","hint":"retry web2, or skip web2","since":"1970-01-01T00:15:40.000Z"}]`)
}

func TestFinishStatus(t *testing.T) {
	var stderr strings.Builder
	c := &Context{Stderr: &stderr}
	if err := c.FinishStatus(Output{}, conditions()[:2]); err != nil || stderr.Len() > 0 {
		t.Errorf("nothing needs attention: %v, %s", err, stderr.String())
	}
	if code := c.finish(c.FinishStatus(Output{}, conditions())); code != 3 {
		t.Errorf("exit code %d", code)
	}
	check(t, "hints", stderr.String(), "hint: retry web2 web3, or skip NAME\nhint: look at \nhint: make one\nhint: or see why\n")
	stderr.Reset()
	if code := c.finish(c.FinishStatus(Output{JSON: true}, conditions())); code != 3 || stderr.Len() > 0 {
		t.Errorf("for scripts: exit code %d, %q", code, stderr.String())
	}
}

// TestProblemsNamesNodesOnce: a node may report the same problem twice.
func TestProblemsNamesNodesOnce(t *testing.T) {
	halted := conditions()[3]
	on := func(node string) condition.Condition { c := halted; c.Node = node; return c }
	lines := condition.Problems([]condition.Condition{on("web2"), on("web2"), on("web3")}, time.Time{})
	if len(lines) != 1 || !strings.HasSuffix(lines[0].Text, " on "+human.JoinAtMost([]string{"web2", "web3"}, 5)) {
		t.Errorf("%+v", lines)
	}
}
