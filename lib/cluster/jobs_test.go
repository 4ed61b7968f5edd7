package cluster_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/sys/testenv"
)

// TestJobsRunOnOneServer lets small clusters run for hours of virtual time. Links are cut, messages
// take minutes, daemons are stopped and go on, the manager restarts or is replaced, clocks run at
// different speeds. No two servers ever have a lease for the jobs of sites at a time. Without
// faults, the jobs move within two minutes from a server that is down or drained.
// IWX_SIM_SEED=N repeats one.
func TestJobsRunOnOneServer(t *testing.T) {
	testenv.Long(t)
	seeds := uint64(20)
	if testing.Short() {
		seeds = 4
	}
	only, err := strconv.ParseUint(os.Getenv("IWX_SIM_SEED"), 10, 64)
	for seed := range seeds {
		if err == nil {
			seed = only
		}
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) { (&jobWorld{lab: l, dice: rand.New(rand.NewPCG(seed, 22))}).run() })
		})
	}
}

// jobWorld is a manager that restarts, with its nodes and the network between them.
type jobWorld struct {
	*lab
	mu      sync.Mutex
	dice    *rand.Rand
	calm    bool   // there are no faults
	saved   string // the server in the manager's file
	manager *cluster.Manager
	process context.Context // ends with the manager's process
	end     func()
	nodes   []*jobServer
	moves   int
}

// jobServer is a server that runs jobs.
type jobServer struct {
	*server
	speed float64   // of its clock
	down  bool      // it sends nothing
	until time.Time // the end of its lease
}

func (w *jobWorld) run() {
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	var all sync.WaitGroup
	for _, name := range []string{"web1", "web2", "web3"} {
		n := &jobServer{server: w.joined(name), speed: 1 + (w.dice.Float64()-0.5)/500}
		w.nodes = append(w.nodes, n)
	}
	for _, n := range w.nodes {
		all.Go(func() { w.polls(ctx, n) })
	}
	w.restart()
	all.Go(func() { w.manage(ctx) })
	time.Sleep(time.Hour)

	// From here on, only one goroutine runs at a time.
	w.mu.Lock()
	w.calm = true
	for _, n := range w.nodes {
		n.down = false
	}
	w.mu.Unlock()
	time.Sleep(10 * time.Minute)
	first := w.holder()
	w.set(func() { first.down = true })
	second := w.movedFrom(first, "is down")
	w.set(func() { first.down = false })
	must(w.t, w.store.ChangeBalancing(ctx, func(s lb.Setup) (lb.Setup, error) {
		s.Drains = append(s.Drains, lb.Drain{Server: second.id, Since: time.Now(), Who: "root"})
		return s, nil
	}))
	must(w.t, w.manager.Refresh(ctx))
	third := w.movedFrom(second, "is drained")
	must(w.t, w.store.EndMembership(ctx, third.id, cluster.Deleted, "root", time.Now()))
	must(w.t, w.manager.Refresh(ctx))
	w.movedFrom(third, "is deleted")
	if w.moves < 4 {
		w.t.Errorf("the jobs have moved %d times only", w.moves)
	}
	cancel()
	w.end()
	all.Wait()
}

