package replay_test

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
)

// connected is a daemon with all of its parts and its manager.
type connected struct {
	*daemon
	reach *reach
	notes *notes
}

// connect starts a node's daemon. It ends with the test.
func connect(t *testing.T, j *journal, m *machine, r *reach) *connected {
	t.Helper()
	d := startDaemon(t, newReplayer(j, m, "boot", silent()))
	c := &connected{daemon: d, reach: r, notes: &notes{}}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	f, p := parts(d.Replayer, r, c.notes)
	wg.Go(func() { _ = f.Run(ctx) }) // it returns nil when ctx is done
	wg.Go(func() { _ = p.Run(ctx) })
	stop := d.stop
	d.stop = func() {
		cancel()
		wg.Wait()
		stop()
	}
	return c
}

// parts returns the fetcher and the reporter of a replayer.
func parts(r *replay.Replayer, m replay.ManagerClient, n replay.Contacts) (*replay.Fetcher, *replay.Reporter) {
	return &replay.Fetcher{
		Manager: m, Replayer: r, Contacts: n, Verify: checkSign, Instance: "i",
		PollWait: func() time.Duration { return time.Minute }, Now: time.Now, Log: silent(),
	}, &replay.Reporter{
		Manager: m, Replayer: r, Instance: "i", Log: silent(),
	}
}

func TestFetchAndReport(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		manager := newManager(3)
		c := connect(t, j, m, &reach{fakeManager: manager, node: "n1"})
		defer c.stop()
		synctest.Wait()
		manager.change(func() {
			for range 8 {
				manager.log.add(queue.Command{})
			}
		})
		synctest.Wait() // without time passing
		manager.look(func() {
			want(t, "status", manager.status["n1"].Done, 8)
			want(t, "reported attempts", len(manager.reports["n1"]), 8)
		})
	})
}

// TestCaughtUp: after a long silence, a node reports once how many entries it has caught up on.
// After a short one it does not.
func TestCaughtUp(t *testing.T) {
	for silence, reports := range map[time.Duration]bool{26 * time.Hour: true, time.Minute: false} {
		t.Run(silence.String(), func(t *testing.T) {
			onNode(t, func(t *testing.T, j *journal, m *machine) {
				var away atomic.Bool
				manager := newManager(3)
				manager.log.add(queue.Command{})
				c := connect(t, j, m, &reach{fakeManager: manager, node: "n1", loses: away.Load})
				defer c.stop()
				synctest.Wait()
				away.Store(true)
				manager.change(func() {
					for range 8 {
						manager.log.add(queue.Command{})
					}
				})
				time.Sleep(silence)
				away.Store(false)
				time.Sleep(time.Minute)
				synctest.Wait()
				up := c.Status().CaughtUp
				want(t, "done", c.Status().Done, 9)
				if (up != nil) != reports {
					t.Fatalf("it reports %+v", up)
				}
				if reports && (up.Entries != 8 || time.Duration(up.Silence)*time.Millisecond < silence) {
					t.Errorf("it reports %+v", up)
				}
			})
		})
	}
}

