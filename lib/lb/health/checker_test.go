package health

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/sys/testenv"
)

// world has the servers of a test with their answers, and records the probes.
type world struct {
	*Checker
	log bytes.Buffer

	mu      sync.Mutex
	answers map[string]reply // by target; the default is OK
	asked   []question
	changes []change
}

type reply struct {
	word    Outcome
	reason  string
	takes   time.Duration
	connect Outcome // the result at level Connect, if it differs from word
	panics  bool
}

type question struct {
	id    string
	level Level
	at    time.Time
}

type change struct {
	id      string
	was, is Verdict
	at      time.Time
}

// inWorld runs a test in virtual time, with a running checker.
func inWorld(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{answers: map[string]reply{}}
		w.Checker = &Checker{Probe: w.probe, Now: time.Now, Log: slog.New(slog.NewTextHandler(&w.log, nil)), Changed: w.changed}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- w.Run(ctx) }()
		test(t, w)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func (w *world) probe(ctx context.Context, t Target) Result {
	w.mu.Lock()
	w.asked = append(w.asked, question{t.ID, t.Check.Level, time.Now()})
	a := w.answers[t.ID]
	w.mu.Unlock()
	if a.panics {
		panic("no such answer")
	}
	if t.Check.Level == Connect && a.connect != "" {
		a.word, a.takes = a.connect, 0
	}
	if a.takes > 0 { // no timer for 0: two timers that are due at once in a bubble crash the race detector of Go 1.26
		timer := time.NewTimer(a.takes)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return Result{Outcome: TimedOut, Reason: "cut short", At: time.Now()}
		}
	}
	if a.word == "" {
		a.word = OK
	}
	return Result{Outcome: a.word, Reason: a.reason, At: time.Now(), Took: a.takes}
}

func (w *world) changed(id string, was, is Verdict) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if is.Last.Reason == "panic here" {
		panic("no such change")
	}
	w.changes = append(w.changes, change{id, was, is, time.Now()})
}

// reported returns the changes so far.
func (w *world) reported() []change {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.changes)
}

func (w *world) answer(a reply, ids ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range ids {
		w.answers[id] = a
	}
}

// since returns the probes of a target (of all: "") since a time.
func (w *world) since(at time.Time, id string) (list []question) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, q := range w.asked {
		if !q.at.Before(at) && (id == "" || q.id == id) {
			list = append(list, q)
		}
	}
	return list
}

// settle lets virtual time pass until nothing changes any more, and returns the time.
func settle(d time.Duration) time.Time {
	time.Sleep(d) // in a bubble: no time passes outside
	synctest.Wait()
	return time.Now()
}

// target returns the target with an ID such as "web1/http".
func target(id string) Target {
	host, kind, _ := strings.Cut(id, "/")
	return Target{ID: id, Host: host, Name: host + " " + kind, Addr: netip.MustParseAddrPort("192.0.2.1:80"), Check: Check{Kind: Kind(kind)}}
}

func targets(ids ...string) (list []Target) {
	for _, id := range ids {
		list = append(list, target(id))
	}
	return list
}

// cluster returns the targets of this many hosts, each with eight services.
func cluster(hosts int) (list []Target) {
	for n := range hosts {
		for _, kind := range []Kind{HTTP, HTTPS, SMTP, Submission, POP3, POP3S, IMAP, IMAPS} {
			list = append(list, target(fmt.Sprintf("web%d/%s", n, kind)))
		}
	}
	return list
}

func count(list []question, level Level) (n int) {
	for _, q := range list {
		if q.level == level {
			n++
		}
	}
	return n
}

func TestCheckerIntervals(t *testing.T) {
	for _, tt := range []struct {
		kind                  Kind
		connects, speaks, tls int // in a minute
	}{
		{TCP, 120, 0, 0}, {HTTP, 90, 30, 0}, {HTTPS, 90, 29, 1}, {IMAP, 108, 12, 0},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			id := "web1/" + string(tt.kind)
			w.Set(targets(id), nil)
			begin := settle(10 * time.Second)
			settle(time.Minute - time.Nanosecond)
			asked := w.since(begin, id)
			got := [3]int{count(asked, Connect), count(asked, Speak), count(asked, Certificate)}
			if got != [3]int{tt.connects, tt.speaks, tt.tls} {
				t.Errorf("%s: probes by level (connect, protocol, certificate): %v", tt.kind, got)
			}
		})
	}
}

