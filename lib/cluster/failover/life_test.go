package failover_test

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
)

// rules are the decisions in which versions differ.
type rules struct {
	ask    func(failover.Caller) string
	decide func(failover.Memory, failover.Facts, failover.Caller) (failover.Memory, failover.Decision)
	yields func(rival, own *cluster.Claim) bool
}

// server is a simulated server. A power cut leaves only its disk.
type server struct {
	disk
	on, serves bool
	clock      time.Duration
	observer   *failover.Observer
	memory     failover.Memory
	step       int           // of its promotion: 1 is the fence, and 3 installs the state
	hung       bool          // its disk, so that it reports nothing
	sound      time.Duration // how long that has not been so
}

type disk struct {
	manager, replaced, recorded bool
	epoch, ring                 uint64 // ring is 0 while there is no standby
}

// life is a cluster in which the first two servers exchange roles, and the third is the witness.
type life struct {
	rules
	*rand.Rand
	servers  [3]server
	cut      [3]bool // the link between the other two
	epoch    uint64
	stale    bool // a replaced manager has served
	needless bool // a failover has begun although the manager answered, and its disk had long been working
	unhung   int  // failovers from a manager that answered
}

func (l *life) boot(i int) {
	l.servers[i] = server{disk: l.servers[i].disk, on: true, clock: time.Second}
	l.startDaemon(&l.servers[i], failover.Observed{})
}

func (l *life) startDaemon(s *server, before failover.Observed) {
	s.observer = failover.NewObserver(func() time.Duration { return s.clock }, before)
	s.observer.Begun = func() bool { return s.recorded || s.step > 0 }
	s.observer.Record = func(begun bool) error { s.recorded = begun; return nil }
}

func (l *life) reaches(a, b int) bool { return l.servers[a].on && l.servers[b].on && !l.cut[3-a-b] }

func (l *life) inRing(a, b int) bool {
	return l.reaches(a, b) && l.servers[a].ring == l.servers[b].ring
}

func (l *life) caller(from int) failover.Caller {
	return func(role failover.Role, r failover.Request) (*failover.Testimony, error) {
		to := 2
		if role == failover.Standby {
			to = 1 - from
		}
		if !l.inRing(from, to) {
			return nil, errors.New("no answer")
		}
		if view := l.servers[to].observer.Testify(r); view.Away >= 0 {
			return &view, nil
		}
		return nil, failover.ErrDenied
	}
}

func (l *life) fault() {
	switch i := l.IntN(3); l.IntN(8) {
	case 0:
		l.servers[i].on = false
	case 1:
		for i := range l.servers {
			l.servers[i].on = l.servers[i].on && l.IntN(2) == 0
		}
	case 2:
		l.cut = [3]bool{l.IntN(3) == 0, l.IntN(3) == 0, l.IntN(3) == 0}
	case 3:
		l.startDaemon(&l.servers[i], l.servers[i].observer.Observed())
	case 4:
		l.servers[i].hung = !l.servers[i].hung
	default:
		if !l.servers[i].on {
			l.boot(i)
		}
	}
}

// act lets one of the first two servers take its next step, and reports whether that has changed its role.
func (l *life) act(i int) bool {
	s, other, witness := &l.servers[i], &l.servers[1-i], &l.servers[2]
	answers := l.reaches(0, 1) && other.serves
	switch {
	case !s.on, s.replaced && !answers:
		return false
	case s.replaced: // it rejoins
		other.ring, s.disk = other.epoch, disk{ring: other.epoch}
		l.boot(i)
	case s.manager && (answers && l.yields(&cluster.Claim{Epoch: other.epoch}, &cluster.Claim{Epoch: s.epoch}) || s.serves && l.reaches(i, 2) && witness.epoch > s.epoch):
		s.replaced, s.serves = true, false
	case s.serves:
		if l.reaches(i, 2) {
			witness.epoch, witness.ring = s.epoch, s.ring
		}
		return false
	case s.manager:
		s.serves = s.ring == 0 || l.ask(l.caller(i)) == ""
		l.stale = l.stale || s.serves && (s.epoch < l.epoch || other.on && other.step > 1)
		return s.serves
	case s.step == 1 && l.IntN(5) == 0: // the fence fails
		s.step = 0
	case s.step == 3:
		l.epoch++
		s.disk, s.step, s.serves = disk{manager: true, epoch: l.epoch}, 0, true
	case s.step > 0:
		other.on = other.on && s.step != 1
		s.step++
	default:
		f := failover.Facts{Now: s.clock, Delay: 10 * time.Second, Answers: answers, Away: s.observer.Testify(failover.Ask).Away}
		f.Unseen = s.observer.Testify(failover.Ask).Unwritten
		f.Members = failover.Members{Manager: l.inRing(0, 1), Witness: l.inRing(i, 2), Quorum: l.inRing(0, 1) || l.inRing(i, 2)}
		f.Witness, _ = l.caller(i)(failover.Witness, map[bool]failover.Request{true: failover.Abandon}[answers])
		var d failover.Decision
		if s.memory, d = l.decide(s.memory, f, l.caller(i)); d.State != failover.Promote {
			return false
		}
		s.step = 1
		if answers {
			l.unhung++
			l.needless = l.needless || other.sound > 15*time.Second
		}
	}
	return true
}