// TestRefusesWhatDoesNotVerify: if a page has an error, the node stores and runs nothing of it, and
// reports the error. It goes on when the manager sends valid pages again.
func TestRefusesWhatDoesNotVerify(t *testing.T) {
	faults := map[string]func(a *cluster.PollAnswer){
		"a body that was changed":    func(a *cluster.PollAnswer) { a.Page[1].Body = append([]byte(nil), a.Page[0].Body[1:]...) },
		"a hash that does not chain": func(a *cluster.PollAnswer) { a.Page[1].Hash = a.Page[0].Hash },
		"targets that were changed":  func(a *cluster.PollAnswer) { a.Page[1].Targets = queue.Nodes("n2").Encode() },
		"a record that is missing":   func(a *cluster.PollAnswer) { a.Page = a.Page[1:] },
		"a record that comes twice":  func(a *cluster.PollAnswer) { a.Page[1] = a.Page[0] },
		"a signature of another":     func(a *cluster.PollAnswer) { a.Sig = []byte("signed by somebody") },
		"no signature":               func(a *cluster.PollAnswer) { a.Sig = nil },
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			onNode(t, func(t *testing.T, j *journal, m *machine) {
				var bad atomic.Bool
				bad.Store(true)
				manager := newManager(10)
				manager.log.add(queue.Command{})
				manager.log.add(queue.Command{Argv: []string{"false"}})
				c := connect(t, j, m, &reach{fakeManager: manager, node: "n1", tamper: func(a *cluster.PollAnswer) {
					if bad.Load() && len(a.Page) == 2 {
						fault(a)
					}
				}})
				defer c.stop()
				time.Sleep(time.Minute)
				synctest.Wait()
				want(t, "runs", m.ran(), "")
				saved, err := j.Load(t.Context())
				if err != nil || saved.Position.Seq != 0 {
					t.Errorf("stored up to %d, %v", saved.Position.Seq, err)
				}
				if len(c.notes.silent) != 1 || !strings.Contains(c.notes.silent[0], "verification, so none of it was run") {
					t.Errorf("the node notes %q", c.notes.silent)
				}
				bad.Store(false)
				time.Sleep(time.Minute)
				synctest.Wait()
				want(t, "runs", m.ran(), "1-1-1 1-2-1")
			})
		})
	}
}

// TestPollThatPanics: no answer of the manager ends the daemon. The node logs the
// panic, and goes on with the next answer.
func TestPollThatPanics(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		var bad atomic.Bool
		bad.Store(true)
		manager := newManager(10)
		manager.log.add(queue.Command{})
		c := connect(t, j, m, &reach{fakeManager: manager, node: "n1", tamper: func(a *cluster.PollAnswer) {
			if bad.Load() {
				panic("no such answer")
			}
		}})
		defer c.stop()
		time.Sleep(time.Minute)
		synctest.Wait()
		want(t, "runs", m.ran(), "")
		if len(c.notes.silent) != 1 || !strings.Contains(c.notes.silent[0], "internal error: panic: no such answer") {
			t.Errorf("the node notes %q", c.notes.silent)
		}
		bad.Store(false)
		time.Sleep(time.Minute)
		synctest.Wait()
		want(t, "runs", m.ran(), "1-1-1")
	})
}

// TestOldManager: an answer from a lower epoch than the node has followed is
// refused.
func TestOldManager(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		manager := newManager(10)
		manager.log.add(queue.Command{})
		var old atomic.Bool
		c := connect(t, j, m, &reach{fakeManager: manager, node: "n1", tamper: func(a *cluster.PollAnswer) {
			if old.Load() {
				a.Epoch = 0
			}
		}})
		defer c.stop()
		synctest.Wait()
		old.Store(true)
		manager.change(func() { manager.log.add(queue.Command{}) })
		time.Sleep(time.Minute)
		synctest.Wait()
		want(t, "runs", m.ran(), "1-1-1")
		if len(c.notes.silent) != 1 || !strings.Contains(c.notes.silent[0], "an old manager has come back") {
			t.Errorf("the node notes %q", c.notes.silent)
		}
	})
}

// unwilling is a manager that refuses every poll.
type unwilling struct {
	replay.ManagerClient
	refusal *cluster.Refusal
}

func (r unwilling) Poll(context.Context, *cluster.PollRequest) (*cluster.PollAnswer, error) {
	return nil, r.refusal
}

// TestPlannedRefusal: a manager that is handing over does not count as silent.
func TestPlannedRefusal(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		d := startDaemon(t, newReplayer(j, m, "boot", silent()))
		defer d.stop()
		for _, planned := range []bool{false, true} {
			saved := &notes{}
			f, _ := parts(d.Replayer, unwilling{refusal: &cluster.Refusal{Reason: cluster.RefusedFailed, Message: "not now", Planned: planned}}, saved)
			if err := f.Once(t.Context()); err == nil || (saved.silent == nil) != planned {
				t.Errorf("planned %t: %v, and the node notes %q", planned, err, saved.silent)
			}
		}
	})
}

