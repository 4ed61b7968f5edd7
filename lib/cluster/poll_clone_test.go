package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cluster"
)

// clone returns another server with the certificate of s.
func (l *lab) clone(s *server) *server {
	l.hosts++
	return &server{id: s.id, instance: "clone", remote: addr(l.hosts + 10)}
}

// hintClone is the hint for a copy of a server.
const hintClone = "if this server is a clone, remove the copied setup with iwx-cluster-setup reset --local, then join with a new token"

// TestClone: the first server proves in time that it is alive, and keeps its place.
func TestClone(t *testing.T) {
	for name, alive := range map[string]func(l *lab, s *server) error{
		"by polling": func(l *lab, s *server) error {
			_, err := l.pollAt(l.t.Context(), s, l.head(), 0)
			return err
		},
		"by taking a large answer": func(l *lab, s *server) error {
			l.NoteProgress(s.id, addr(99)) // a transfer to another address does not count
			l.NoteProgress(s.id, s.remote)
			return nil
		},
		"by reporting": func(l *lab, s *server) error {
			return l.Report(l.t.Context(), s.id, s.remote, &cluster.Report{Instance: s.instance})
		},
	} {
		t.Run(name, func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) {
				s := l.joined("web1")
				clone := l.clone(s)
				incumbent := l.park(t.Context(), s, time.Minute)
				newcomer := l.park(t.Context(), clone, time.Minute)
				if !incumbent.done.Load() || incumbent.err != nil || !incumbent.answer.Again || newcomer.done.Load() {
					t.Fatalf("incumbent: %+v, newcomer: %+v", incumbent, newcomer)
				}
				time.Sleep(2*time.Second - time.Millisecond)
				must(t, alive(l, s))
				synctest.Wait()
				at := stamped()
				refused(t, newcomer.err, cluster.RefusedClone, fmt.Sprintf("another server, at %s, is using this node's certificate", s.remote), hintClone)
				want := fmt.Sprintf("at %s, a second server (%s) used this node's certificate and was rejected", at, clone.remote)
				if got := l.node(s).Refused; got != want {
					t.Errorf("noted %q, want %q", got, want)
				}
				if !strings.Contains(l.log.String(), `msg="a second server is using a node's certificate" node=web1`) {
					t.Errorf("log: %s", l.log)
				}
			})
		})
	}
}

// TestCloneOfBusy: the first server also keeps its place between two polls.
func TestCloneOfBusy(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		clone := l.clone(s)
		clone.remote = s.remote             // even from the same address
		l.park(t.Context(), s, time.Minute) // this poll gets an answer
		must(t, l.store.Pause(t.Context(), []string{s.id}, true))
		l.refresh()
		synctest.Wait()
		must(t, l.store.Pause(t.Context(), []string{s.id}, false))
		l.refresh()
		time.Sleep(time.Second) // while it runs a command, or waits after an error
		newcomer := l.park(t.Context(), clone, time.Minute)
		time.Sleep(time.Second)
		p := l.park(t.Context(), s, time.Minute)
		if p.done.Load() {
			t.Errorf("the incumbent lost its place: %+v, %v", p.answer, p.err)
		}
		refused(t, newcomer.err, cluster.RefusedClone, fmt.Sprintf("another server, at %s, is using this node's certificate", s.remote), hintClone)
	})
}

// TestCloneOfSilent: if a server has lost its network, and continues at another address, it gets
// its place back there.
func TestCloneOfSilent(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		moved := l.clone(s)
		l.park(t.Context(), s, time.Minute) // and does not poll again
		newcomer := l.park(t.Context(), moved, time.Minute)
		time.Sleep(2*time.Second - time.Millisecond)
		synctest.Wait()
		if newcomer.done.Load() {
			t.Fatalf("the incumbent has two seconds: %+v, %v", newcomer.answer, newcomer.err)
		}
		time.Sleep(time.Millisecond)
		synctest.Wait()
		if newcomer.done.Load() {
			t.Fatalf("the newcomer: %+v, %v", newcomer.answer, newcomer.err)
		}
		// The former one polls again, and is refused now.
		late := l.park(t.Context(), s, time.Minute)
		_, err := l.pollAt(t.Context(), moved, l.head(), 0)
		must(t, err)
		synctest.Wait()
		refused(t, late.err, cluster.RefusedClone, fmt.Sprintf("another server, at %s, is using this node's certificate", moved.remote), hintClone)
	})
}

