package wait

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/sys/testenv"
)

func TestSleep(t *testing.T) {
	began := time.Now()
	if err := Sleep(t.Context(), 20*time.Millisecond); err != nil || time.Since(began) < 20*time.Millisecond {
		t.Errorf("slept for %v: %v", time.Since(began), err)
	}
	ended, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("why"))
	for _, d := range []time.Duration{time.Hour, 0, -1} {
		// With no time to wait, either may come first.
		if err := Sleep(ended, d); d > 0 && !errors.Is(err, context.Canceled) {
			t.Errorf("%v after the end of the context: %v", d, err)
		}
	}
}

func TestUntil(t *testing.T) {
	var pauses []time.Duration
	pause := func(took time.Duration) time.Duration { pauses = append(pauses, took); return time.Millisecond }
	calls := 0
	err := Until(t.Context(), pause, func() (bool, error) {
		calls++
		if calls == 2 {
			time.Sleep(20 * time.Millisecond)
		}
		return calls == 4, nil
	})
	if err != nil || calls != 4 || len(pauses) != 3 {
		t.Errorf("%d calls, %d pauses, %v", calls, len(pauses), err)
	}
	if pauses[1] < 20*time.Millisecond {
		t.Errorf("the pauses got %v", pauses)
	}
	failed := errors.New("it failed")
	if err := Until(t.Context(), Every(time.Hour), func() (bool, error) { return false, failed }); err != failed {
		t.Errorf("got %v", err)
	}
	ended, cancel := context.WithCancel(t.Context())
	calls = 0
	err = Until(ended, Every(time.Hour), func() (bool, error) { calls++; cancel(); return false, nil })
	if !errors.Is(err, context.Canceled) || calls != 1 {
		t.Errorf("%d calls, %v", calls, err)
	}
	if err := Until(ended, Every(time.Hour), func() (bool, error) { return true, nil }); err != nil {
		t.Errorf("what is done at the first look is done: %v", err)
	}
}

// TestSteady: the clock for certificates follows the system clock when that is set back, but not ahead.
func TestSteady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock testenv.Clock
		var steady Steady
		steady.At(clock.Now())
		for _, tt := range []struct{ ahead, want time.Duration }{{0, 0}, {80 * 24 * time.Hour, 0}, {-time.Hour, -time.Hour}, {time.Hour, 0}} {
			clock.Set(tt.ahead)
			time.Sleep(time.Minute)
			if got := time.Until(steady.At(clock.Now()).Round(0)); got != tt.want {
				t.Errorf("%v ahead: it is %v ahead, want %v", tt.ahead, got, tt.want)
			}
		}
	})
}

func TestSignal(t *testing.T) {
	s := NewSignal()
	for range 3 {
		s.Set()
	}
	<-s
	select {
	case <-s:
		t.Error("three settings were not one")
	default:
	}
	go s.Set()
	<-s
	if received, err := For(t.Context(), s, time.Millisecond); received || err != nil {
		t.Errorf("a signal that is not set: %v, %v", received, err)
	}
	go s.Set()
	if received, err := For(t.Context(), s, time.Hour); !received || err != nil {
		t.Errorf("a signal that is set: %v, %v", received, err)
	}
}

const (
	ms = time.Millisecond
	s  = time.Second
)

