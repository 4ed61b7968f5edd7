package lb

import (
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"iwx/lib/lb/health"
)

// facts describes one server of a small pool.
type facts struct {
	role, check, fault string
	out                bool // the engine does not have it
}

func (f facts) sound() bool { return f.check == "passes" && f.fault == "" }
func (f facts) knownBroken() bool {
	return f.check == "refused" || slices.Contains([]string{"self-test", "program", "storage"}, f.fault)
}
func (f facts) barred() bool {
	return f.out && (f.check == "unknown" || f.fault == "storage" || f.fault == "unready")
}

func mixes(roles, checks, faults []string, outs ...bool) (all []facts) {
	for _, role := range roles {
		for _, check := range checks {
			for _, fault := range faults {
				for _, out := range outs {
					all = append(all, facts{role, check, fault, out})
				}
			}
		}
	}
	return all
}

// TestAllSmallPools tries every mix of roles, checks and self-tests on up to four servers, with each fallback, and with
// an engine and an external balancer. Pools of one and two also get the rarer states. The order of nodes is ignored.
func TestAllSmallPools(t *testing.T) {
	roles, checks := []string{"member", "weight 0", "drained", "no member"}, []string{"passes", "wrong", "refused", "unknown"}
	faults := []string{"", "self-test", "program", "storage", "outdated", "unready"}
	var grow func(pool, choices []facts, size int)
	grow = func(pool, choices []facts, size int) {
		for _, fallback := range []Fallback{ToManager, ToAll, ToNone} {
			if err := errors.Join(checkEngine(pool, fallback), checkEndpoints(pool, fallback)); err != nil {
				t.Fatalf("%+v, fallback %s: %v", pool, fallback, err)
			}
		}
		for i := 0; i < len(choices) && len(pool) < size; i++ {
			grow(append(pool, choices[i]), choices[i:], size)
		}
	}
	for size, choices := range map[int][]facts{2: mixes(roles, checks, faults, false, true), 4: mixes(roles[:3], checks[:3], faults[:2], false)} {
		nodes := slices.DeleteFunc(slices.Clone(choices), func(f facts) bool { return f.role == "no member" && f.check != "unknown" })
		for _, manager := range choices {
			grow([]facts{manager}, nodes, size)
		}
	}
}

func addrOf(s Server) netip.AddrPort { return netip.AddrPortFrom(s.Addrs[0], 80) }

func viewOf(pool []facts, fallback Fallback) *View {
	v := scene(len(pool) - 1).tell("")
	p := &v.Setup.Policies[0]
	p.Fallback, p.Weights, p.Only = fallback, map[string]int{}, []string{"deleted"}
	for i, f := range pool {
		s := &v.Servers[i]
		p.Weights[s.ID] = 50 * (i + 1)
		if f.role != "no member" {
			p.Only = append(p.Only, s.ID)
		}
		switch f.role {
		case "weight 0":
			p.Weights[s.ID] = 0
		case "drained":
			v.Setup.Drains = append(v.Setup.Drains, Drain{Server: s.ID})
		}
		switch target := TargetID(p.Key(), s.ID, addrOf(*s)); f.check {
		case "passes":
			v.Verdicts[target] = health.Verdict{State: health.Up}
		case "wrong", "refused":
			v.Verdicts[target] = health.Verdict{State: health.Down, Hard: f.check == "refused"}
		}
		switch f.fault {
		case "self-test":
			s.SelfTest = map[string]Block{"http": {Reason: f.fault, Evict: true}}
		case "program":
			s.Broken = map[string]string{"http": f.fault}
		case "storage":
			s.Unfit = f.fault
		case "outdated":
			s.Outdated = f.fault
		case "unready":
			s.Unready = f.fault
		}
		if !f.out {
			v.Actual[p.Key()].Servers[addrOf(*s)] = Real{Weight: 100}
		}
	}
	return v
}

// checkVisitors checks whether it is right that a server gets visitors as a member, or that it gets none.
func checkVisitors(pool []facts, fallback Fallback, f facts, gets bool) error {
	alternative := fallback == ToManager && pool[0].sound() ||
		slices.ContainsFunc(pool, func(o facts) bool { return o.role == "member" && o.sound() })
	failsEverywhere := !slices.ContainsFunc(pool, func(o facts) bool { return o.check != "wrong" && o.role != "no member" }) &&
		(fallback != ToManager || pool[0].check != "passes")
	switch {
	case gets && alternative && (f.knownBroken() || f.check == "wrong"):
		return fmt.Errorf("%+v gets visitors, although a healthy server could", f)
	case !gets && f.role == "member" && (f.sound() || failsEverywhere && f.fault == ""):
		return fmt.Errorf("%+v gets no visitors", f)
	}
	return nil
}