// Many targets are probed soon after the start, and then evenly spread.
func TestCheckerSpreads(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(cluster(50), nil)
		begin := settle(firstSpread)
		for id, v := range w.Verdicts() {
			if v.State != Up {
				t.Fatalf("%s is %s after %v", id, v.State, firstSpread)
			}
		}
		settle(time.Minute)
		var each [60 * 20]int
		var speaks [120]int // 110 a second
		perHost := map[string]time.Time{}
		for _, q := range w.since(begin, "") {
			if n := int(q.at.Sub(begin) / (50 * time.Millisecond)); n < len(each) {
				each[n]++
			}
			if n := int(q.at.Sub(begin) / connectInterval); n < len(speaks) && q.level != Connect {
				speaks[n]++
			}
			host, _, _ := strings.Cut(q.id, "/")
			if last, ok := perHost[host]; ok && q.at.Sub(last) > 150*time.Millisecond {
				t.Fatalf("%s was not asked for %v", host, q.at.Sub(last))
			}
			perHost[host] = q.at
		}
		for n, spoken := range speaks {
			if spoken < 35 || spoken > 75 {
				t.Errorf("in the half second after %v: %d were spoken to", time.Duration(n)*connectInterval, spoken)
			}
		}
		for n, asked := range each {
			if asked < 25 || asked > 55 { // 800 a second are 40
				t.Errorf("in the 50 ms after %v: %d probes", time.Duration(n)*50*time.Millisecond, asked)
			}
		}
	})
}

func TestCheckerSlowDelaysNoOther(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.answer(reply{word: TimedOut, takes: time.Hour}, "web2/http")
		w.Set(targets("web1/http", "web2/http", "web1/imap"), nil)
		begin := settle(10 * time.Second)
		settle(10*time.Second - 1)
		for _, id := range []string{"web1/http", "web1/imap"} {
			if n := len(w.since(begin, id)); n != 20 {
				t.Errorf("%s: %d probes in 10 s", id, n)
			}
		}
	})
}

// lost returns the longest time for which a target of web1 was Up after it failed. It tries fifty
// times of failure within the longest interval.
func lost(t *testing.T, a reply, until State) (most time.Duration) {
	t.Helper()
	for n := range 50 {
		inWorld(t, func(t *testing.T, w *world) {
			all := cluster(2)
			w.Set(all, nil)
			at := settle(10*time.Second + time.Duration(n)*103*time.Millisecond)
			for _, target := range all[:8] {
				w.answer(a, target.ID)
			}
			settle(20 * time.Second)
			seen := map[string]bool{}
			for _, c := range w.reported() {
				if c.is.State == until && !seen[c.id] {
					seen[c.id] = true
					most = max(most, c.at.Sub(at))
				}
			}
			if len(seen) != 8 {
				t.Errorf("%d are %s", len(seen), until)
			}
		})
	}
	return most
}

func TestCheckerFindsLoss(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	for _, tt := range []struct {
		name string
		reply
		within time.Duration
	}{
		{"refused", reply{word: Refused}, 500 * time.Millisecond},
		{"the server vanishes", reply{word: TimedOut, takes: 250 * time.Millisecond}, 900 * time.Millisecond},
		{"accepted, and no answer", reply{word: TimedOut, takes: 2 * time.Second, connect: OK}, 9 * time.Second},
		{"wrong answers", reply{word: Failed, connect: OK}, 5200 * time.Millisecond},
	} {
		if most := lost(t, tt.reply, Down); most > tt.within {
			t.Errorf("%s: found after %v", tt.name, most)
		} else {
			t.Logf("%s: found within %v", tt.name, most)
		}
	}
}

func TestCheckerFindsReturn(t *testing.T) {
	for _, word := range []Outcome{Refused, TimedOut, Failed} {
		inWorld(t, func(t *testing.T, w *world) {
			w.answer(reply{word: word}, "web1/http", "web1/imap")
			w.Set(targets("web1/http", "web1/imap"), nil)
			at := settle(30 * time.Second)
			w.answer(reply{}, "web1/http", "web1/imap")
			settle(1200 * time.Millisecond)
			for id, v := range w.Verdicts() {
				if v.State != Starting {
					t.Errorf("%s after %s: %s %v later", id, word, v.State, time.Since(at))
				}
			}
		})
	}
}

// If one service of a server no longer answers, all services of this server are probed at once, and
// those of other servers are not.
func TestCheckerProbesHostAfterTimeout(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(targets("web1/imap", "web1/smtp", "web1/pop3", "web2/imap"), nil)
		settle(11 * time.Second)
		w.answer(reply{word: TimedOut}, "web1/imap")
		for len(w.reported()) < 5 { // four are up, then one is down
			settle(time.Millisecond)
		}
		begin := w.reported()[4].at.Add(-110 * time.Millisecond)
		for _, id := range []string{"web1/smtp", "web1/pop3"} {
			if n := count(w.since(begin, id), Speak); n != 1 {
				t.Errorf("%s was probed %d times", id, n)
			}
		}
		if n := count(w.since(begin, "web2/imap"), Speak); n != 0 {
			t.Errorf("web2 was probed %d times", n)
		}
	})
}

