package cluster_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/lb/health"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/site"
	"iwx/lib/state"
)

// fullest returns a report in which everything is as long as a correct node can send it.
func fullest(s *server) *cluster.Report {
	now := time.Now().UnixMilli()
	text, part := strings.Repeat("é", attempt.MaxText/2), make([]byte, attempt.Keep)
	r := &cluster.Report{Instance: s.instance, Status: cluster.Status{
		State: "halted", Epoch: 1, Done: 3, Head: 5, RetrySeen: uint64(now), Version: "0.1.0", Mode: "process group",
		Blocked:  &cluster.Blocked{Epoch: 1, Seq: 4, Attempts: 7, Code: -1, Error: text, FirstFailure: now, RetryAt: now, Hung: &cluster.Hung{Since: now, TimedOut: true}},
		CaughtUp: &cluster.CaughtUp{Entries: 3, Silence: 1e9, At: now},
		Profile:  &converge.Status{Desired: "0123456789ab", LastApplied: converge.None, Error: text},
		Leaving:  &cluster.LeaveProgress{Waits: text, Failed: true},
		Sites:    &site.Report{Seen: uint64(now), Done: 3, Sites: 1000, Digest: strings.Repeat("0", 64), More: 7, Error: text},
	}}
	for range cluster.MaxAttempts - 1 {
		a := cluster.Attempt{Epoch: 1, Seq: 4, Attempt: len(r.Attempts) + 1, Started: now + int64(len(r.Attempts)), Ended: now, Duration: 1, Limit: 1, Outcome: cluster.OutcomeFailed, Signal: "RTMIN", Error: text, Note: text}
		a.Signal = []string{"KILL", "TERM", "34", "", "XFSZ"}[len(r.Attempts)%5]
		r.Attempts = append(r.Attempts, a)
	}
	r.Attempts[0].Stdout = cluster.Output{Head: part, Tail: part, Size: 1 << 40}
	r.Attempts[1].Stderr = cluster.Output{Head: part, Tail: part, Size: 1 << 40}
	for i := range converge.MaxItems {
		item := converge.Result{Kind: "mount", Name: fmt.Sprint("/srv/", i, strings.Repeat("x", 900)), Digest: "0123456789ab", State: converge.StateFailed, Error: text[:300], Since: now}
		r.Status.Profile.Items = append(r.Status.Profile.Items, item)
	}
	for range site.MaxDrifts {
		r.Status.Sites.Drifts = append(r.Status.Sites.Drifts, site.Drift{Domain: "example.org", Description: text[:300]})
	}
	for range 9 {
		r.Status.Mounts = append(r.Status.Mounts, converge.MountHealth{Path: "/srv/iwx", State: converge.MountMissing, Error: text, Since: now})
	}
	return r
}

// TestFullestReport: the longest report that a correct node can send is stored completely.
func TestFullestReport(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(5, 1)
		l.refresh()
		sent := fullest(s)
		must(t, l.Report(t.Context(), s.id, s.remote, fullest(s)))
		attempts, err := l.store.Attempts(t.Context(), state.AttemptFilter{})
		must(t, err)
		if len(attempts) != len(sent.Attempts) {
			t.Fatalf("%d attempts of %d are stored", len(attempts), len(sent.Attempts))
		}
		slices.Reverse(attempts)
		for i, a := range attempts {
			if was := sent.Attempts[i]; a.Error != was.Error || a.Signal != was.Signal || a.OutputSize() != was.OutputSize() {
				t.Errorf("attempt %d is stored otherwise", i+1)
			}
		}
		is := l.node(s).Status
		if is.State != "halted" || is.Blocked.Error != sent.Status.Blocked.Error || len(is.Profile.Items) != converge.MaxItems || len(is.Sites.Drifts) != site.MaxDrifts {
			t.Errorf("the status is stored otherwise: %+v", is)
		}
	})
}