func checkEngine(pool []facts, fallback Fallback) error {
	v := viewOf(pool, fallback)
	key, before := v.Setup.Policies[0].Key(), v.Actual
	table, early := v.Desired()
	v.Actual = table
	again, late := v.Desired()
	if !reflect.DeepEqual(again, table) {
		return fmt.Errorf("first %v, then %v", table, again)
	}
	usable := slices.ContainsFunc(pool, func(f facts) bool { return f.role == "member" && f.check != "refused" && !f.barred() })
	if service := table[key]; service.serving() == 0 && (usable || fallback == ToManager) {
		return errors.New("nobody serves")
	}
	for i, f := range pool {
		s := v.Servers[i]
		gets := table[key].Servers[addrOf(s)].Weight > 0
		if err := checkVisitors(pool, fallback, f, gets); err != nil {
			return err
		}
		if gets && (f.role != "member" || f.barred()) && (i > 0 || early[0].InForce != string(ToManager)) {
			return fmt.Errorf("%s must not get visitors", s.Name)
		}
		done := func(services []ServiceReport) bool {
			d := (&Report{Services: services}).DrainProgress(s.ID, nil)
			return !d.Pending && d.Serves == nil
		}
		if f.role == "drained" && (done(late) == gets || done(early) && (gets || before[key].Servers[addrOf(s)].Weight > 0)) {
			return fmt.Errorf("the drain of %s is misreported", s.Name)
		}
	}
	return nil
}

func checkEndpoints(pool []facts, fallback Fallback) (err error) {
	v := viewOf(pool, fallback)
	v.Setup.External, v.Actual = true, nil
	for i, f := range pool {
		if f.role == "member" && f.fault != "storage" { // The endpoint knows the rest by itself.
			why, judged := v.EndpointAnswers(v.Servers[i].ID)["http"]
			err = errors.Join(err, checkVisitors(pool, fallback, f, why == "" && (judged || f.check == "passes")))
		}
	}
	return err
}

func TestExternalDrain(t *testing.T) {
	for name, c := range map[string]struct {
		age    time.Duration
		counts map[string]int
		want   DrainProgress
	}{
		"the count is from an earlier drain": {time.Second, map[string]int{"http": 0}, DrainProgress{Pending: true}},
		"the node has not applied it":        {time.Hour, map[string]int{}, DrainProgress{Pending: true}},
		"a request is running":               {time.Hour, map[string]int{"http": 1}, DrainProgress{Open: []string{"http on 192.0.2.10: 1"}}},
		"an earlier version":                 {time.Hour, nil, DrainProgress{Uncounted: true}},
		"complete":                           {time.Hour, map[string]int{"http": 0}, DrainProgress{}},
	} {
		v := scene(1).tell("ud")
		v.Setup.External, v.Setup.Drains[0].Since, v.Servers[1].Pulse = true, epoch.Add(-c.age), &health.Pulse{Drained: c.counts}
		_, services := v.Desired()
		if got := (&Report{Services: services}).DrainProgress("id1", nil); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestDrainOfDeadFallback(t *testing.T) {
	for _, manager := range []facts{{role: "drained", check: "refused"}, {role: "no member", check: "unknown"}} {
		for listener, serves := range map[string]bool{"0.0.0.0:25": false, "0.0.0.0:80": true, "192.0.2.10:80": true} {
			v := viewOf([]facts{manager, {role: "member", check: "refused"}}, ToManager)
			v.Servers[0].Pulse = &health.Pulse{Listening: []netip.AddrPort{netip.MustParseAddrPort(listener)}}
			v.Actual, _ = v.Desired()
			_, services := v.Desired()
			report := Report{Services: services}
			if got := report.DrainProgress(ManagerID, nil); got.Pending || (got.Serves != nil) != serves {
				t.Errorf("%+v, listening at %s: %+v", manager, listener, got)
			}
			services[0].Members[0].Active = 1
			if !serves && manager.role == "drained" && report.DrainProgress(ManagerID, nil).Open == nil {
				t.Error("the drain does not wait for the last connection")
			}
		}
	}
}