func TestPause(t *testing.T) {
	for _, tt := range []struct {
		name  string
		tries Backoff
		took  time.Duration
		want  time.Duration // before jitter
	}{
		{"the first", Backoff{200 * ms, 5 * s, 1}, 0, 200 * ms},
		{"none, which is as the first", Backoff{200 * ms, 5 * s, 0}, 0, 200 * ms},
		{"the second", Backoff{200 * ms, 5 * s, 2}, 0, 400 * ms},
		{"the fifth", Backoff{200 * ms, 5 * s, 5}, 0, 3200 * ms},
		{"the longest", Backoff{200 * ms, 5 * s, 6}, 0, 5 * s},
		{"for days", Backoff{200 * ms, 5 * s, math.MaxInt}, 0, 5 * s},
		{"a longest of centuries", Backoff{s, math.MaxInt64 / 4, math.MaxInt}, 0, math.MaxInt64 / 4},
		{"always the same", Backoff{30 * s, 30 * s, 9}, 0, 30 * s},
		{"no bounds", Backoff{failures: math.MaxInt}, s, 2 * s},
		{"a quick try changes nothing", Backoff{s, 10 * s, 1}, 499 * ms, s},
		{"a slow one does", Backoff{s, 10 * s, 1}, 2 * s, 4 * s},
		{"beyond the longest too", Backoff{s, 5 * s, 9}, 8 * s, 16 * s},
		{"but not for ever", Backoff{s, 5 * s, 9}, time.Hour, 20 * s},
		{"a clock that was set back", Backoff{s, 5 * s, 1}, -time.Hour, s},
	} {
		if got := tt.tries.pause(tt.took); got != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestJitter(t *testing.T) {
	least, most := time.Hour, time.Duration(0)
	for range 1000 {
		d := Jitter(300 * s)
		least, most = min(least, d), max(most, d)
	}
	if least < 270*s || least > 285*s || most < 315*s || most > 330*s {
		t.Errorf("Jitter(300s) is between %v and %v", least, most)
	}
}

func TestPollInterval(t *testing.T) {
	for _, tt := range []struct{ every, took, want time.Duration }{
		{2 * s, 0, 2 * s},
		{2 * s, s, 2 * s},
		{2 * s, 1100 * ms, 2200 * ms},
		{200 * ms, 3 * s, 6 * s},
		{200 * ms, math.MaxInt64, 20 * s},
		{time.Minute, 50 * s, time.Minute},
	} {
		if got := PollInterval(tt.every, tt.took); got != tt.want {
			t.Errorf("Pace(%v, %v) = %v, want %v", tt.every, tt.took, got, tt.want)
		}
	}
}

func TestBackoff(t *testing.T) {
	tries := Backoff{First: s, Max: 4 * s}
	within := func(what string, got, middle time.Duration) {
		t.Helper()
		if got < middle*4/5 || got > middle*6/5 {
			t.Errorf("%s: %v, want %v ± 20 %%", what, got, middle)
		}
	}
	for round, what := range []string{"at first", "after a success"} {
		if tries.Failing() {
			t.Errorf("%s: it fails before it was tried", what)
		}
		for _, want := range []time.Duration{s, 2 * s, 4 * s, 4 * s} {
			within(what, tries.Failed(0), want)
		}
		if !tries.Failing() {
			t.Errorf("round %d: it does not fail", round)
		}
		tries.Reset()
	}
	seen := map[time.Duration]bool{}
	for range 100 {
		tries.Reset()
		seen[tries.Failed(0)] = true
	}
	if len(seen) < 50 {
		t.Errorf("100 servers that failed together come back at %d moments", len(seen))
	}
}

func TestCalls(t *testing.T) {
	var calls Calls
	release, failed := make(chan struct{}), errors.New("it failed")
	began := time.UnixMilli(7)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	hang := func(context.Context) error { <-release; return nil }
	if since, err := calls.Do(ended, "a", began, time.Millisecond, hang); err != ErrHangs || !since.IsZero() {
		t.Errorf("a call that hangs: %v, %v", since, err)
	}
	if since, err := calls.Do(t.Context(), "a", time.Now(), time.Hour, nil); err != ErrHangs || since != began {
		t.Errorf("the next call: %v, %v", since, err)
	}
	if _, err := calls.Do(t.Context(), "b", began, 0, func(context.Context) error { return failed }); err != failed {
		t.Errorf("another key: %v", err)
	}
	late := func(ctx context.Context) error { <-ctx.Done(); return failed }
	if _, err := calls.Do(ended, "c", began, time.Hour, late); err != failed {
		t.Errorf("a call that returns late: %v", err)
	}
	close(release)
	err := Until(t.Context(), Every(time.Millisecond), func() (bool, error) {
		_, err := calls.Do(t.Context(), "a", began, 0, func(context.Context) error { return nil })
		return err == nil, nil
	})
	if err != nil {
		t.Error(err)
	}
}

// TestSinceGoesOn: what is repeated every hour is repeated an hour after somebody has set the clock, whatever to.
func TestSinceGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dice := rand.New(rand.NewPCG(1, 0))
		var clock testenv.Clock
		saved, last := clock.Now().Round(0), time.Now()
		for range 20_000 {
			time.Sleep(time.Minute)
			if dice.IntN(100) == 0 {
				clock.Set(time.Duration(dice.Int64N(int64(200*24*time.Hour))) - 100*24*time.Hour)
				last = time.Now()
			}
			if Since(saved, clock.Now()) >= time.Hour {
				saved, last = clock.Now().Round(0), time.Now()
			}
			if late := time.Since(last); late > time.Hour+clockError+time.Minute {
				t.Fatalf("it was not repeated for %v, and the last time was %v ahead", late, saved.Sub(clock.Now()))
			}
		}
	})
}