// TestRefusedReport: a report that no correct node sends is refused with the reason, changes
// nothing, and is logged once.
func TestRefusedReport(t *testing.T) {
	long := strings.Repeat("x", 1<<20)
	for _, tt := range []struct {
		name   string
		change func(r *cluster.Report)
		want   string
	}{
		{"attempts", func(r *cluster.Report) { r.Attempts = make([]cluster.Attempt, 1e6) }, "1000000 attempts in one report, the limit is 16"},
		{"output", func(r *cluster.Report) { r.Attempts[2].Stdout.Head = make([]byte, attempt.Keep+1) }, "65537 bytes in an output chunk, the limit is 65536"},
		{"outputs", func(r *cluster.Report) { r.Attempts[2].Stdout.Head = make([]byte, attempt.Keep) }, "327680 bytes of output in one report, the limit is 262144"},
		{"an open attempt", func(r *cluster.Report) { r.Attempts[2].Ended = 0 }, "attempt 3 at entry 4 has not ended"},
		{"epoch", func(r *cluster.Report) { r.Attempts[2].Epoch = 1 << 63 }, "entry 9223372036854775808 is out of range"},
		{"entry", func(r *cluster.Report) { r.Attempts[2].Seq = math.MaxUint64 }, "entry 18446744073709551615 is out of range"},
		{"attempt", func(r *cluster.Report) { r.Attempts[2].Attempt = 0 }, "attempt 0 at entry 4: epoch, entry, attempt or exit code 0 is out of range"},
		{"a time", func(r *cluster.Report) { r.Attempts[2].Started = math.MinInt64 }, "timestamp -9223372036854775808 of attempt 3 at entry 4 is not between 1970 and 2200"},
		{"a late time", func(r *cluster.Report) { r.Attempts[2].Ended = math.MaxInt64 }, "timestamp 9223372036854775807 of attempt 3 at entry 4 is not between 1970 and 2200"},
		{"duration", func(r *cluster.Report) { r.Attempts[2].Duration = -1 }, "duration, time limit or output size of attempt 3 at entry 4 -1 is negative"},
		{"outcome", func(r *cluster.Report) { r.Attempts[2].Outcome = "won" }, `outcome "won" is unknown`},
		{"signal", func(r *cluster.Report) { r.Attempts[2].Signal = "KILL\x1b[31m" }, `signal "KILL\x1b[31m" is unknown`},
		{"signal number", func(r *cluster.Report) { r.Attempts[2].Signal = "65" }, `signal "65" is unknown`},
		{"state", func(r *cluster.Report) { r.Status.State = "halted\x1b]0;owned\a" }, `state "halted\x1b]0;owned\a" is unknown`},
		{"a long state", func(r *cluster.Report) { r.Status.State = long }, `state "xxxxxxxx`},
		{"done", func(r *cluster.Report) { r.Status.Done = 1 << 63 }, "entry or epoch 9223372036854775808 is out of range"},
		{"blocked", func(r *cluster.Report) { r.Status.Blocked.Seq = 1 << 63 }, "blocked entry 9223372036854775808 is out of range"},
		{"mount", func(r *cluster.Report) { r.Status.Mounts[3].State = "gone" }, `state of a mount "gone" is unknown`},
		{"item", func(r *cluster.Report) { r.Status.Profile.Items[3].State = "gone" }, `state of an item "gone" is unknown`},
		{"items", func(r *cluster.Report) { r.Status.Profile.Items = make([]converge.Result, 5000) }, "5000 items of the profile, the limit is 1024"},
		{"faults", func(r *cluster.Report) { r.Status.Sites.Drifts = make([]site.Drift, 51) }, "51 faults of sites, the limit is 50"},
		{"version", func(r *cluster.Report) { r.Status.Version = long }, `version or mode "xxxxx`},
		{"status", func(r *cluster.Report) {
			for i := range r.Status.Profile.Items {
				r.Status.Profile.Items[i].Name = long[:4000]
			}
		}, "bytes of status, the limit is 524288"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) {
				s := l.joined("web1")
				l.addMany(5, 1)
				l.refresh()
				r := fullest(s)
				tt.change(r)
				var refusal *cluster.Refusal
				err := l.Report(t.Context(), s.id, s.remote, r)
				if !errors.As(err, &refusal) || refusal.Reason != cluster.RefusedMalformed || !strings.Contains(refusal.Message, tt.want) || len(refusal.Message) > 300 {
					t.Errorf("got %.400v, want %s", err, tt.want)
				}
				n, err := l.store.CountAttempts(t.Context(), state.AttemptFilter{})
				if must(t, err); n != 0 || l.node(s).Status.State != "" {
					t.Errorf("%d attempts and state %.40q are stored", n, l.node(s).Status.State)
				}
			})
		})
	}
}

