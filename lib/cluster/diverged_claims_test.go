package cluster_test

import (
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/state"
)

// TestClaimedPosition: a node that claims an entry which the manager does not have blocks the queue
// only if it proves the entry, by the signature or by a page of its log. A claim does not end the
// wait for the node after a restore either.
func TestClaimedPosition(t *testing.T) {
	for _, tt := range []struct {
		name     string
		restored bool
		proof    func(l *lab, s *server, lost []*cluster.PollAnswer) (sig []byte)
		waits    bool
	}{
		{"without a proof", false, nil, false},
		{"with the signature", false, func(_ *lab, _ *server, lost []*cluster.PollAnswer) []byte { return lost[0].Sig }, true},
		{"with a page", false, func(l *lab, s *server, lost []*cluster.PollAnswer) []byte {
			l.orders(s, lastOf(lost))
			_, err := l.send(s, lost...)
			must(l.t, err)
			return nil
		}, true},
		{"without a proof, after a restore", true, nil, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) {
				s := l.joined("web1")
				l.addMany(3, 1)
				lost := l.lose(2, 2)
				if tt.restored {
					l.restore()
					l.refresh()
				}
				var sig []byte
				if tt.proof != nil {
					sig = tt.proof(l, s, lost)
				}
				a, err := l.Poll(t.Context(), s.id, s.remote, &cluster.PollRequest{Instance: s.instance, Protocol: cluster.Protocol, Position: cluster.WirePosition(lastOf(lost)), Sig: sig})
				must(t, err)
				if a.Orders.Trouble == "" || l.node(s).Status.State != a.Orders.Trouble {
					t.Errorf("the node is %q, the state says %q", a.Orders.Trouble, l.node(s).Status.State)
				}
				if err := l.store.MayAppend(t.Context()); (err != nil) != tt.waits {
					t.Errorf("queueing: %v", err)
				}
			})
		})
	}
}

// TestClaimedAttempts: attempts at entries that the manager does not have are stored once the
// node has sent these entries.
func TestClaimedAttempts(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(3, 1)
		lost := l.lose(2, 2)
		l.restore()
		l.refresh()
		l.orders(s, lastOf(lost))
		now := time.Now().UnixMilli()
		stored := func() (seqs []uint64) {
			var list []cluster.Attempt
			for _, seq := range []uint64{4, 5, 6, 1 << 40} {
				list = append(list, cluster.Attempt{Epoch: 1, Seq: seq, Attempt: 1, Started: now, Ended: now, Outcome: cluster.OutcomeDone})
			}
			must(t, l.Report(t.Context(), s.id, s.remote, &cluster.Report{Instance: s.instance, Attempts: list}))
			attempts, err := l.store.Attempts(t.Context(), state.AttemptFilter{})
			must(t, err)
			for _, a := range attempts {
				seqs = append(seqs, a.Seq)
			}
			return seqs
		}
		if got := stored(); len(got) != 0 {
			t.Errorf("before it has sent them: %v", got)
		}
		_, err := l.send(s, lost...)
		must(t, err)
		if got := stored(); len(got) != 2 || got[0] != 5 || got[1] != 4 {
			t.Errorf("stored: %v", got)
		}
	})
}
