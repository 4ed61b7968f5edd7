package failover

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

const delay = time.Minute

// lost returns the facts after the manager has been lost for that long.
func lost(silence time.Duration) Facts {
	return Facts{Delay: delay, Members: Members{Quorum: true, Witness: true}, Witness: &Testimony{Silence: silence}}
}

// TestDecide loses the manager for twice the delay, with one fact changed.
func TestDecide(t *testing.T) {
	for reason, tt := range map[string]struct {
		change func(*Facts)
		want   State
	}{
		"has been started":    {func(*Facts) {}, Running},
		"paused":              {func(f *Facts) { f.Paused = true }, Paused},
		"announced":           {func(f *Facts) { f.Away = time.Second }, Waiting},
		"a shutdown":          {func(f *Facts) { f.Witness.Away = time.Second }, Waiting},
		"answers the witness": {func(f *Facts) { f.Witness.Answers = true }, Waiting},
		"no quorum":           {func(f *Facts) { f.Members.Quorum = false }, Waiting},
		"still sees":          {func(f *Facts) { f.Members.Manager = true }, Waiting},
		"witness does not":    {func(f *Facts) { f.Witness = nil }, Waiting},
		"stays away":          {func(f *Facts) { f.Witness.Silence = delay - 1 }, Waiting},
		"out of touch":        {func(f *Facts) { f.Witness.Silence -= 20 * time.Second }, Refused},
		"too old":             {func(f *Facts) { f.Unfit.Reason = "too old" }, Refused},
	} {
		m, d := Decide(Memory{}, Facts{Now: time.Hour, Answers: true})
		for silence := time.Second; silence <= 2*delay; silence += time.Second {
			f := lost(silence)
			f.Now = time.Hour + silence
			tt.change(&f)
			if m, d = Decide(m, f); d.State == Promote && (tt.want != Running || silence != delay+time.Second) {
				t.Errorf("%s: a failover after %s", reason, silence)
			}
		}
		if d.State != tt.want || !strings.Contains(d.Reason, reason) {
			t.Errorf("%s: %+v", reason, d)
		}
	}
}

// TestRetry checks that a failed failover is repeated a minute after its end, but not during a pause.
func TestRetry(t *testing.T) {
	m, d := Decide(Memory{}, Facts{Now: time.Hour, Answers: true})
	var starts []int
	for second := 1; second < 450; second++ {
		f := lost(time.Duration(second) * time.Second)
		f.Now, f.Trying, f.Paused = time.Hour+f.Witness.Silence, second > 61 && second <= 200, second > 300 && second < 400
		if m, d = Decide(m, f); d.State == Promote {
			starts = append(starts, second)
		}
	}
	if !slices.Equal(starts, []int{61, 260, 400}) {
		t.Errorf("failovers after %v seconds", starts)
	}
}

// TestEndOfAnnouncement: the delay begins when an announcement ends, however long the reboot has taken.
func TestEndOfAnnouncement(t *testing.T) {
	m, d := Decide(Memory{}, Facts{Now: time.Hour, Answers: true})
	silence := time.Duration(0)
	for d.State != Promote && silence < time.Hour {
		silence += time.Second
		f := lost(silence)
		f.Now, f.Away = time.Hour+silence, max(0, 5*time.Minute-silence)
		m, d = Decide(m, f)
	}
	if silence != 5*time.Minute+delay {
		t.Errorf("a failover after %s", silence)
	}
}

// machine is a simulated server. Its boot clock is all that the rules may use; a paused virtual machine makes it jump.
type machine struct {
	on, manages, corosync bool
	clock                 time.Duration
	observer              *Observer
	memory                Memory
}

// world is three servers, of which the first two exchange roles.
type world struct {
	*rand.Rand
	servers          [3]*machine
	manager, standby int
	cut              [3][3]bool
	fenceWorks       bool
	armed            bool          // there is a standby
	unreached        time.Duration // how long the manager has answered neither of the others
	failovers        int
}

func (w *world) boot(i int) {
	s := &machine{on: true, corosync: true, clock: time.Second, manages: i == w.manager} // a replaced manager finds its successor
	s.observer = &Observer{Clock: func() time.Duration { return s.clock }}
	w.servers[i] = s
}

func (w *world) reaches(a, b int) bool {
	return w.servers[a].on && w.servers[b].on && !w.cut[min(a, b)][max(a, b)]
}