// testWrite lets a manager make a test write, and report it to whoever it reaches.
func (l *life) testWrite(i int) {
	s := &l.servers[i]
	if s.hung {
		s.sound = 0
		return
	}
	s.sound += time.Second
	for j := range l.servers {
		if j != i && s.serves && l.inRing(i, j) {
			l.servers[j].observer.NoteReport(failover.Health{Writes: failover.Writes{Regular: true}})
		}
	}
}

// run lets time pass. With faults, each step of a failover, boot or rejoin is likely to be followed by another fault.
func (l *life) run(seconds int, faults bool) {
	for range seconds {
		for _, i := range l.Perm(3) {
			s, heard := &l.servers[i], false
			for j := range 2 {
				heard = heard || j != i && l.reaches(i, j) && l.servers[j].serves
			}
			s.clock += time.Second
			s.observer.Note(heard)
			l.testWrite(i)
			for odds := map[bool]int{true: 2, false: 40}[i < 2 && l.act(i)]; faults && l.IntN(odds) == 0; odds = 2 {
				l.fault()
			}
		}
	}
}

// simulate runs many lives, and returns the seeds of those that went wrong, by outcome.
func simulate(r rules) (wrong map[string][]uint64, failovers uint64, unhung int) {
	wrong = map[string][]uint64{}
	for seed := range uint64(180) {
		l := &life{rules: r, Rand: rand.New(rand.NewPCG(seed, 0)), epoch: 1}
		for i := range l.servers {
			l.servers[i].disk = disk{manager: i == 0, epoch: 1, ring: 1}
			l.boot(i)
		}
		l.run(3000, true)
		l.cut = [3]bool{}
		for i := range l.servers {
			l.servers[i].hung = false
		}
		for _, i := range append(l.Perm(3), 0, 1) { // a failover in progress may still fence one
			if !l.servers[i].on {
				l.boot(i)
			}
			l.run(5+l.IntN(20), false)
		}
		a, b := &l.servers[0], &l.servers[1]
		for outcome, happened := range map[string]bool{
			"both resigned":     a.replaced && b.replaced,
			"stale service":     l.stale,
			"needless failover": l.needless,
			"no single leader":  a.serves == b.serves || a.manager == b.manager || max(a.epoch, b.epoch) != l.epoch,
		} {
			if happened {
				wrong[outcome] = append(wrong[outcome], seed)
			}
		}
		failovers += l.epoch - 1
		unhung += l.unhung
	}
	return wrong, failovers, unhung
}

// TestLife checks that a replaced manager never serves, and that the latest one does once the faults end, even if
// disks hang and come back. It also checks that the simulation finds what goes wrong under weaker rules.
func TestLife(t *testing.T) {
	current := rules{failover.AskToServe, failover.Commit, (*cluster.Claim).Supersedes}
	if wrong, failovers, unhung := simulate(current); len(wrong) > 0 || failovers < 100 || unhung < 10 {
		t.Errorf("in %d failovers, %d of them from a hung manager: %v", failovers, unhung, wrong)
	}
	unrecorded := func(m failover.Memory, f failover.Facts, _ failover.Caller) (failover.Memory, failover.Decision) {
		return failover.Decide(m, f)
	}
	for outcome, weaker := range map[string]rules{
		"stale service": {current.ask, unrecorded, current.yields},
		"both resigned": {func(failover.Caller) string { return "" }, unrecorded, func(_, _ *cluster.Claim) bool { return true }}, // release 275a67c2
	} {
		if wrong, _, _ := simulate(weaker); wrong[outcome] == nil {
			t.Errorf("the simulation does not find %q", outcome)
		}
	}
}
