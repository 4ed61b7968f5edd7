package health

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// liars are services that seem to hang and do not. Each function returns how long an answer takes
// at a time after the start, and whether the server reports that no connection is accepted.
func liars() map[string]func(time.Duration) (takes time.Duration, stalled bool) {
	const soon, slow = 5 * time.Millisecond, 1900 * time.Millisecond
	random := rand.New(rand.NewPCG(1, 2))
	return map[string]func(time.Duration) (time.Duration, bool){
		"1.5 s, always": func(time.Duration) (time.Duration, bool) { return 1500 * time.Millisecond, false },
		"1.9 s, always": func(time.Duration) (time.Duration, bool) { return slow, false },
		"1.9 s, always, by one process that then accepts nothing": func(time.Duration) (time.Duration, bool) {
			return slow, true
		},
		"1.9 s, from the third minute on": func(since time.Duration) (time.Duration, bool) {
			if since < 3*time.Minute {
				return soon, false
			}
			return slow, false
		},
		"1.9 s, now and then": func(since time.Duration) (time.Duration, bool) {
			if int(since.Seconds())%20 < 18 {
				return soon, false
			}
			return slow, false
		},
		"up to 2 s, at random, and stalled with it": func(time.Duration) (time.Duration, bool) {
			takes := time.Duration(random.ExpFloat64() * float64(150*time.Millisecond))
			return min(takes, slow), takes > 600*time.Millisecond
		},
		"soon, though a queue looks stalled": func(time.Duration) (time.Duration, bool) { return soon, true },
		"300 ms from the third minute on, and a queue that looks stalled": func(since time.Duration) (time.Duration, bool) {
			if since < 3*time.Minute {
				return soon, false
			}
			return 300 * time.Millisecond, true
		},
	}
}

// A slow service that answers is never removed, and is not probed much more often than others.
func TestCheckerKeepsSlowServices(t *testing.T) {
	for name, liar := range liars() {
		for _, fall := range []int{1, 2, 3} {
			inWorld(t, func(t *testing.T, w *world) {
				one := target("web1/http")
				one.Check.Fall = fall
				begin := time.Now()
				w.Set([]Target{one}, nil)
				for time.Since(begin) < 10*time.Minute {
					takes, stalled := liar(time.Since(begin))
					w.answer(reply{takes: takes, connect: OK}, one.ID)
					var ids []string
					if stalled {
						ids = []string{one.ID}
					}
					w.SetStalled("web1", ids, time.Now().Add(20*time.Second))
					settle(200 * time.Millisecond)
				}
				for _, c := range w.reported() {
					if c.is.State == Down {
						t.Errorf("%s, fall %d: out after %v: %s", name, fall, c.at.Sub(begin), c.is.Last.Reason)
					}
				}
				if n := count(w.since(begin, one.ID), Speak); n > 700 {
					t.Errorf("%s, fall %d: asked %d times in ten minutes", name, fall, n)
				}
			})
		}
	}
}

// hung returns the longest time until web1/http is removed after it begins to hang, at any time of
// its interval. Its answers took takes before. reported is the time until its server reports the
// hang; 0 means never.
func hung(t *testing.T, check Check, takes, reported time.Duration) (most time.Duration) {
	t.Helper()
	for n := range 50 {
		inWorld(t, func(t *testing.T, w *world) {
			one := target("web1/http")
			one.Check = check
			w.answer(reply{takes: takes}, one.ID)
			w.Set([]Target{one}, nil)
			at := settle(70*time.Second + time.Duration(n)*41*time.Millisecond)
			w.answer(reply{word: TimedOut, takes: check.WithDefaults().Timeout, connect: OK}, one.ID)
			if reported > 0 {
				settle(reported)
				w.SetStalled("web1", []string{one.ID}, time.Now().Add(20*time.Second))
			}
			settle(30 * time.Second)
			i := slices.IndexFunc(w.reported(), func(c change) bool { return c.is.State == Down })
			if i < 0 {
				t.Fatal("it is not out")
			}
			most = max(most, w.reported()[i].at.Sub(at))
		})
	}
	return most
}

// Up to Fall unanswered probes overlap. If its server also reports that the service hangs, no probe
// waits for the whole Timeout.
func TestCheckerFindsHang(t *testing.T) {
	const soon = 3 * time.Millisecond
	for _, tt := range []struct {
		fall                    int
		takes, reported, within time.Duration
	}{
		{1, soon, 0, 4100 * time.Millisecond},
		{2, soon, 0, 4300 * time.Millisecond},
		{5, soon, 0, 4600 * time.Millisecond},
		{1, soon, 600 * time.Millisecond, 1050 * time.Millisecond},
		{2, soon, 600 * time.Millisecond, 1150 * time.Millisecond},
		{3, soon, 600 * time.Millisecond, 1250 * time.Millisecond},
		{2, 500 * time.Millisecond, 600 * time.Millisecond, 2250 * time.Millisecond},
	} {
		most := hung(t, Check{Kind: HTTP, Fall: tt.fall}, tt.takes, tt.reported)
		t.Logf("fall %d, answers took %v, reported after %v: found within %v", tt.fall, tt.takes, tt.reported, most)
		if most > tt.within {
			t.Errorf("fall %d, answers took %v, reported after %v: found after %v", tt.fall, tt.takes, tt.reported, most)
		}
	}
}

