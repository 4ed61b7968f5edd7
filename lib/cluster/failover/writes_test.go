package failover

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// moment is one second in the life of a manager and its observers.
type moment struct {
	Vitals
	log     LogEnd
	mute    bool    // the daemon reports nothing
	stopped bool    // the daemon signs off
	off     bool    // the server does not answer
	unheard [2]bool // the reports do not reach the standby, or the witness
	restart bool    // the daemons of the standby and the witness start again
	change  func(*Facts)
}

// playWrites plays ten minutes through Diagnose, both observers and Decide, after a healthy first second. It returns the
// changes of the decision, and the last one.
func playWrites(at func(second int) moment) (changes string, last Decision) {
	var history History
	var memory Memory
	var list []string
	now := time.Hour
	clock := func() time.Duration { return now }
	observers := []*Observer{NewObserver(clock, Observed{}), NewObserver(clock, Observed{})}
	last.State = Ready
	for second := 0; second < 600 && last.State != Promote; second++ {
		now += time.Second
		var m moment
		if second > 0 {
			m = at(second)
		}
		m.Writes.Regular = true
		var health Health
		history, health, _ = Diagnose(history, m.Vitals, now)
		health.Log = m.log
		if m.stopped {
			health = Health{}
		}
		for i := range observers {
			if m.restart {
				observers[i] = NewObserver(clock, observers[i].Observed())
			}
			observers[i].Note(!m.off)
			if !m.mute && !m.off && !m.unheard[i] {
				observers[i].NoteReport(health)
			}
		}
		own, witness := observers[0].Testify(Ask), observers[1].Testify(Ask)
		f := Facts{Now: now, Delay: time.Hour, Answers: own.Answers, Unseen: own.Unwritten, Witness: &witness}
		f.Health, f.Members = observers[0].Observed().Current(now), Members{Quorum: true, Manager: true, Witness: true}
		if m.change != nil {
			m.change(&f)
		}
		before := last.State
		memory, last = Decide(memory, f)
		if last.State != before {
			list = append(list, fmt.Sprint(second, " ", last.State))
		}
	}
	return strings.Join(list, ", "), last
}

func TestWrites(t *testing.T) {
	type life func(second int) moment
	always := func(m moment) life { return func(int) moment { return m } }
	until := func(end int, first, then life) life {
		return func(second int) moment {
			if second < end {
				return first(second)
			}
			return then(second)
		}
	}
	disk, commit := Writes{Failure: "the disk hangs", Disk: true}, Writes{Failure: "the commit hangs"}
	well, hung, mute := always(moment{}), always(moment{Vitals: Vitals{Writes: disk}}), always(moment{mute: true})
	hungWith := func(change func(*Facts)) life { return always(moment{Vitals: Vitals{Writes: disk}, change: change}) }
	stopped := always(moment{Vitals: Vitals{Silent: true, Stopped: true, Writes: commit}})
	shutDown := moment{Vitals: Vitals{ReadOnly: "/", Silent: true, UnitUnknown: true, Writes: disk}, log: LogEnd{Error: "no log"}}
	oldWitness := func(f *Facts) { f.Witness.Unwritten = 0 }
	shutDownUnseen := shutDown
	shutDownUnseen.change = func(f *Facts) { f.Witness.Unwritten, f.Unfit.Reason = 0, "no log" }
	busy := func(w Writes) life {
		return func(second int) moment {
			return moment{Vitals: Vitals{Silent: true, PID: 7, Work: fmt.Sprint(second), Writes: w}}
		}
	}
	const replaced = "30 waiting, 60 starting"
	for name, tt := range map[string]struct {
		life         life
		want, reason string
	}{
		"a disk hangs":       {hung, replaced, "the disk hangs, and for 1m neither"},
		"a commit hangs":     {always(moment{Vitals: Vitals{Writes: commit}}), replaced, "the commit hangs"},
		"the daemon hangs":   {mute, replaced, "has stopped reporting"},
		"unreadable":         {always(shutDown), "1 waiting, 60 starting", "is read-only, and for 1m"},
		"read-only":          {always(moment{Vitals: Vitals{ReadOnly: "/", Writes: disk}}), "1 waiting, 31 starting", "has not recovered"},
		"cannot start":       {always(moment{Vitals: Vitals{Silent: true, Writes: commit}}), "1 waiting, 31 starting", "has not recovered"},
		"busy on a bad disk": {busy(disk), "1 waiting, 60 starting", "the disk hangs"},
		"corosync has died":  {hungWith(func(f *Facts) { f.Members.Manager = false }), "1 not ready, " + replaced, ""},
		"observers restart":  {until(45, mute, until(46, always(moment{mute: true, restart: true}), mute)), replaced, ""},

		"frozen for a snapshot": {until(26, hung, well), "", ""},
		"back just in time":     {until(60, hung, well), "30 waiting, 60 armed", ""},
		"slow":                  {func(second int) moment { return until(25, hung, well)(second % 26) }, "", ""},
		"locked by a backup":    {always(moment{Vitals: Vitals{Busy: true, Writes: commit}}), "", ""},
		"recovering":            {busy(commit), "1 waiting", "recovering from a crash"},
		"stopped":               {stopped, "", ""},
		"systemd is silent":     {always(moment{Vitals: Vitals{Silent: true, UnitUnknown: true, Writes: commit}}), "", ""},
		"a hold expires":        {until(101, stopped, mute), "130 waiting, 160 starting", ""},
		"full":                  {always(moment{Vitals: Vitals{Full: "/", Writes: commit}}), "1 waiting", "its disk is full"},
		"out of memory":         {always(moment{Vitals: Vitals{Silent: true, NoMemory: true, Writes: commit}}), "1 waiting, 31 refused", "memory"},
		"the daemon is stopped": {until(2, always(moment{stopped: true}), mute), "", ""},
		"all daemons stopped":   {until(2, always(moment{mute: true, restart: true}), mute), "", ""},
		"a slow boot":           {until(20, always(moment{off: true}), mute), "1 waiting, 20 armed", ""},
		"only the standby sees": {always(moment{unheard: [2]bool{true, false}}), "30 waiting", "the witness does not see that"},
		"only the witness sees": {always(moment{unheard: [2]bool{false, true}}), "", ""},
		"an older witness":      {hungWith(oldWitness), "30 waiting", "too old to; the standby does not take over"},
		"it and a lost log":     {always(shutDownUnseen), "1 waiting, 31 refused", "but no log"},
		"no witness":            {hungWith(func(f *Facts) { f.Witness = nil }), "1 not ready, 30 waiting, 60 refused", "cannot confirm"},
		"no quorum":             {hungWith(func(f *Facts) { f.Members.Quorum = false }), "30 waiting, 60 refused", "no quorum"},
		"the replica is behind": {hungWith(func(f *Facts) { f.Unfit.Reason = "behind" }), "1 not ready, 30 waiting, 60 refused", "hangs, but behind"},
		"paused":                {hungWith(func(f *Facts) { f.Paused = true }), "1 paused", ""},
		"shutting down":         {hungWith(func(f *Facts) { f.Away = time.Minute }), "30 waiting", "announced"},
	} {
		got, last := playWrites(tt.life)
		if got != tt.want || !strings.Contains(last.Reason, tt.reason) {
			t.Errorf("%s: %s; %s", name, got, last.Reason)
		}
		if (last.Cause == "") != (last.State == Ready) {
			t.Errorf("%s: %s with the cause %q", name, last.State, last.Cause)
		}
	}
}
