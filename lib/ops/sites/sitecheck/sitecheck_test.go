package sitecheck

import (
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/nodestatus/await"
	"iwx/lib/site"
	"iwx/lib/state"
)

var errTest = errors.New("no")

// node returns a member that has just reported its sites.
func node(word string, r *site.Report) cluster.Node {
	return cluster.Node{
		Name: "web1", Membership: cluster.Member, LastSeen: time.Unix(1, 0),
		Status: cluster.Status{State: word, Version: "0.9", Sites: r},
	}
}

func TestJudge(t *testing.T) {
	w := survey{number: 3, last: 7, digest: "cafe", timeout: 10 * time.Second, now: time.Unix(100, 0)}
	report := func(change func(*site.Report)) *site.Report {
		r := &site.Report{Seen: 3, Done: 7, Digest: "cafe"}
		change(r)
		return r
	}
	silent := node("current", report(func(*site.Report) {}))
	silent.SilentSince = time.Unix(40, 0)
	changing := w
	changing.digest = ""
	skipped := func(r *site.Report) { r.Digest = "beef" }
	for _, tt := range []struct {
		what       string
		node       cluster.Node
		survey     survey
		state, why string
		pending    bool
	}{
		{"ok", node("current", report(func(*site.Report) {})), w, "ok", "", false},
		{"asked later by another", node("current", report(func(r *site.Report) { r.Seen = 9 })), w, "ok", "", false},
		{"drifted", node("current", report(func(r *site.Report) { r.Add(site.Drift{Description: "x"}) })), w, "drifted", "x", false},
		{"skipped", node("current", report(skipped)), w, "drifted", "its sites differ from the manager's: an entry was skipped or marked as done", false},
		{"changed meanwhile", node("current", report(skipped)), changing, "ok", "", false},
		{"behind", node("halted", report(func(r *site.Report) { r.Done, r.Digest = 6, "beef" })), w, stateBehind, "it is halted and has only finished entry 6 of 7", false},
		{"behind, and drifted", node("halted", report(func(r *site.Report) { r.Done = 6; r.Add(site.Drift{Description: "x"}) })), w, stateBehind, "it is halted and has only finished entry 6 of 7", false},
		{"could not look", node("current", report(func(r *site.Report) { r.Fail(errTest); r.Done = 0 })), w, "unknown", "no", false},
		{"has not answered", node("current", report(func(r *site.Report) { r.Seen = 2 })), w, "unknown", "it did not respond within 10s", true},
		{"has just begun", node("current", &site.Report{}), w, "unknown", "it did not respond within 10s", true},
		{"has never reported", node("current", nil), w, "unknown", "it has not reported yet", false},
		{"unreachable", silent, w, "unreachable", "it has not responded for 1m", false},
	} {
		a := tt.survey.judge(&tt.node)
		c := a.Conditions(true)[0]
		if c.State != tt.state || c.Detail != tt.why || c.Node != "web1" || (c.Hint == "") != (tt.state == "ok") {
			t.Errorf("%s: %+v", tt.what, c)
		}
		if got := await.Reporting(&tt.node, tt.survey.number); got != tt.pending {
			t.Errorf("%s: waited for: %v", tt.what, got)
		}
	}
}

// TestReportOfNeighbouringVersion: neighbouring versions understand each other's reports.
func TestReportOfNeighbouringVersion(t *testing.T) {
	var s cluster.Status
	text := `{"word":"current","sites":{"seen":3,"done":7,"digest":"cafe","tone":"new","faults":[{"what":"x","new":1}]}}`
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		t.Fatal(err)
	}
	n := node(s.State, s.Sites)
	q := survey{number: 3, last: 7, digest: "cafe"}
	if a := q.judge(&n); a.ServerCondition != nil || a.Conditions(true)[0].State != "drifted" {
		t.Errorf("%+v", a)
	}
	empty, err := json.Marshal(cluster.Status{Sites: &site.Report{}})
	if err != nil {
		t.Fatal(err)
	}
	s = cluster.Status{}
	if err := json.Unmarshal(empty, &s); err != nil || s.Sites == nil {
		t.Errorf("%s: a node that has not checked its sites yet counts as unable to: %v", empty, err)
	}
}

func TestSummarize(t *testing.T) {
	report := func(drifts ...site.Drift) *site.Report { return &site.Report{Sites: 3, Drifts: drifts} }
	drift := site.Drift{Domain: "a.example", Description: "x"}
	skipped := &condition.Condition{State: "drifted", Severity: condition.Failed, Detail: "skipped"}
	late := &condition.Condition{State: stateBehind, Severity: condition.Warning, Detail: "it is halted", Hint: "iwx-node status"}
	for _, tt := range []struct {
		what, domain, verdict string
		list                  []Answer
		hints                 []string
	}{
		{"as they should be", "", "2 servers: ok", []Answer{{Server: "mgr", Report: report()}, {Server: "web1", Report: report()}}, nil},
		{"mixed", "", "4 servers: 2 drifted (web1, web3), 1 behind (web2), 1 ok",
			[]Answer{{Server: "mgr", Report: report()}, {Server: "web1", Report: report(drift)}, {Server: "web2", Report: report(drift), ServerCondition: late}, {Server: "web3", ServerCondition: skipped}},
			[]string{"iwx-site sync {nodes}", "", "iwx-node status", "iwx-node status"}},
		{"late, without another fault", "", "1 server: 1 behind (web2)", []Answer{{Server: "web2", Report: report(), ServerCondition: late}}, []string{"iwx-node status"}},
		{"this site", "a.example", "1 server: 1 drifted (web1)", []Answer{{Server: "web1", Report: report(drift)}}, []string{"iwx-site sync {nodes}"}},
		{"another site", "b.example", "1 server: ok", []Answer{{Server: "web1", Report: report(drift)}}, nil},
		{"faults that were not listed may be of the site", "b.example", "1 server: 1 drifted (web1)", []Answer{{Server: "web1", Report: &site.Report{Drifts: []site.Drift{drift}, More: 1}}}, []string{"iwx-site sync {nodes}"}},
		{"somebody else's account", "", "1 server: 1 drifted (web1)", []Answer{{Server: "web1", Report: report(site.Drift{Foreign: true})}},
			[]string{"an account on {node} conflicts with the site's user: rename it or change its ID, then run on the manager: iwx-site sync {nodes}"}},
	} {
		verdict, conditions := Summarize(tt.list, tt.domain, true)
		var hints []string
		for _, c := range condition.NeedingAttention(conditions) {
			hints = append(hints, c.Hint)
		}
		if verdict != tt.verdict || !slices.Equal(hints, tt.hints) {
			t.Errorf("%s: %q, %q", tt.what, verdict, hints)
		}
	}
}

func TestExpected(t *testing.T) {
	rows := []state.SiteRow{
		{Spec: site.Spec{Site: site.Site{Domain: "a.example"}}, Seq: 3},
		{Spec: site.Spec{Site: site.Site{Domain: "b.example"}, Deleted: true}, Seq: 5},
	}
	if last, digest, _ := expected(rows); last != 5 || digest != site.Digest([]site.Spec{rows[0].Spec}) {
		t.Errorf("%d, %s", last, digest)
	}
	if last, digest, _ := expected(nil); last != 0 || digest == "" {
		t.Errorf("%d, %q", last, digest)
	}
}