// TestReportsAgain: reports that have not reached the manager are repeated later, in order, and a
// restart in between loses none.
func TestReportsAgain(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		var down atomic.Bool
		manager := newManager(10)
		for range 40 { // more than one report holds
			manager.log.add(queue.Command{})
		}
		r := &reach{fakeManager: manager, node: "n1", loses: down.Load}
		m.command = func(attempt.ID, attempt.Spec) (attempt.Result, time.Duration) {
			down.Store(true) // once the log has arrived
			return exit(0), time.Second
		}
		r.limit = 100
		c := connect(t, j, m, r)
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		want(t, "runs", len(strings.Fields(m.ran())), 40)
		manager.look(func() { want(t, "reported while cut off", len(manager.reports["n1"]), 0) })
		c.stop()
		m.command = func(attempt.ID, attempt.Spec) (attempt.Result, time.Duration) { return exit(0), 0 }
		down.Store(false)
		c = connect(t, j, m, r)
		defer c.stop()
		time.Sleep(time.Minute)
		synctest.Wait()
		manager.look(func() { want(t, "reported", len(manager.reports["n1"]), 40) })
	})
}

// TestReportedIsRemembered: after a restart, the node repeats only the reports since its last
// commit.
func TestReportedIsRemembered(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		manager := newManager(100)
		r := &reach{fakeManager: manager, node: "n1"}
		c := connect(t, j, m, r)
		for range 20 {
			manager.change(func() { manager.log.add(queue.Command{}) })
			time.Sleep(time.Second)
		}
		synctest.Wait()
		want(t, "reported", manager.reported, 20)
		c.stop()
		c = connect(t, j, m, r)
		defer c.stop()
		time.Sleep(time.Minute)
		synctest.Wait()
		manager.look(func() {
			if again := manager.reported - 20; again > 1 {
				t.Errorf("%d attempts were reported again after a restart", again)
			}
		})
	})
}

// TestFirstPollDoesNotWait: a node that starts with work to do begins at once, even if the manager
// has no news.
func TestFirstPollDoesNotWait(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		begunBy(t, j, "boot", queue.Command{})
		manager := newManager(10)
		manager.log.add(queue.Command{})
		manager.log.add(queue.Command{})
		c := connect(t, j, m, &reach{fakeManager: manager, node: "n1"})
		defer c.stop()
		synctest.Wait() // without time passing
		want(t, "runs", m.ran(), "1-1-1 1-2-1")
	})
}

// during calls a function in the middle of the next report.
type during struct {
	*reach
	do func()
}

func (d *during) Report(ctx context.Context, r *cluster.Report) error {
	if do := d.do; do != nil {
		d.do = nil
		do()
	}
	return d.reach.Report(ctx, r)
}

// TestReportedAnew: if everything has to be reported again, a report that is already being sent
// does not count for that.
func TestReportedAnew(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		manager := newManager(5)
		for range 5 {
			manager.log.add(queue.Command{})
		}
		d := startDaemon(t, newReplayer(j, m, "boot", silent()))
		defer d.stop()
		to := &during{reach: &reach{fakeManager: manager, node: "n1"}}
		f, p := parts(d.Replayer, to, &notes{})
		if err := f.Once(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for _, reported := range []int{5, 10} {
			if err := p.Once(t.Context()); err != nil {
				t.Fatal(err)
			}
			want(t, "reported", manager.reported, reported)
			to.do = func() { d.ReportAfter(0) }
		}
	})
}

func TestOnce(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		manager := newManager(2)
		for range 5 {
			manager.log.add(queue.Command{})
		}
		d := startDaemon(t, newReplayer(j, m, "boot", silent()))
		defer d.stop()
		f, p := parts(d.Replayer, &reach{fakeManager: manager, node: "n1"}, &notes{})
		if err := f.Once(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if err := p.Once(t.Context()); err != nil {
			t.Fatal(err)
		}
		want(t, "reported", len(manager.reports["n1"]), 5)
	})
}