// TestCutTexts: texts from other programs are cut, not refused, since nodes of the previous version
// do not limit all of them.
func TestCutTexts(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(5, 1)
		l.refresh()
		r := fullest(s)
		r.Attempts[0].Error = "x" + strings.Repeat("é", 1<<19)
		r.Status.Blocked.Error = r.Attempts[0].Error
		must(t, l.Report(t.Context(), s.id, s.remote, r))
		if is, want := l.node(s).Status.Blocked.Error, "x"+strings.Repeat("é", attempt.MaxText/2-1); is != want {
			t.Errorf("%d bytes are stored", len(is))
		}
	})
}

// TestConditionsAreBounded: a node cannot flood the manager with conditions, speak for another server, or claim to be the
// cause of that one's problems.
func TestConditionsAreBounded(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		r := &cluster.Report{Instance: s.instance, Status: cluster.Status{State: cluster.StateCurrent, Epoch: 1}}
		r.Status.Conditions = condition.List{{Kind: condition.KindManager, State: "does not answer", Severity: condition.Failed}}
		for range 100_000 {
			r.Status.Conditions = append(r.Status.Conditions, condition.Condition{Kind: condition.KindDisk, Node: "web2", Detail: "\x1b[2J"})
		}
		must(t, l.Report(t.Context(), s.id, s.remote, r))
		stored := l.node(s).Status.Conditions
		if want := (condition.Condition{Kind: condition.KindDisk, Detail: " [2J"}); len(stored) != condition.MaxReported || stored[0] != want {
			t.Errorf("%d conditions are stored, beginning with %+v", len(stored), stored[:min(len(stored), 1)])
		}
	})
}

// TestForeignAttempts: attempts at entries that are not in the log, or not for the node, are not
// stored, and logged once a minute. The rest of the report is stored.
func TestForeignAttempts(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s, other := l.joined("web1"), l.joined("web2")
		l.add(queue.Members(), 1)
		l.add(queue.Nodes(other.id), 1)
		l.add(queue.Nodes(s.id), 1)
		l.refresh()
		now := time.Now().UnixMilli()
		at := func(epoch, seq uint64, n int) cluster.Attempt {
			return cluster.Attempt{Epoch: epoch, Seq: seq, Attempt: n, Started: now, Ended: now + 1e9, Outcome: cluster.OutcomeDone}
		}
		for range 3 {
			must(t, l.Report(t.Context(), s.id, s.remote, &cluster.Report{Instance: s.instance, Status: cluster.Status{State: "current", Epoch: 1, Done: 3}, Attempts: []cluster.Attempt{
				at(1, 1, 1), at(1, 2, 1), at(2, 1, 1), at(1, 4, 1), at(1, 1<<60, 1), at(1, 1<<60, -1), at(1, 3, 1),
			}}))
		}
		attempts, err := l.store.Attempts(t.Context(), state.AttemptFilter{})
		must(t, err)
		if len(attempts) != 2 || attempts[0].Seq != 3 || attempts[1].Seq != 1 {
			t.Errorf("stored: %+v", attempts)
		}
		for _, a := range attempts {
			if a.Ended != now {
				t.Errorf("entry %d ended %d ms from now", a.Seq, a.Ended-now)
			}
		}
		if n := strings.Count(l.log.String(), "refused a node's request"); n != 1 || !strings.Contains(l.log.String(), "attempt 1 refers to entry 2 of epoch 1, which is not in the log or not queued for this node") {
			t.Errorf("logged %d times: %s", n, l.log)
		}
	})
}

// TestRefusedNumbers: every request with numbers that no log has is refused.
func TestRefusedNumbers(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		page := []cluster.Record{{Epoch: 1, Seq: 1 << 63}}
		long := strings.Repeat("x", 1000)
		for name, ask := range map[string]func() error{
			"poll": func() error {
				_, err := l.Poll(t.Context(), s.id, s.remote, &cluster.PollRequest{Position: cluster.Position{Seq: 1 << 63}})
				return err
			},
			"tail": func() error {
				_, err := l.Tail(t.Context(), s.id, s.remote, &cluster.TailRequest{Page: page})
				return err
			},
			"fence": func() error { return l.Fence(t.Context(), s.id, &cluster.TailRequest{Page: page}) },
			"instance": func() error {
				_, err := l.ReceivePulse(t.Context(), s.id, s.remote, &cluster.PulseRequest{Instance: long, Pulse: health.Pulse{}})
				return err
			},
		} {
			var refusal *cluster.Refusal
			if err := ask(); !errors.As(err, &refusal) || refusal.Reason != cluster.RefusedMalformed {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}