// TestRebootIsNoClone: after a power cut, the new daemon polls and reports while the poll of the former one is
// open. Its first request must not count as a sign of life of that one.
func TestRebootIsNoClone(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		rebooted := l.clone(s)
		rebooted.remote = s.remote
		l.park(t.Context(), s, time.Minute) // and does not poll again
		l.park(t.Context(), rebooted, time.Minute)
		time.Sleep(time.Second)
		must(t, l.Report(t.Context(), s.id, s.remote, &cluster.Report{Instance: rebooted.instance}))
		if refused := l.node(s).Refused; refused != "" {
			t.Errorf("noted %q", refused)
		}
	})
}

// TestCloneDoesNotCount: a transfer to a clone does not prove that the first server is alive.
func TestCloneDoesNotCount(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		clone := l.clone(s)
		l.park(t.Context(), s, time.Minute)
		newcomer := l.park(t.Context(), clone, time.Minute)
		l.NoteProgress(s.id, clone.remote)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if newcomer.done.Load() {
			t.Errorf("the newcomer: %+v, %v", newcomer.answer, newcomer.err)
		}
	})
}

// TestCloneGivesUp: a second server that stops waiting changes nothing.
func TestCloneGivesUp(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.park(t.Context(), s, time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		newcomer := l.park(ctx, l.clone(s), time.Minute)
		time.Sleep(time.Minute)
		synctest.Wait()
		if newcomer.err != context.DeadlineExceeded {
			t.Errorf("newcomer: %v", newcomer.err)
		}
		if p := l.park(t.Context(), s, time.Minute); p.done.Load() {
			t.Errorf("the incumbent: %+v, %v", p.answer, p.err)
		}
	})
}

// TestRestart: a restarted daemon on the same server does not wait for its former connection.
func TestRestart(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		ctx, cancel := context.WithCancel(t.Context())
		l.park(ctx, s, time.Minute)
		cancel() // its connections are closed
		synctest.Wait()
		begun := time.Now()
		s.instance = "restarted"
		_, err := l.pollAt(t.Context(), s, l.head(), 0)
		if err != nil || time.Since(begun) != 0 {
			t.Errorf("after %s: %v", time.Since(begun), err)
		}
	})
}

// TestMoved: a node that has been silent for a while can connect from any address.
func TestMoved(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.park(t.Context(), s, time.Second)
		time.Sleep(3 * time.Second)
		begun := time.Now()
		_, err := l.pollAt(t.Context(), l.clone(s), l.head(), 0)
		if err != nil || time.Since(begun) != 0 {
			t.Errorf("after %s: %v", time.Since(begun), err)
		}
	})
}

// TestCloneAsksTwice: while the first server proves that it is alive, a second request of the clone
// is refused too, even from the same address.
func TestCloneAsksTwice(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		clone := l.clone(s)
		clone.remote = s.remote
		incumbent := l.park(t.Context(), s, time.Minute)
		first := l.park(t.Context(), clone, time.Minute)
		second := l.park(t.Context(), clone, 0)
		if !incumbent.done.Load() || second.done.Load() {
			t.Fatalf("incumbent: %+v, the second request: %+v", incumbent, second)
		}
		must(t, l.Report(t.Context(), s.id, s.remote, &cluster.Report{Instance: s.instance}))
		synctest.Wait()
		for _, p := range []*parked{first, second} {
			refused(t, p.err, cluster.RefusedClone, fmt.Sprintf("another server, at %s, is using this node's certificate", s.remote), hintClone)
		}
	})
}