func TestCheckerSet(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		since := time.Now().Add(-time.Hour)
		known := map[string]Verdict{"web1/imap": {State: Down, Since: since}, "web9/imap": {State: Up}}
		w.answer(reply{word: Failed}, "web1/imap")
		w.Set(targets("web1/imap", "web2/imap"), known)
		settle(time.Second)
		if v := w.Verdicts(); len(v) != 2 || v["web1/imap"].State != Down || v["web1/imap"].Since != since || v["web2/imap"].State != Up {
			t.Errorf("known: %+v", v)
		}
		w.Set(targets("web1/imap", "web3/imap"), nil)
		at := settle(time.Second)
		if v := w.Verdicts(); len(v) != 2 || v["web1/imap"].Since != since || v["web3/imap"].State != Up {
			t.Errorf("kept: %+v", v)
		}
		settle(time.Minute)
		if n := len(w.since(at, "web2/imap")); n != 0 {
			t.Errorf("probed %d times after it was taken away", n)
		}
	})
}

func TestCheckerSettingsOfATarget(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(targets("web1/imap"), nil)
		at := settle(11 * time.Second)
		changed := target("web1/imap")
		changed.Check.Interval = 200 * time.Millisecond
		w.Set([]Target{changed}, nil)
		settle(10 * time.Second)
		if n := count(w.since(at, "web1/imap"), Speak); n < 49 || n > 52 {
			t.Errorf("%d probes in 10 s, wanted every 200 ms", n)
		}
	})
}

// The result of a running probe is ignored after its target was removed.
func TestCheckerProbeUnderWay(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.answer(reply{word: Refused, takes: time.Minute}, "web1/imap")
		w.Set(targets("web1/imap"), nil)
		settle(time.Second)
		w.Set(nil, nil)
		w.Set(targets("web1/imap"), map[string]Verdict{"web1/imap": {State: Up}})
		settle(30 * time.Second)
		if v := w.Verdicts()["web1/imap"]; v.State != Up || len(w.reported()) != 0 {
			t.Errorf("%+v, %v", v, w.reported())
		}
	})
}

// If this server has no free file descriptors, the state of the targets does not change.
func TestCheckerCannotProbe(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		all := cluster(3)
		w.Set(all, nil)
		settle(11 * time.Second)
		before := len(w.reported())
		for _, target := range all {
			w.answer(reply{word: Unprobed, reason: "too many open files"}, target.ID)
		}
		settle(150 * time.Second)
		if len(w.reported()) != before {
			t.Errorf("changed: %+v", w.reported()[before:])
		}
		if n := strings.Count(w.log.String(), "too many open files"); n != 3 {
			t.Errorf("logged %d times in two and a half minutes", n)
		}
	})
}

// Changes from concurrent probes are reported one after the other, and each begins with the state
// in which the last one ended.
func TestCheckerChangesAreInOrder(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		one := target("web1/http")
		one.Check.Slow, one.Check.Rise = -1, 1
		w.Set([]Target{one}, nil)
		settle(time.Second)
		var group sync.WaitGroup
		for range 8 {
			group.Go(func() {
				for range 50 {
					w.Submit(one.ID, Result{Outcome: Refused})
					w.Submit(one.ID, Result{Outcome: OK})
					time.Sleep(130 * time.Millisecond)
				}
			})
		}
		group.Wait()
		settle(10 * time.Minute)
		changes := w.reported()
		for n, c := range changes[1:] {
			if c.was.State != changes[n].is.State || c.was.Since != changes[n].is.Since {
				t.Fatalf("%+v\nafter %+v", c, changes[n])
			}
		}
		if last := changes[len(changes)-1].is; last.State != Up || len(changes) < 3 {
			t.Errorf("%d changes, the last to %+v", len(changes), last)
		}
	})
}

// An accepted connection does not count as an answer of the service.
func TestCheckerConnectIsNoAnswer(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.answer(reply{word: Unprobed, connect: OK}, "web1/imap")
		w.Set(targets("web1/imap"), nil)
		settle(20 * time.Second)
		if v := w.Verdicts()["web1/imap"]; v.State != Unknown || v.Last.Outcome != "" {
			t.Errorf("%+v", v)
		}
	})
}

// When the checker ends, the running probes do not count as failures.
func TestCheckerEndsWithoutVerdicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{answers: map[string]reply{"web1/imap": {takes: time.Minute}}}
		c := &Checker{Probe: w.probe, Now: time.Now, Log: slog.New(slog.DiscardHandler), Changed: w.changed}
		c.Set(targets("web1/imap"), map[string]Verdict{"web1/imap": {State: Up}})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- c.Run(ctx) }()
		settle(time.Second)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if v := c.Verdicts()["web1/imap"]; v != (Verdict{State: Up}) || len(w.asked) != 2 { // the second probe started because the first is late
			t.Errorf("%+v", v)
		}
	})
}

