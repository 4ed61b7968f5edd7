package health

import (
	"slices"
	"testing"
	"time"
)

var mailboxPorts = []string{"web1/pop3", "web1/pop3s", "web1/imap", "web1/imaps"}

// learning is longer than the ports need to learn how long their answers take.
const learning = 3 * time.Minute

// shared returns targets that take turns where their checks allow it.
func shared(ids ...string) []Target {
	list := targets(ids...)
	for i, t := range list {
		list[i].Program = t.Check.Program()
	}
	return list
}

func conversations(list []question) []question {
	return slices.DeleteFunc(list, func(q question) bool { return q.level == Connect })
}

func TestPortsTakeTurns(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(shared(mailboxPorts...), nil)
		began := settle(learning + time.Millisecond) // between two probes
		settle(time.Minute)
		all := conversations(w.since(began, ""))
		if len(all) != 12 {
			t.Errorf("%d conversations in a minute, want 12", len(all))
		}
		for i := 1; i < len(all); i++ {
			if gap := all[i].at.Sub(all[i-1].at); gap > 5*time.Second+connectInterval {
				t.Errorf("no conversation for %v", gap)
			}
		}
		for _, id := range mailboxPorts {
			probes := w.since(began, id)
			if connects := count(probes, Connect); connects != 117 || len(probes)-connects != 3 {
				t.Errorf("%s: %d probes, %d of them at level connect", id, len(probes), connects)
			}
		}
	})
}

func TestFailedProgramLosesAllPorts(t *testing.T) {
	for name, fault := range map[string]reply{
		"hangs":   {word: TimedOut, takes: 2 * time.Second, connect: OK},
		"refuses": {word: Failed, connect: OK},
	} {
		t.Run(name, func(t *testing.T) {
			for offset := time.Duration(0); offset < 20*time.Second; offset += 700 * time.Millisecond {
				inWorld(t, func(t *testing.T, w *world) {
					w.Set(shared(mailboxPorts...), nil)
					settle(learning + offset)
					w.answer(fault, mailboxPorts...)
					settle(5*time.Second + fault.takes + time.Second)
					for id, verdict := range w.Verdicts() {
						if verdict.State != Down {
							t.Errorf("fault after %v: %s is %s", offset, id, verdict.State)
						}
					}
				})
			}
		})
	}
}

func TestLostServerIsOutWithinASecond(t *testing.T) {
	for offset := time.Duration(0); offset < 5*time.Second; offset += 130 * time.Millisecond {
		inWorld(t, func(t *testing.T, w *world) {
			w.Set(shared(mailboxPorts...), nil)
			settle(learning + offset)
			w.answer(reply{word: TimedOut, takes: 250 * time.Millisecond}, mailboxPorts...)
			settle(connectInterval + 750*time.Millisecond)
			for id, verdict := range w.Verdicts() {
				if verdict.State != Down {
					t.Errorf("lost after %v: %s is %s", offset, id, verdict.State)
				}
			}
		})
	}
}

func TestBlockedPortIsOutWithinASecond(t *testing.T) {
	for offset := time.Duration(0); offset < 5*time.Second; offset += 130 * time.Millisecond {
		inWorld(t, func(t *testing.T, w *world) {
			w.Set(shared(mailboxPorts...), nil)
			settle(learning + offset)
			w.answer(reply{word: TimedOut, takes: 250 * time.Millisecond}, "web1/imap")
			settle(connectInterval + 750*time.Millisecond)
			for id, verdict := range w.Verdicts() {
				if verdict.Works() == (id == "web1/imap") {
					t.Errorf("blocked after %v: %s is %s", offset, id, verdict.State)
				}
			}
		})
	}
}

func TestFailedPortLeavesTheTurns(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(shared(mailboxPorts...), nil)
		settle(learning)
		w.answer(reply{word: Failed, connect: OK}, "web1/pop3")
		began := settle(21 * time.Second)
		for id, verdict := range w.Verdicts() {
			if verdict.Works() == (id == "web1/pop3") {
				t.Errorf("%s is %s", id, verdict.State)
			}
		}
		settle(time.Minute)
		for _, id := range mailboxPorts[1:] {
			if n := len(conversations(w.since(began, id))); n != 4 {
				t.Errorf("%s: %d conversations in a minute, want 4", id, n)
			}
		}
	})
}

func TestSlowPortsDoNotKeepEachOtherBusy(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Set(shared(mailboxPorts...), nil)
		settle(learning)
		w.answer(reply{takes: 1500 * time.Millisecond, connect: OK}, mailboxPorts...)
		began := settle(time.Minute + time.Millisecond) // between two probes
		settle(time.Minute)
		if n := len(conversations(w.since(began, ""))); n > 12 {
			t.Errorf("%d conversations in a minute, want 12", n)
		}
	})
}

func TestWhichChecksTakeTurns(t *testing.T) {
	for check, want := range map[Check]string{
		{Kind: SMTPS}: "smtp",
		{Kind: Submission, Interval: 5 * time.Second}: "smtp",
		{Kind: POP3}:                            "mailboxes",
		{Kind: SMTP, Interval: 4 * time.Second}: "",
		{Kind: SMTP, Level: Connect}:            "",
		{Kind: SMTP, Fall: 1}:                   "",
		{Kind: HTTP}:                            "",
	} {
		if got := check.Program(); got != want {
			t.Errorf("%+v: program %q, want %q", check, got, want)
		}
	}
}

func TestPortsLearnBeforeTheyTakeTurns(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		began := time.Now()
		w.Set(shared(mailboxPorts...), nil)
		settle(enoughAsks * 5 * time.Second)
		for _, id := range mailboxPorts {
			if n := len(conversations(w.since(began, id))); n < enoughAsks {
				t.Errorf("%s: %d conversations, want %d", id, n, enoughAsks)
			}
		}
	})
}
