package health

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// atOwnLevel returns the times at which a target was probed at its own level,
// from since on.
func (w *world) atOwnLevel(since time.Time, id string) (list []time.Time) {
	for _, q := range w.since(since, id) {
		if q.level != Connect {
			list = append(list, q.at)
		}
	}
	return list
}

// TestCheckerSlowsDown: a service whose answers take longer than its interval
// is probed for at most a third of the time.
func TestCheckerSlowsDown(t *testing.T) {
	for _, tt := range []struct {
		name  string
		reply reply
		least time.Duration // between the starts of two probes
	}{
		{"a quick one", reply{takes: 100 * time.Millisecond}, 2 * time.Second},
		{"a slow page", reply{takes: 1500 * time.Millisecond}, 4500 * time.Millisecond},
		{"a wrong answer that takes long", reply{word: Failed, takes: 1500 * time.Millisecond}, 5100 * time.Millisecond},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.answer(tt.reply, "web1/http")
			w.Set(targets("web1/http"), nil)
			began := settle(time.Minute)
			settle(10 * time.Minute)
			asked := w.atOwnLevel(began, "web1/http")
			for i := 1; i < len(asked); i++ {
				if gap := asked[i].Sub(asked[i-1]); gap < tt.least {
					t.Errorf("%s: asked again after %v, and %v are the least", tt.name, gap, tt.least)
				}
			}
			if len(asked) < 20 {
				t.Errorf("%s: asked %d times in 10 min", tt.name, len(asked))
			}
		})
	}
}

// TestCheckerSilence: how often a silent target that is down is probed, and what
// ends the waits.
func TestCheckerSilence(t *testing.T) {
	for _, tt := range []struct {
		name string
		do   func(*world)
		back time.Duration // at most, after it works again
	}{
		{"nothing", func(*world) {}, 13 * time.Second},
		{"its server has news", func(w *world) { w.Recheck("web1") }, time.Second},
		{"its server reports a result", func(w *world) { w.Submit("web1/http", Result{Outcome: OK}) }, time.Second},
		{"it accepts again", func(w *world) { w.SetStalled("web1", nil, time.Time{}) }, time.Second},
		{"another service of the server is back", func(w *world) { w.answer(reply{}, "web1/imap"); settle(6 * time.Second) }, time.Second},
		{"its settings change", func(w *world) {
			list := targets("web1/http", "web1/imap")
			list[0].Check.Path = "/health"
			w.Set(list, nil)
		}, time.Second},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			silent := reply{word: TimedOut, takes: 2 * time.Second}
			w.answer(silent, "web1/http")
			w.answer(reply{word: Failed}, "web1/imap")
			w.Set(targets("web1/http", "web1/imap"), nil)
			settle(10 * time.Second)
			if tt.name == "it accepts again" {
				w.SetStalled("web1", []string{"web1/http"}, time.Now().Add(time.Hour))
			}
			began := settle(time.Minute)
			settle(10 * time.Minute)
			if n := len(w.atOwnLevel(began, "web1/http")); n < 40 || n > 80 {
				t.Errorf("%s: asked %d times in 10 min", tt.name, n)
			}
			if n := len(w.atOwnLevel(began, "web1/imap")); n < 590 {
				t.Errorf("%s: what fails at once was asked %d times in 10 min", tt.name, n)
			}
			// Start right after a probe that still got the old answer.
			for len(w.atOwnLevel(time.Now().Add(-10*time.Millisecond), "web1/http")) == 0 {
				settle(10 * time.Millisecond)
			}
			settle(2100 * time.Millisecond)
			w.answer(reply{}, "web1/http")
			tt.do(w)
			settle(tt.back)
			if v := w.Verdicts()["web1/http"]; v.State == Down {
				t.Errorf("%s: still down after %v, asked at %v", tt.name, tt.back, w.atOwnLevel(time.Now().Add(-tt.back), "web1/http"))
			}
		})
	}
}

// server is one processor for several services: each session uses its time, one after the other,
// even if no client waits for the answer any more.
type server struct {
	mu    sync.Mutex
	costs time.Duration // of a session
	free  time.Time     // when all its sessions are done
	spent time.Duration
}

func (s *server) probe(ctx context.Context, t Target) Result {
	if t.Check.Level == Connect {
		return Result{Outcome: OK, At: time.Now()} // by its kernel
	}
	began := time.Now()
	s.mu.Lock()
	s.free = later(s.free, began).Add(s.costs)
	s.spent += s.costs
	takes, word := s.free.Sub(began), OK
	s.mu.Unlock()
	if limit := t.Check.WithDefaults().Timeout; takes > limit {
		takes, word = limit, TimedOut
	}
	timer := time.NewTimer(takes)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return Result{Outcome: word, At: time.Now(), Took: time.Since(began)}
}

// TestCheckerOverload: a server has so little processor time that no session of its eight services
// ends in time. The checks must not keep it in that state: when it has all its time again, its
// services are up within a minute.
func TestCheckerOverload(t *testing.T) {
	for _, starved := range []time.Duration{400 * time.Millisecond, 2500 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s := &server{costs: 20 * time.Millisecond}
			c := &Checker{Probe: s.probe, Now: time.Now, Log: slog.New(slog.DiscardHandler), Changed: func(string, Verdict, Verdict) {}}
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() { ended <- c.Run(ctx) }()
			c.Set(targets("web1/http", "web1/https", "web1/smtp", "web1/submission", "web1/pop3", "web1/pop3s", "web1/imap", "web1/imaps"), nil)
			up := func() (n int) {
				for _, v := range c.Verdicts() {
					if v.State != Down {
						n++
					}
				}
				return n
			}
			cost := func(d time.Duration) {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.costs, s.free, s.spent = d, time.Time{}, 0
			}
			settle(2 * time.Minute)
			if up() != 8 {
				t.Fatalf("%d services are up while nothing is wrong", up())
			}
			for range 3 {
				cost(starved)
				settle(10 * time.Minute)
				s.mu.Lock()
				if s.spent > 10*time.Minute {
					t.Errorf("a session takes %v: the checks want %v of 10 min", starved, s.spent)
				}
				s.mu.Unlock()
				cost(20 * time.Millisecond)
				settle(time.Minute)
				if up() != 8 {
					t.Errorf("a session took %v: %d services of 8 are up a minute after", starved, up())
				}
			}
			cancel()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
	}
}

// The servers of a small cluster are probed at the same moments.
func TestCheckerWakesTogether(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(targets("web1/http", "web2/http", "web3/http"), nil)
		begin := settle(time.Minute)
		settle(10*time.Second - 1)
		moments := map[time.Duration]bool{}
		for _, q := range w.since(begin, "") {
			moments[q.at.Sub(begin)] = true
		}
		if len(moments) != 20 {
			t.Errorf("probes began at %d moments in 10 s, want 20", len(moments))
		}
	})
}
