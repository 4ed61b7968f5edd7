package lb

import (
	"slices"
	"strings"
	"testing"

	"iwx/lib/lb/health"
)

// TestOneServer follows the services of a mailbox over three servers, step by step: all are on one
// server if one has them all, and nothing moves back.
func TestOneServer(t *testing.T) {
	v := scene(2)
	v.Setup.Policies = nil
	for _, name := range []string{"smtp", "pop3", "imap"} {
		service, _ := Lookup(name)
		p := NewPolicy(service, vip).WithDefaults()
		p.OneServer = true
		v.Setup.Policies = append(v.Setup.Policies, p)
	}
	v.Setup.Policies[0].Weights = map[string]int{"id1": 200}
	// set gives a service on a server a state; "" means all.
	set := func(server, service string, state health.State) {
		for i := range v.Setup.Policies {
			p := &v.Setup.Policies[i]
			for _, s := range v.Servers {
				if addr := s.destination(p, Direct).addr; s.Name == server && (service == "" || p.Service == service) {
					v.Verdicts[TargetID(p.Key(), s.ID, addr)] = health.Verdict{State: state, Hard: state == health.Down, Since: epoch}
				}
			}
		}
	}
	for _, s := range v.Servers {
		set(s.Name, "", health.Up)
	}
	drain := func(ids ...string) {
		v.Setup.Drains = nil
		for _, id := range ids {
			v.Setup.Drains = append(v.Setup.Drains, Drain{Server: id})
		}
	}
	for _, step := range []struct {
		name string
		do   func()
		want string // the servers that get new connections of smtp, pop3 and imap
	}{
		{"the greatest weight", func() {}, "web1 web1 web1"},
		{"one service fails there", func() { set("web1", "imap", health.Down) }, "manager manager manager"},
		{"it is back", func() { set("web1", "imap", health.Starting) }, "manager manager manager"},
		{"the new one fails", func() { set("manager", "", health.Down) }, "web1 web1 web1"},
		{"all are back", func() { set("manager", "", health.Up); set("web1", "", health.Up) }, "web1 web1 web1"},
		{"it is drained", func() { drain("id1") }, "manager manager manager"},
		{"the drain ends", func() { drain() }, "manager manager manager"},
		{"no server has all", func() {
			set("manager", "smtp", health.Down)
			set("web1", "pop3", health.Down)
			set("web2", "", health.Down)
		}, "web1 manager manager"},
		{"all fail: the fallback", func() { set("manager", "", health.Down); set("web1", "", health.Down) }, "manager manager manager"},
	} {
		step.do()
		table, reports := v.Desired()
		v.Actual = table
		var got []string
		for i, r := range reports {
			var takes []string
			for _, real := range table[v.Setup.Policies[i].Key()].Servers {
				if real.Weight > 0 {
					takes = append(takes, real.Name)
				}
			}
			slices.Sort(takes)
			got = append(got, strings.Join(takes, "+"))
			for _, m := range r.Members {
				if m.Spare && (m.Verdict.State == health.Down || slices.Contains(takes, m.Name)) {
					t.Errorf("%s: %s is a spare of %s", step.name, m.Name, r.Policy.Service)
				}
			}
		}
		if got := strings.Join(got, " "); got != step.want {
			t.Errorf("%s: %s, want %s", step.name, got, step.want)
		}
	}
}
