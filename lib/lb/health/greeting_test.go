package health

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os/exec"
	"sync"
	"testing"
	"time"

	"iwx/lib/sys/testenv"
)

// TestBadGreetingIsSeen: a service that begins to send wrong greetings at any moment is removed
// after Fall checks, before the next one would be due.
func TestBadGreetingIsSeen(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	inWorld(t, func(t *testing.T, w *world) {
		list := targets("imap")
		list[0].Check.Kind = IMAP
		w.Set(list, nil)
		check := list[0].Check.WithDefaults()
		for round := range 200 {
			settle(2*time.Minute + rand.N(check.Interval))
			if state := w.Verdicts()["imap"].State; state != Up {
				t.Fatalf("round %d: %s before anything failed", round, state)
			}
			w.answer(reply{word: Failed, reason: `greeted with "* BYE too many connections"`}, "imap")
			began := settle(0)
			for w.Verdicts()["imap"].State == Up {
				settle(10 * time.Millisecond)
			}
			took := time.Since(began)
			if asked := len(w.atOwnLevel(began, "imap")); asked > check.Fall || took > check.Interval+time.Second {
				t.Errorf("round %d: out after %d checks and %v", round, asked, took)
			}
			w.answer(reply{}, "imap")
		}
	})
}

// TestDovecotGreetsBadly makes a real Dovecot speak another protocol at its IMAP port, ten times.
func TestDovecotGreetsBadly(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	p := install(t)
	speak := func(protocol string) {
		p.write(t, "dovecot.conf", testenv.DovecotConfig(`
base_dir = {dir}/run
state_dir = {dir}/run
log_path = {dir}/log
protocols = imap pop3
listen = 127.0.0.1
ssl = no
passdb {
  driver = static
  args = nopassword=y
}
service imap-login {
  inet_listener imap {
    port = 0
  }
}
service pop3-login {
  inet_listener pop3 {
    port = 0
  }
}
service `+protocol+`-login {
  inet_listener `+protocol+` {
    port = {port}
  }
}
`))
		if p.pid == 0 {
			p.start(t, "dovecot", "-F", "-c", "{dir}/dovecot.conf")
		} else if out, err := exec.Command("doveadm", "-c", p.dir+"/dovecot.conf", "reload").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	speak("imap")

	var mu sync.Mutex
	wrong := 0 // answers in this round
	states := make(chan State, 100)
	prober := Prober{Now: time.Now}
	checker := &Checker{
		Now: time.Now, Log: slog.New(slog.DiscardHandler),
		Probe: func(ctx context.Context, t Target) Result {
			r := prober.Probe(ctx, t)
			mu.Lock()
			defer mu.Unlock()
			if r.Outcome == Failed {
				wrong++
			}
			return r
		},
		Changed: func(_ string, _, is Verdict) { states <- is.State },
	}
	check := Check{Kind: IMAP, Interval: 200 * time.Millisecond, Timeout: testenv.Wait(), Connect: testenv.Wait(), Slow: -1}.WithDefaults()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- checker.Run(ctx) }()
	defer func() { cancel(); <-ended }()
	wait := func(want State) {
		t.Helper()
		for deadline := time.After(testenv.Wait()); ; {
			select {
			case state := <-states:
				if state == want {
					return
				}
			case <-deadline:
				t.Fatalf("not %s", want)
			}
		}
	}
	for round := range 10 {
		// Each round has a new target, since a target that fails often has to wait longer before it
		// is added again.
		checker.Set([]Target{{ID: fmt.Sprint("imap", round), Host: "a", Addr: p.addr("127.0.0.1", "port"), Check: check}}, nil)
		wait(Up)
		mu.Lock()
		wrong = 0
		mu.Unlock()
		speak("pop3")
		wait(Down)
		mu.Lock()
		if wrong > check.Fall {
			t.Errorf("round %d: out after %d wrong greetings", round, wrong)
		}
		mu.Unlock()
		speak("imap")
	}
}
