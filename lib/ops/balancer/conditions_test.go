package balancer

import (
	"net/netip"
	"testing"
	"time"

	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/nodestatus"
)

// TestMemberCondition: each state of a server has a word, a start time and a hint.
func TestMemberCondition(t *testing.T) {
	began, drainedAt := time.Unix(100, 0), time.Unix(50, 0)
	drains := []lb.Drain{{Server: "web1", Since: time.Unix(60, 0)}, {Server: "web1", Service: "http", Since: drainedAt}, {Server: "web2"}}
	tests := []struct {
		word    string
		since   time.Time
		hint    string
		bad     bool
		member  lb.MemberReport
		inForce lb.Fallback
	}{
		{stateUp, began, "", false, lb.MemberReport{In: true, Verdict: health.Verdict{State: health.Up}}, ""},
		{stateStarting, began, "", false, lb.MemberReport{In: true, Verdict: health.Verdict{State: health.Starting}}, ""},
		{statePending, began, "", true, lb.MemberReport{Pending: true, Verdict: health.Verdict{State: health.Up}}, ""},
		{statePending, began, "", true, lb.MemberReport{Pending: true, In: true, Verdict: health.Verdict{State: health.Starting}}, ""},
		{stateUnknown, began, "", true, lb.MemberReport{}, ""},
		{stateDown, began, "iwx-lb probe {nodes}", true, lb.MemberReport{Verdict: health.Verdict{State: health.Down}}, ""},
		{stateDown, began, nodestatus.SilentHint, true, lb.MemberReport{Verdict: health.Verdict{State: health.Down, Last: health.Result{Outcome: health.Unreachable}}}, ""},
		{stateFailing, began, "iwx-lb probe {nodes}", true, lb.MemberReport{In: true, KeptDespiteFailure: true, Verdict: health.Verdict{State: health.Down}}, ""},
		{stateUnready, time.Time{}, "iwx-node show {node}", true, lb.MemberReport{Reason: "profile", Verdict: health.Verdict{State: health.Up}}, ""},
		{stateUp, began, "", false, lb.MemberReport{In: true, Reason: "profile", Verdict: health.Verdict{State: health.Up}}, ""},
		{stateUnready, time.Time{}, "iwx-node show {node}", true, lb.MemberReport{In: true, Reason: "no PHP", Broken: true, Verdict: health.Verdict{State: health.Up}}, ""},
		{stateDraining, drainedAt, "", false, lb.MemberReport{In: true, Draining: true, Active: 1, Verdict: health.Verdict{State: health.Up}}, ""},
		{stateDrained, drainedAt, "", false, lb.MemberReport{In: true, Draining: true, Other: 1, Verdict: health.Verdict{State: health.Up}}, ""},
		{stateFallback, began, "iwx-lb probe {nodes}", true, lb.MemberReport{In: true, Manager: true, Verdict: health.Verdict{State: health.Down}}, lb.ToManager},
		{stateDown, began, "iwx-lb probe {nodes}", true, lb.MemberReport{Manager: true, Verdict: health.Verdict{State: health.Down}}, lb.ToNone},
		{stateUnready, time.Time{}, "iwx-cluster-setup status", true, lb.MemberReport{Manager: true, Reason: "mount"}, ""},
		{stateFailing, began, "iwx-node show {node}", true, lb.MemberReport{In: true, KeptDespiteFailure: true, Reason: "mount", Verdict: health.Verdict{State: health.Up}}, ""},
		{stateFallback, began, "iwx-cluster-setup status", true, lb.MemberReport{In: true, Manager: true, Reason: "mount", Verdict: health.Verdict{State: health.Up}}, lb.ToManager},
	}
	http, err := lb.Lookup("http")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range tests {
		tt.member.Server, tt.member.Name, tt.member.Verdict.Since = "web1", "web1", began
		s := lb.ServiceReport{Policy: lb.NewPolicy(http, netip.MustParseAddr("192.0.2.80")), Members: []lb.MemberReport{tt.member}}
		s.InForce = string(tt.inForce)
		list := Members(&lb.Report{Services: []lb.ServiceReport{s}}, drains)
		if len(list) != 1 {
			t.Fatalf("%d lines", len(list))
		}
		l := list[0]
		if word := l.state(); word == stateUp && l.Trouble() != "" {
			t.Errorf("%s, and %s", word, l.Trouble())
		}
		if c := l.Condition(); c.State != tt.word || !c.Since.Equal(tt.since) || (c.Severity != condition.OK) != tt.bad || c.Hint != tt.hint {
			t.Errorf("%+v: %+v; want %s %v %v %q", tt.member, c, tt.word, tt.since, tt.bad, tt.hint)
		}
	}
}

// TestNewcomer: a node that has just joined is no problem while it is on its way into a pool, but any failure is.
func TestNewcomer(t *testing.T) {
	up, down := health.Verdict{State: health.Up}, health.Verdict{State: health.Down}
	tests := []struct {
		member    lb.MemberReport
		isProblem bool
	}{
		{lb.MemberReport{}, false},
		{lb.MemberReport{Reason: "its profile is pending"}, false},
		{lb.MemberReport{Pending: true, Verdict: up}, false},
		{lb.MemberReport{Verdict: down}, true},
		{lb.MemberReport{Reason: "its profile is pending", Verdict: down}, true},
		{lb.MemberReport{Reason: "its self-test fails", Broken: true, Verdict: up}, true},
	}
	for _, test := range tests {
		member := Member{MemberReport: test.member, Service: &lb.ServiceReport{}, hasJustJoined: true}
		if c := member.Condition(); (c.Severity != condition.OK) != test.isProblem {
			t.Errorf("%+v: %s is %s", test.member, c.State, c.Severity)
		}
	}
}