// members returns corosync's view on the standby. If only one link is cut, either end may be left out.
func (w *world) members() (m Members) {
	sees := func(a, b int) bool { return w.reaches(a, b) && w.servers[a].corosync && w.servers[b].corosync }
	m.Manager, m.Witness = sees(w.standby, w.manager), sees(w.standby, 2)
	m.Manager = m.Manager && (!m.Witness || sees(w.manager, 2))
	m.Quorum = m.Manager || m.Witness
	return m
}

// disturb makes one random event happen.
func (w *world) disturb() {
	i, j := w.IntN(3), w.IntN(3)
	switch s := w.servers[i]; w.IntN(9) {
	case 0:
		s.on = false
	case 1, 2:
		if !s.on || w.IntN(2) == 0 {
			w.boot(i)
		}
	case 3:
		w.cut[min(i, j)][max(i, j)] = true
	case 4:
		w.cut = [3][3]bool{}
	case 5:
		s.corosync = !s.corosync
	case 6:
		s.clock += time.Duration(w.Int64N(int64(time.Hour))) + blind
	case 7: // its daemon restarts
		s.observer = NewObserver(s.observer.Clock, s.observer.Observed())
	case 8:
		w.fenceWorks = !w.fenceWorks
	}
}

// tick lets a second pass.
func (w *world) tick(t *testing.T) {
	standby, witness := w.servers[w.standby], w.servers[2]
	for i, s := range w.servers {
		s.clock += time.Second
		s.observer.Note(w.reaches(i, w.manager))
	}
	if w.unreached += time.Second; w.reaches(w.standby, w.manager) || w.reaches(2, w.manager) {
		w.unreached = 0
	}
	w.armed = w.armed || w.reaches(w.standby, w.manager) // the old manager rejoins
	if !standby.on || !w.armed {
		return
	}
	f := Facts{Now: standby.clock, Delay: delay, Answers: w.reaches(w.standby, w.manager), Members: w.members()}
	if view := witness.observer.Testify(Ask); w.reaches(w.standby, 2) {
		f.Witness = &view
	}
	var d Decision
	if standby.memory, d = Decide(standby.memory, f); d.Reason == "" {
		t.Fatalf("%s has no reason", d.State)
	}
	if d.State != Promote {
		return
	}
	if w.unreached < delay {
		t.Fatalf("a failover, although the manager answered %s ago", w.unreached)
	}
	if w.fenceWorks {
		w.servers[w.manager].on, standby.manages, standby.memory = false, true, Memory{}
		w.manager, w.standby, w.armed = w.standby, w.manager, false
		w.failovers++
	}
}

// TestSimulation: under random power cuts, cut links, restarts and clock jumps, there are never two managers, and none
// is fenced unless it has been out of everybody's reach for the delay. A plain power cut always leads to a failover,
// even if the witness's daemon restarts during the delay.
func TestSimulation(t *testing.T) {
	failovers := 0
	for seed := range uint64(300) {
		w := &world{Rand: rand.New(rand.NewPCG(seed, 0)), standby: 1, fenceWorks: true}
		run := func(length time.Duration, disturbed bool) {
			for range length / time.Second {
				if disturbed && w.IntN(30) == 0 {
					w.disturb()
				}
				w.tick(t)
				if a, b := w.servers[0], w.servers[1]; a.on && a.manages && b.on && b.manages {
					t.Fatalf("seed %d: two managers", seed)
				}
			}
		}
		for i := range w.servers {
			w.boot(i)
		}
		run(2*time.Hour, true)
		failovers += w.failovers

		w.cut, w.fenceWorks, w.failovers = [3][3]bool{}, true, 0
		for i := range w.servers {
			w.boot(i)
		}
		run(time.Minute, false)
		w.servers[w.manager].on = false
		restart, witness := time.Duration(w.IntN(60))*time.Second, w.servers[2]
		run(restart, false)
		witness.observer = NewObserver(witness.observer.Clock, witness.observer.Observed())
		if run(delay+2*time.Second-restart, false); w.failovers != 1 {
			t.Fatalf("seed %d: %d failovers after a power cut", seed, w.failovers)
		}
	}
	if failovers < 100 {
		t.Errorf("only %d failovers in all runs", failovers)
	}
}
