package failover

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestBroken plays 15 minutes of a fault through Diagnose and Decide, and lists the changes of the decision.
func TestBroken(t *testing.T) {
	type fault func(second int) Vitals
	always := func(v Vitals) fault { return func(int) Vitals { return v } }
	until := func(end int, first, then fault) fault {
		return func(s int) Vitals {
			if s < end {
				return first(s)
			}
			return then(s)
		}
	}
	well, dead, frozen := always(Vitals{}), always(Vitals{Silent: true}), always(Vitals{Silent: true, PID: 7})
	full, stopped := always(Vitals{Silent: true, Full: "/"}), always(Vitals{Silent: true, Stopped: true})
	working := func(s int) Vitals { return Vitals{Silent: true, PID: 7, Work: fmt.Sprint(s)} }
	failing := func(s int) Vitals { return until(3, working, dead)(s % 10) }
	flapping := func(s int) Vitals { return Vitals{Silent: s%40 < 20} }
	crashing := func(s int) Vitals { return Vitals{Silent: true, Success: fmt.Sprint(s / 8)} }
	for name, tt := range map[string]struct {
		fault    fault
		change   func(*Facts)
		want     string
		restarts bool
	}{
		"cannot start":        {dead, nil, "0 waiting, 30 starting", true},
		"fails slowly":        {failing, nil, "0 waiting, 33 starting", true},
		"cannot be killed":    {frozen, nil, "0 waiting, 36 starting", true},
		"a restart helps":     {until(33, frozen, well), nil, "0 waiting, 33 armed", true},
		"read-only":           {always(Vitals{ReadOnly: "/"}), nil, "0 waiting, 30 starting", false},
		"stopped":             {stopped, nil, "0 armed", false},
		"crashes in its stop": {until(5, stopped, dead), nil, "0 armed", false},
		"overloaded":          {working, nil, "0 waiting", false},
		"recovering":          {until(25, dead, working), nil, "0 waiting", true},
		"recovery stalls":     {until(600, working, frozen), nil, "0 waiting, 636 starting", true},
		"full":                {full, nil, "0 waiting, 30 refused", true},
		"waits for space":     {always(Vitals{Silent: true, PID: 7, Full: "/"}), nil, "0 waiting, 30 refused", false},
		"no longer full":      {until(100, full, dead), nil, "0 waiting, 30 refused, 100 waiting, 130 starting", true},
		"out of memory":       {always(Vitals{Silent: true, NoMemory: true}), nil, "0 waiting, 30 refused", true},
		"comes and goes":      {flapping, nil, "0 waiting, 20 armed, 40 waiting, 60 armed, 80 waiting, 100 refused", true},
		"crashes at once":     {crashing, nil, "0 waiting, 24 refused", true},
		"then recovers":       {until(30, crashing, well), nil, "0 waiting, 24 refused, 330 armed", true},
		"then fails for good": {until(30, crashing, dead), nil, "0 waiting, 24 refused, 330 starting", true},
		"replica behind":      {failing, func(f *Facts) { f.Unfit.Reason = "behind" }, "0 waiting, 30 refused", true},
		"no witness":          {dead, func(f *Facts) { f.Witness = nil }, "0 waiting, 30 refused", true},
		"paused":              {dead, func(f *Facts) { f.Paused = true }, "0 paused", true},
		"under repair":        {always(Vitals{Silent: true, PID: 7, Paused: true}), nil, "0 waiting", false},
		"repair abandoned":    {until(20, always(Vitals{Silent: true, Paused: true}), dead), nil, "0 waiting, 50 starting", true},
		"shutting down":       {dead, func(f *Facts) { f.Away = time.Minute }, "0 waiting", true},
	} {
		var history History
		var memory Memory
		var d Decision
		var changes []string
		restarts := make([]bool, 900)
		for s := 0; s < len(restarts) && d.State != Promote; s++ {
			f := Facts{Now: time.Hour + time.Duration(s)*time.Second, Answers: true, Witness: &Testimony{Answers: true}}
			f.Members = Members{Quorum: true, Manager: true, Witness: true}
			if history, f.Health, restarts[s] = Diagnose(history, tt.fault(s), f.Now); tt.change != nil {
				tt.change(&f)
			}
			before := d.State
			if memory, d = Decide(memory, f); d.State != before {
				changes = append(changes, fmt.Sprint(s, " ", d.State))
			}
		}
		if got, restarted := strings.Join(changes, ", "), slices.Contains(restarts, true); got != tt.want || restarted != tt.restarts {
			t.Errorf("%s: %s; restarted: %v", name, got, restarted)
		}
	}
}

func TestOldHealthIsIgnored(t *testing.T) {
	o := Observed{Probed: time.Hour, Heard: time.Hour, Told: time.Hour, Health: Health{Fault: "broken"}}
	if o.Current(time.Hour+time.Second) != o.Health || o.Current(time.Hour+time.Minute) != (Health{}) {
		t.Error("only a recent report should count")
	}
	if o.Probed += 10 * time.Second; o.Current(o.Probed) != (Health{}) {
		t.Error("the report of a lost manager counts")
	}
}