func TestSince(t *testing.T) {
	now := time.Now()
	for ago, want := range map[time.Duration]time.Duration{time.Hour: time.Hour, 0: 0, -time.Second: 0, -time.Minute: 0, -time.Hour: Long} {
		if got := Since(now.Add(-ago).Round(0), now.Round(0)); got != want {
			t.Errorf("%v ago: %v", ago, got)
		}
	}
}

func TestBetween(t *testing.T) {
	now := time.Now().Round(0)
	for _, test := range []struct{ a, b, want time.Duration }{ // a and b: after now
		{-3 * time.Hour, -time.Hour, 2 * time.Hour},
		{-time.Hour, -3 * time.Hour, 0},
		{2 * time.Hour, 0, Long}, // the clock was set back between them
		{0, 2 * time.Hour, 0},
		{time.Hour, 2 * time.Hour, 0}, // after both
	} {
		if got := Between(now.Add(test.a), now.Add(test.b), now); got != test.want {
			t.Errorf("%+v: %v", test, got)
		}
	}
}

func TestMonotonic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock testenv.Clock
		due := Monotonic(clock.Now().Add(5*time.Minute).Round(0), clock.Now())
		clock.Set(-time.Hour)
		time.Sleep(time.Minute)
		if left := due.Sub(clock.Now()); left != 4*time.Minute {
			t.Errorf("due in %v", left)
		}
	})
}

func TestLeft(t *testing.T) {
	now := time.Now().Round(0)
	for after, want := range map[time.Duration]time.Duration{-time.Hour: 0, 0: 0, time.Second: time.Second, time.Hour: time.Hour, 2 * time.Hour: 0} {
		if got := Left(now.Add(after), time.Hour, now); got != want {
			t.Errorf("an end in %v: %v left", after, got)
		}
	}
}

func TestOrderOfMoments(t *testing.T) {
	now := time.Now().Round(0)
	want := []time.Duration{time.Second, 0, -time.Minute, -time.Hour, 3 * time.Hour, 2 * time.Hour}
	got := slices.Sorted(slices.Values(want))
	slices.SortFunc(got, func(a, b time.Duration) int { return NewestFirst(now.Add(a), now.Add(b), now) })
	if !slices.Equal(got, want) {
		t.Errorf("the order is %v", got)
	}
	old, ahead := now.Add(-time.Hour), now.Add(time.Hour)
	if !SurelyLater(now, old, now) || SurelyLater(old, now, now) || SurelyLater(ahead, now, now) || SurelyLater(now, ahead, now) {
		t.Error("only now is surely later than an hour ago")
	}
}

// TestSoon: the pauses grow up to the longest, and the end of the context ends the shortest too.
func TestSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, last, calls := time.Now(), time.Now(), 0
		var pause time.Duration
		err := Soon(t.Context(), time.Second, func() (bool, error) {
			calls++
			pause, last = time.Since(last), time.Now()
			return time.Since(began) > time.Minute, nil
		})
		if err != nil || pause != time.Second || calls < 200 || calls > 250 {
			t.Errorf("%d calls, the last after %v: %v", calls, pause, err)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		calls = 0
		if err := Soon(ended, time.Second, func() (bool, error) { calls++; return false, nil }); err != context.Canceled || calls != 1 {
			t.Errorf("after the end: %d calls, %v", calls, err)
		}
	})
}