func TestCheckerLogsChanges(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(targets("web1/imap"), nil)
		settle(time.Second)
		w.answer(reply{word: Failed, reason: "greeted with nonsense"}, "web1/imap")
		settle(time.Minute)
		want := `level=WARN msg="service is down" name="web1 imap" addr=192.0.2.1:80 reason="greeted with nonsense"`
		if log := w.log.String(); !strings.Contains(log, want) || strings.Count(log, "\n") != 2 {
			t.Error(log)
		}
	})
}

// With real probes, a service ends, hangs, and comes back at the same port.
func TestCheckerOverTheNetwork(t *testing.T) {
	t.Parallel()
	states := make(chan Verdict, 100)
	p := Prober{Now: time.Now}
	c := &Checker{Probe: p.Probe, Now: time.Now, Log: slog.New(slog.DiscardHandler), Changed: func(_ string, _, is Verdict) { states <- is }}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- c.Run(ctx) }()
	next := func(state State, reason string) {
		t.Helper()
		select {
		case v := <-states:
			if v.State != state || v.Last.Reason != reason {
				t.Errorf("%s: %q; want %s: %q", v.State, v.Last.Reason, state, reason)
			}
		case <-time.After(testenv.Wait()):
			t.Fatalf("it did not become %s", state)
		}
	}
	at := testenv.FreePort(t, "127.0.0.1")
	l, err := net.Listen("tcp", at.String())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go answer(l, hears("HTTP/1.1 200 OK\r\n\r\n"))
	one := Target{ID: "one", Host: "here", Addr: at, Check: Check{Kind: HTTP, Connect: 3 * time.Second, Timeout: 3 * time.Second}}
	c.Set([]Target{one}, nil)
	next(Up, "")
	l.Close()
	next(Down, "connection refused")
	back, err := net.Listen("tcp", one.Addr.String())
	if err != nil {
		t.Fatal(err)
	}
	defer back.Close()
	hang := make(chan bool)
	go answer(back, func(conn net.Conn) {
		select {
		case <-hang:
			io.Copy(io.Discard, conn)
		default:
			hears("HTTP/1.1 200 OK\r\n\r\n")(conn)
		}
	})
	next(Starting, "")
	close(hang)
	next(Down, "connected, no answer to GET within 3 s")
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// TestCheckerPanics: a panic in a target's check is logged, and the target is checked again later.
// It does not affect the other targets.
func TestCheckerPanics(t *testing.T) {
	const id = "web1/imap"
	spoil := func(w *world, interval time.Duration) {
		w.Checker.mu.Lock()
		defer w.Checker.mu.Unlock()
		w.watches[id].target.Check.Interval = interval
		w.watches[id].probeSoon()
	}
	for _, tt := range []struct {
		name, work string
		begin, end func(w *world)
	}{
		{"probe", `work="probe of web1 imap" panic="internal error: panic: no such answer"`,
			func(w *world) { w.answer(reply{panics: true}, id) }, func(*world) {}},
		{"finding", `work="check of web1 imap" panic="internal error: panic: no such change"`,
			func(w *world) { w.answer(reply{word: Refused, reason: "panic here"}, id) }, func(*world) {}},
		{"plan", `work="monitoring of web1/imap" panic="internal error: panic: runtime error: integer divide by zero"`,
			func(w *world) { spoil(w, 0) }, func(w *world) { spoil(w, 2*time.Second) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				w.Set(cluster(3), nil)
				settle(11 * time.Second)
				before := len(w.reported())
				tt.begin(w)
				settle(10 * time.Second)
				if !strings.Contains(w.log.String(), tt.work) || !strings.Contains(w.log.String(), `stack="iwx/lib/lb/health.`) {
					t.Errorf("the log: %s", w.log.String())
				}
				if len(w.reported()) != before {
					t.Errorf("changed: %+v", w.reported()[before:])
				}
				began := time.Now()
				settle(4 * time.Second)
				if n := len(w.since(began, "web0/imap")); n < 4 {
					t.Errorf("another target was asked %d times in 4 s", n)
				}

				// After that, the checker still detects a failure and a recovery.
				w.answer(reply{word: Refused}, id)
				tt.end(w)
				settle(10 * time.Second)
				w.answer(reply{}, id)
				settle(time.Minute)
				v := w.Verdicts()[id]
				if v.State == Down || v.Last.Outcome != OK || len(w.reported()) < before+2 && tt.name != "finding" {
					t.Errorf("afterwards: %+v, changes %+v", v, w.reported()[before:])
				}
			})
		})
	}
}
