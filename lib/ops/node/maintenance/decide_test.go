package maintenance

import (
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/nodestatus"
)

func readyStandby() *nodestatus.Row {
	row := &nodestatus.Row{Conditions: []condition.Condition{{Kind: condition.KindQueue, State: cluster.StateCurrent}}}
	row.Name = "web1"
	row.Status = cluster.Status{Version: "0.2.3037", Reboot: &cluster.RebootStatus{}, Mirror: &cluster.MirrorStatus{}}
	return row
}

func TestDecideShutdown(t *testing.T) {
	type change = func(*shutdownFacts)
	with := func(c condition.Condition) change {
		return func(f *shutdownFacts) { f.Standby.Conditions = append(f.Standby.Conditions, c) }
	}
	plan := func(p Plan) change {
		return func(f *shutdownFacts) { f.Plan = &p }
	}
	servers := []string{"manager"}
	for _, tt := range []struct {
		name   string
		change change
		action shutdownAction
		reason string
	}{
		{"all is well", func(*shutdownFacts) {}, switchOver, ""},
		{"no standby", func(f *shutdownFacts) { f.Standby = nil }, goDown, "there is no standby"},
		{"logind would cut it short", func(f *shutdownFacts) { f.Problem = "only 5s" }, goDown, "only 5s"},
		{"an administrator is switching over", func(f *shutdownFacts) { f.Switching, f.Drained = true, true }, letFinish, ""},
		{"patch day is switching over", plan(Plan{Servers: servers, Successor: "web1"}), letFinish, ""},
		{"patch day reboots the manager", plan(Plan{Servers: servers, Upgrade: true, InPlace: true}),
			goDown, "iwx-node upgrade is running, and continues after the boot"},
		{"an earlier run has stopped", plan(Plan{Servers: servers, Successor: "web1", Error: "failed"}), switchOver, ""},
		{"a UPS", func(f *shutdownFacts) { f.Standby.Status.Reboot.Stopping = true }, goDown, "the standby web1 is shutting down too"},
		{"no report", func(f *shutdownFacts) { f.Standby.Status = cluster.Status{} }, goDown, "the standby web1 has not reported its copies yet"},
		{"drained", func(f *shutdownFacts) { f.Drained = true }, goDown, "the standby web1 is drained"},
		{"off", with(condition.Condition{Kind: condition.KindQueue, State: cluster.StateUnreachable}),
			goDown, "the standby web1 is not ready (queue: unreachable)"},
		{"halted", with(condition.Condition{Kind: condition.KindQueue, State: cluster.StateHalted}),
			goDown, "the standby web1 is not ready (queue: halted)"},
		{"first copy", with(condition.Condition{Kind: condition.KindMirror, State: "incomplete", Temporary: true}),
			goDown, "the standby web1 is not ready (mirror: incomplete)"},
		{"broken replica", with(condition.Condition{Kind: condition.KindReplica, State: "not ready", Severity: condition.Warning}),
			goDown, "the standby web1 is not ready (replica: not ready)"},
		{"a program is missing", with(condition.Condition{Kind: condition.KindStandby, State: "incomplete"}),
			goDown, "the standby web1 is not ready (standby: incomplete)"},
		{"a minor difference", with(condition.Condition{Kind: condition.KindStandby, State: nodestatus.StandbyDiffers}), switchOver, ""},
		{"the mirror lags a little", with(condition.Condition{Kind: condition.KindMirror, State: "behind", Advice: true}), switchOver, ""},
		{"an unrelated warning", with(condition.Condition{Kind: condition.KindSites, Severity: condition.Warning}), switchOver, ""},
	} {
		facts := shutdownFacts{Standby: readyStandby()}
		tt.change(&facts)
		if action, reason := decideShutdown(facts); action != tt.action || reason != tt.reason {
			t.Errorf("%s: got %q, %q; want %q, %q", tt.name, action, reason, tt.action, tt.reason)
		}
	}
}

func TestWhyGiveUp(t *testing.T) {
	promoting, failed := cluster.RebootStatus{Promoting: true}, cluster.RebootStatus{Failed: "no room"}
	for _, tt := range []struct {
		name string
		now  progress
		want string
	}{
		{"just asked", progress{Waited: time.Second}, ""},
		{"the error of an earlier plan", progress{Report: failed, Waited: time.Second}, ""},
		{"no answer", progress{Waited: time.Minute}, "has not begun within 30s"},
		{"it has ignored the plan", progress{Accepted: true, Waited: time.Minute}, "has not begun within 30s"},
		{"at work", progress{Report: promoting, Accepted: true, Waited: time.Minute}, ""},
		{"refused", progress{Report: failed, Accepted: true}, "has given up: no room"},
		{"a UPS", progress{Report: cluster.RebootStatus{Promoting: true, Stopping: true}, Accepted: true}, "is shutting down too"},
		{"its daemon stopped before it could report", progress{Switching: true, Waited: time.Minute}, ""},
		{"a short gap", progress{Switching: true, Silent: 5 * time.Second}, ""},
		{"it has died", progress{Switching: true, Silent: 16 * time.Second}, "has stopped responding"},
	} {
		if got := whyGiveUp(tt.now); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestLapsed checks that a standby which replays the entry late starts no switchover that nobody is waiting for.
func TestLapsed(t *testing.T) {
	passed := time.Unix(1e9, 0)
	for _, tt := range []struct {
		atShutdown bool
		after      time.Duration
		boot       string
		want       bool
	}{
		{true, time.Second, "same", false},
		{true, time.Second, "next", true},
		{true, time.Minute, "same", true},
		{false, time.Minute, "next", false},
		{false, time.Hour, "same", true},
	} {
		plan := Plan{AtShutdown: tt.atShutdown, Passed: passed, Timeout: handoverLimit, SuccessorBoot: "same"}
		if got := plan.lapsed(passed.Add(tt.after), tt.boot); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}
