package replay_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/sys/host"
)

// changing returns facts that the test can change.
type changing struct {
	latest  atomic.Pointer[host.Facts]
	changed chan struct{}
}

func (s *changing) Facts() *host.Facts       { return s.latest.Load() }
func (s *changing) Changed() <-chan struct{} { return s.changed }

func (s *changing) become(name string) {
	s.latest.Store(&host.Facts{Hostname: name})
	s.changed <- struct{}{}
}

// TestFacts: a node reports its facts at the start, when they change, and after the manager was
// unreachable, since it may be a restored one. Other reports have no facts.
func TestFacts(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		var away atomic.Bool
		manager := newManager(3)
		d := startDaemon(t, newReplayer(j, m, "boot", silent()))
		defer d.stop()
		s := &changing{changed: make(chan struct{}, 1)}
		s.become("one")
		f, p := parts(d.Replayer, &reach{fakeManager: manager, node: "n1", loses: away.Load}, &notes{})
		p.Facts = s
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { _ = f.Run(ctx) })
		wg.Go(func() { _ = p.Run(ctx) })
		defer wg.Wait()
		defer cancel()

		var count int // reports with facts; a report sent during a silence is repeated
		sent := func(what string, want ...string) {
			t.Helper()
			time.Sleep(2 * time.Minute) // of virtual time: every poll and retry has its turn
			synctest.Wait()
			manager.look(func() {
				if !slices.Equal(slices.Compact(slices.Clone(manager.facts)), want) {
					t.Errorf("%s: %q were sent, want %q", what, manager.facts, want)
				}
				count = len(manager.facts)
			})
		}
		sent("at the start", "one")
		manager.change(func() { manager.log.add(queue.Command{}) })
		sent("with another report", "one")
		if count != 1 {
			t.Errorf("sent %d times", count)
		}
		s.become("two")
		sent("changed", "one", "two")
		away.Store(true)
		s.become("three")
		sent("while the manager is away", "one", "two")
		away.Store(false)
		sent("when it is back", "one", "two", "three")
		away.Store(true)
		sent("away again", "one", "two", "three")
		before := count
		away.Store(false)
		sent("to a manager that may have been restored", "one", "two", "three")
		if count <= before {
			t.Error("a manager that was away was not sent them again")
		}
	})
}

// TestHeld: a node that waits for its turn reports the entry until the turn comes.
func TestHeld(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		manager := newManager(3)
		c := connect(t, j, m, &reach{fakeManager: manager, node: "n1"})
		defer c.stop()
		held := func(what string, hold, seq, done uint64) {
			t.Helper()
			manager.change(func() {
				o := manager.orders["n1"]
				o.WaitAt = hold
				manager.orders["n1"] = o
			})
			synctest.Wait()
			manager.look(func() {
				s := manager.status["n1"]
				if s.WaitsAt != seq || s.Done != done {
					t.Errorf("%s: held at %d, done with %d; want %d, %d", what, s.WaitsAt, s.Done, seq, done)
				}
			})
		}
		held("nothing is queued", 2, 0, 0)
		manager.change(func() { manager.log.add(queue.Command{}) })
		held("before its turn matters", 2, 0, 1)
		manager.change(func() { manager.log.add(queue.Command{}); manager.log.add(queue.Command{}) })
		held("its turn has not come", 2, 2, 1)
		held("it has", 0, 0, 3)
	})
}

// slowReports is a manager that takes some time for each report, and counts them.
type slowReports struct {
	replay.ManagerClient
	count atomic.Int32
}

func (s *slowReports) Report(ctx context.Context, report *cluster.Report) error {
	s.count.Add(1)
	time.Sleep(3 * time.Millisecond) // of virtual time
	return s.ManagerClient.Report(ctx, report)
}

// TestBusyQueueSharesReports: commands that end sooner than a report is answered do not get one each.
func TestBusyQueueSharesReports(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		const entries = 100
		m.command = func(attempt.ID, attempt.Spec) (attempt.Result, time.Duration) {
			return attempt.Result{Outcome: attempt.Exited}, 2 * time.Millisecond
		}
		manager := newManager(entries)
		for range entries {
			manager.log.add(queue.Command{})
		}
		d := startDaemon(t, newReplayer(j, m, "boot", silent()))
		defer d.stop()
		f, p := parts(d.Replayer, &reach{fakeManager: manager, node: "n1", loses: func() bool { return false }}, &notes{})
		slow := &slowReports{ManagerClient: p.Manager}
		p.Manager = slow
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { _ = f.Run(ctx) })
		wg.Go(func() { _ = p.Run(ctx) })
		defer wg.Wait()
		defer cancel()

		time.Sleep(entries*2*time.Millisecond + 10*time.Millisecond)
		synctest.Wait()
		manager.look(func() {
			if n := slow.count.Load(); manager.reported != entries || n > 12 {
				t.Errorf("%d results in %d reports", manager.reported, n)
			}
		})
	})
}

// refusing is a manager that refuses all reports while it is away, for a reason that makes the reporter pause long.
type refusing struct {
	replay.ManagerClient
	away *atomic.Bool
}

func (r refusing) Report(ctx context.Context, report *cluster.Report) error {
	if r.away.Load() {
		return cluster.Refuse(cluster.RefusedFenced, "", "replaced")
	}
	return r.ManagerClient.Report(ctx, report)
}

// TestReportWhenManagerIsBack: an operator decides about lost entries by what the node has reported of them, so the
// reporter does not sleep on when a poll is answered again.
func TestReportWhenManagerIsBack(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		var away atomic.Bool
		away.Store(true)
		manager := newManager(3)
		d := startDaemon(t, newReplayer(j, m, "boot", silent()))
		defer d.stop()
		f, p := parts(d.Replayer, &reach{fakeManager: manager, node: "n1", loses: away.Load}, &notes{})
		p.Manager = refusing{p.Manager, &away}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { _ = f.Run(ctx) })
		wg.Go(func() { _ = p.Run(ctx) })
		defer wg.Wait()
		defer cancel()

		time.Sleep(time.Second) // of virtual time
		away.Store(false)
		time.Sleep(10 * time.Second)
		synctest.Wait()
		manager.look(func() {
			if _, reported := manager.status["n1"]; !reported {
				t.Error("the node has not reported")
			}
		})
	})
}
