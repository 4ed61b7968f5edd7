package lb

import (
	"net/netip"
	"reflect"
	"testing"

	"iwx/lib/lb/health"
)

// TestParticipation tries all states of one server in one policy.
func TestParticipation(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	policy := NewPolicy(Service{Name: "http", Port: 80}, vip).WithDefaults()
	in := MemberReport{Server: "a", In: true, Weight: 100, Active: 3, Verdict: health.Verdict{Last: health.Result{At: epoch}}}
	pool, left := []string{"192.0.2.10:80"}, []string{"http on 192.0.2.10: 3"}
	for name, c := range map[string]struct {
		setup  func(*Setup)
		member func(*MemberReport)
		report func(*Report)
		want   Participation
	}{
		"in":            {want: Participation{Current: true, In: pool}},
		"out":           {member: func(m *MemberReport) { m.In = false }, want: Participation{Current: true, Out: pool}},
		"spare":         {member: func(m *MemberReport) { m.Weight, m.Spare = 0, true }, want: Participation{Current: true, In: pool}},
		"in, and empty": {member: func(m *MemberReport) { m.Weight = 0 }, want: Participation{Current: true, Out: pool}},
		"drained by weight": {
			setup:  func(s *Setup) { s.Policies[0].Weights = map[string]int{"a": 0} },
			member: func(m *MemberReport) { m.Weight = 0 },
			report: func(r *Report) { r.Services[0].Policy.Weights = map[string]int{"a": 0} },
			want:   Participation{Current: true},
		},
		"another weight, not seen": {
			setup: func(s *Setup) { s.Policies[0].Weights = map[string]int{"a": 0} }, want: Participation{In: pool},
		},
		"another port, not seen": {setup: func(s *Setup) { s.Policies[0].Port = 81 }, want: Participation{In: pool}},
		"defaults left out":      {setup: func(s *Setup) { s.Policies[0].Scheduler = "" }, want: Participation{Current: true, In: pool}},
		"drained, not seen":      {setup: drainA, want: Participation{}},
		"drained, seen, not done": {
			setup: drainA, member: func(m *MemberReport) { m.Draining = true }, want: Participation{},
		},
		"drained, connections": {
			setup: drainA, member: func(m *MemberReport) { m.Draining, m.Weight = true, 0 }, want: Participation{Current: true, OpenConnections: left},
		},
		"drained": {
			setup: drainA, member: func(m *MemberReport) { m.Draining, m.Weight, m.Active = true, 0, 0 }, want: Participation{Current: true},
		},
		"undrained, not seen": {
			member: func(m *MemberReport) { m.Draining, m.Weight = true, 0 }, want: Participation{Out: pool},
		},
		"the engine cannot be seen": {report: func(r *Report) { r.EngineUnreadable = true }, want: Participation{In: pool}},
		"stopped": {
			setup: func(s *Setup) { s.Stopped = true }, report: func(r *Report) { r.Stopped = true },
			member: func(m *MemberReport) { m.In = false }, want: Participation{Current: true},
		},
		"external, not seen": {setup: func(s *Setup) { s.External = true }, want: Participation{Out: pool}},
		"external": {
			setup: func(s *Setup) { s.External = true }, report: func(r *Report) { r.External = true },
			member: func(m *MemberReport) { m.In, m.Verdict.State = false, health.Up }, want: Participation{Current: true, In: pool},
		},
	} {
		t.Run(name, func(t *testing.T) {
			setup := Setup{Policies: []Policy{policy}}
			report := Report{Services: []ServiceReport{{Policy: policy, Members: []MemberReport{in}}}}
			if c.setup != nil {
				c.setup(&setup)
			}
			if c.member != nil {
				c.member(&report.Services[0].Members[0])
			}
			if c.report != nil {
				c.report(&report)
			}
			if len(c.want.In) > 0 {
				c.want.Checked = epoch
			}
			if got := setup.Participation(&report); !reflect.DeepEqual(got, map[string]Participation{"a": c.want}) {
				t.Errorf("got %+v, want %+v", got["a"], c.want)
			}
		})
	}
}

func drainA(s *Setup) { s.Drains = []Drain{{Server: "a"}} }
