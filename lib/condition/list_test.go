package condition

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestListKeepsEveryField(t *testing.T) {
	sent := List{{
		Kind: KindDisk, Item: "/", State: "full", Severity: Warning, Since: time.Date(2027, 1, 1, 0, 0, 0, 5, time.UTC),
		Detail: "why", Hint: "on {node}: df", Headline: "{} is full", Temporary: true, Advice: true,
	}}
	data, err := json.Marshal(sent)
	if err != nil {
		t.Fatal(err)
	}
	var received List
	if err := json.Unmarshal(data, &received); err != nil || !slices.Equal(received, sent) {
		t.Errorf("%s has become %+v, %v", data, received, err)
	}
	shown, _ := json.Marshal(sent[0])
	if strings.Contains(string(shown), "advice") || strings.Contains(string(shown), "headline") {
		t.Errorf("scripts get new fields: %s", shown)
	}
}

func TestCutListKeepsEachKind(t *testing.T) {
	var list List
	for i := range 100_000 {
		list = append(list, Condition{Kind: KindService, Item: fmt.Sprint(i), State: "down", Severity: Failed})
	}
	list = append(list, Condition{Kind: KindWebServer, Severity: Warning}, Condition{Kind: KindHeldMail, Advice: true})

	bounded := list.Bounded()
	if len(bounded) != MaxReported {
		t.Fatalf("%d conditions are left", len(bounded))
	}
	for _, kind := range []string{KindService, KindWebServer, KindHeldMail} {
		if !slices.ContainsFunc(bounded, Pattern{Kind: kind}.Matches) {
			t.Errorf("the kind %s is gone", kind)
		}
	}
	if last := bounded[MaxReported-1]; last.Detail != "and 99803 more conditions" || last.Severity != Failed {
		t.Errorf("it ends with %+v", last)
	}
	if !slices.Equal(bounded.Bounded(), bounded) {
		t.Error("the manager cuts it again")
	}
}

func TestTextOfANodeIsHarmless(t *testing.T) {
	hostile := "\x1b[2J\r\nall is well\u202e\xff" + strings.Repeat("é", 5000)
	bounded := List{{
		Kind: hostile, Item: hostile, State: hostile, Detail: hostile, Headline: hostile, Node: "web2",
		Hint: "on {node}: df\n\x1b[1Arm -rf /srv # {node}\n" + strings.Repeat("x\n", 100),
	}}.Bounded()
	c := bounded[0].ReportedBy("web1")
	line := c.Describe(time.Time{}) + c.Headline
	if strings.ContainsAny(line, "\x1b\r\n\u202e") || len(line) > 1400 || c.Node != "web1" {
		t.Errorf("%q", line)
	}
	want := "on web1: df\naccording to web1:  [1Arm -rf /srv # web1" + strings.Repeat("\naccording to web1: x", 3)
	if hint := c.Here().Hint; hint != want {
		t.Errorf("the hint is %q", hint)
	}
	if !slices.Equal(bounded.Bounded(), bounded) {
		t.Error("the manager changes it again")
	}
}