// Additional probes end when the service is removed, and there are never more than Fall.
func TestCheckerLimitsAdditionalProbes(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(targets("web1/http"), nil)
		at := settle(time.Minute + 10*time.Millisecond)
		w.answer(reply{word: TimedOut, takes: 2 * time.Second, connect: OK}, "web1/http")
		for len(w.reported()) < 2 {
			settle(time.Millisecond)
		}
		before := slices.DeleteFunc(w.since(at, "web1/http"), func(q question) bool { return !q.at.Before(w.reported()[1].at) })
		if n := count(before, Speak); n != Defaults(HTTP).Fall {
			t.Errorf("asked %d times: %v", n, before)
		}
	})
}

// An unanswered probe does not count if a later one was answered: failures have to be in a row.
func TestCheckerIgnoresOvertakenProbe(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(targets("web1/http"), nil)
		settle(time.Minute)
		w.answer(reply{word: TimedOut, takes: 2 * time.Second, connect: OK}, "web1/http")
		for at := time.Now(); len(w.since(at, "web1/http")) == 0 || count(w.since(at, "web1/http"), Speak) == 0; {
			settle(time.Millisecond)
		}
		w.answer(reply{}, "web1/http")
		settle(2100 * time.Millisecond) // the hanging probe has ended, and the additional one was answered
		if v := w.Verdicts()["web1/http"]; v.Fails != 0 || v.State != Up {
			t.Errorf("%+v", v)
		}
	})
}

// A report of a stall that is not repeated is valid for a limited time.
func TestCheckerStallEnds(t *testing.T) {
	for name, end := range map[string]func(*world){
		"reported":  func(w *world) { w.SetStalled("web1", nil, time.Time{}) },
		"forgotten": func(*world) { settle(time.Second) },
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.Set(targets("web1/http"), nil)
			settle(time.Minute)
			w.SetStalled("web1", []string{"web1/http"}, time.Now().Add(time.Second))
			w.SetStalled("web2", nil, time.Time{})
			settle(0)
			end(w)
			w.answer(reply{takes: 1900 * time.Millisecond}, "web1/http")
			settle(time.Minute)
			if changes := w.reported(); len(changes) != 1 {
				t.Errorf("%s: %+v", name, changes[1:])
			}
		})
	}
}

// A probe that was given up has a reason of its own.
func TestCheckerGivesUp(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(targets("web1/http"), nil)
		settle(time.Minute + 10*time.Second)
		w.answer(reply{word: TimedOut, takes: time.Hour, connect: OK}, "web1/http")
		w.SetStalled("web1", []string{"web1/http"}, time.Now().Add(20*time.Second))
		settle(time.Second)
		v := w.Verdicts()["web1/http"]
		if v.State != Down || v.Hard || v.Last.Reason != "no answer within 400 ms, and it is not accepting connections" {
			t.Errorf("%+v", v)
		}
		w.answer(reply{}, "web1/http")
		w.SetStalled("web1", nil, time.Time{})
		settle(1500 * time.Millisecond)
		if v := w.Verdicts()["web1/http"]; v.State != Starting {
			t.Errorf("when it goes on: %+v", v)
		}
		if strings.Contains(w.log.String(), "was interrupted") {
			t.Error(w.log.String())
		}
	})
}

func TestLatency(t *testing.T) {
	c := Defaults(HTTP)
	var u latency
	if u.late(c) != minLate || u.stalledTimeout(c) != c.Timeout {
		t.Errorf("unknown: late after %v, given up after %v", u.late(c), u.stalledTimeout(c))
	}
	for range enoughAsks {
		u.add(10 * time.Millisecond)
	}
	if u.late(c) != minLate || u.stalledTimeout(c) != minHurry {
		t.Errorf("10 ms: late after %v, given up after %v", u.late(c), u.stalledTimeout(c))
	}
	u.add(300 * time.Millisecond)
	if u.late(c) != 1200*time.Millisecond || u.stalledTimeout(c) != 600*time.Millisecond {
		t.Errorf("300 ms: late after %v, given up after %v", u.late(c), u.stalledTimeout(c))
	}
	u.add(1900 * time.Millisecond)
	for range 120 { // four minutes of HTTP
		u.add(10 * time.Millisecond)
	}
	if u.stalledTimeout(c) != c.Timeout {
		t.Errorf("1.9 s, four minutes ago: given up after %v", u.stalledTimeout(c))
	}
}