func (w *jobWorld) set(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

// holder returns the server that has the lease, nil if none has.
func (w *jobWorld) holder() *jobServer {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, n := range w.nodes {
		if time.Now().Before(n.until) {
			return n
		}
	}
	w.t.Fatalf("no server has a lease")
	return nil
}

// movedFrom waits for two minutes, and returns the server to which the jobs have moved.
func (w *jobWorld) movedFrom(from *jobServer, why string) *jobServer {
	time.Sleep(2 * time.Minute)
	to := w.holder()
	if to == from {
		w.t.Fatalf("the jobs still run on a server that %s", why)
	}
	return to
}

// polls sends polls as a node's daemon does.
func (w *jobWorld) polls(ctx context.Context, n *jobServer) {
	for ctx.Err() == nil {
		sent := time.Now()
		answer := w.ask(ctx, n)
		if answer == nil {
			w.sleep(200*time.Millisecond, 4*time.Second)
			continue
		}
		w.mu.Lock()
		now, was := time.Now(), n.until
		n.until = time.Time{}
		if answer.Jobs > 0 {
			n.until = sent.Add(time.Duration(float64(answer.Jobs)*n.speed) * time.Millisecond)
		}
		for _, other := range w.nodes {
			if other != n && now.Before(n.until) && now.Before(other.until) {
				w.t.Errorf("at %s, two servers run jobs, until %s and %s", now, n.until, other.until)
			}
		}
		if was.IsZero() && now.Before(n.until) {
			w.moves++
		}
		w.mu.Unlock()
	}
}

// ask sends a poll to the manager. The result is nil if there is no answer.
func (w *jobWorld) ask(ctx context.Context, n *jobServer) *cluster.PollAnswer {
	if !w.pass(n) {
		return nil
	}
	w.mu.Lock()
	manager, process := w.manager, w.process
	w.mu.Unlock()
	if manager == nil {
		return nil
	}
	answer, err := manager.Poll(process, n.id, n.remote, &cluster.PollRequest{
		Instance: n.instance, Protocol: cluster.Protocol, Position: cluster.WirePosition(manager.Head()), Jobs: true, Wait: 50_000,
	})
	if err != nil || !w.pass(n) {
		return nil
	}
	return answer
}

// pass lets a message pass, or not. Both ends may be stopped meanwhile.
func (w *jobWorld) pass(n *jobServer) bool {
	w.mu.Lock()
	lost, most := n.down, 20*time.Millisecond
	if !w.calm {
		lost = lost || w.dice.IntN(20) == 0
		switch w.dice.IntN(30) {
		case 0:
			most = 5 * time.Minute
		case 1, 2, 3:
			most = time.Minute
		}
	}
	w.mu.Unlock()
	w.sleep(0, most)
	return !lost
}

func (w *jobWorld) sleep(least, most time.Duration) {
	w.mu.Lock()
	d := least + time.Duration(w.dice.Int64N(int64(most-least)+1))
	w.mu.Unlock()
	time.Sleep(d)
}

// manage does the periodic work of the manager's daemon, and causes faults.
func (w *jobWorld) manage(ctx context.Context) {
	for ctx.Err() == nil {
		time.Sleep(2 * time.Second)
		w.mu.Lock()
		manager, dice, n := w.manager, 1, w.nodes[w.dice.IntN(len(w.nodes))]
		if !w.calm {
			dice = w.dice.IntN(200)
		}
		w.mu.Unlock()
		switch dice {
		case 0:
			w.end()
			w.sleep(0, 90*time.Second)
			w.restart()
		case 2, 3:
			w.set(func() { n.down = !n.down })
		default:
			must(w.t, manager.Sweep(ctx))
		}
	}
}

// restart starts a new process of the manager. Sometimes it is on another server, without the file
// of the old one.
func (w *jobWorld) restart() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.dice.IntN(4) == 0 {
		w.saved = ""
	}
	jobs := &cluster.Jobs{
		Save: func(server string, _ time.Duration) error { w.set(func() { w.saved = server }); return nil },
		Here: func() bool { return false },
	}
	jobs.Resume(w.saved, time.Now())
	w.manager = &cluster.Manager{
		Store: w.store, Signer: w.Signer, Identity: w.Identity, Facts: w.Facts, Version: w.Version, Now: time.Now, Log: w.Log, Jobs: jobs,
	}
	must(w.t, w.manager.Refresh(w.t.Context()))
	w.process, w.end = context.WithCancel(w.t.Context())
}

// TestJobsNeedRecord: if the manager cannot record a server, that gets no lease, and does not poll
// all the time. A node that cannot run jobs gets no lease either.
func TestJobsNeedRecord(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		web1 := l.joined("web1")
		broken := errors.New("the disk is full")
		l.Jobs = &cluster.Jobs{Save: func(string, time.Duration) error { return broken }, Here: func() bool { return false }}
		l.Jobs.Resume(web1.id, time.Now())
		poll := func(jobs bool) (lease time.Duration, took time.Duration) {
			began := time.Now()
			a, err := l.Poll(t.Context(), web1.id, web1.remote, &cluster.PollRequest{Instance: web1.instance, Protocol: cluster.Protocol, Jobs: jobs, Wait: 50_000})
			must(t, err)
			must(t, l.Sweep(t.Context()))
			return time.Duration(a.Jobs) * time.Millisecond, time.Since(began)
		}
		if lease, _ := poll(true); lease != 0 {
			t.Errorf("a lease of %s that is not recorded", lease)
		}
		if _, took := poll(true); took < 10*time.Second {
			t.Errorf("it polls again after %s", took)
		}
		broken = nil
		if lease, _ := poll(true); lease != 45*time.Second {
			t.Errorf("a lease of %s", lease)
		}

		// A copy of the server replaces it, and the server may still start jobs.
		web1.instance, web1.remote = "copy", addr(99)
		if lease, took := poll(true); lease != 0 || took < 45*time.Second {
			t.Errorf("a copy of the server has a lease of %s after %s", lease, took)
		}
		if lease, _ := poll(true); lease != 45*time.Second {
			t.Errorf("a copy of the server has a lease of %s in the end", lease)
		}
		if lease, took := poll(false); lease != 0 || took != 50*time.Second {
			t.Errorf("a node without cron(8) has a lease of %s after %s", lease, took)
		}
	})
}
