package cluster_test

import (
	"cmp"
	"fmt"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/queue"
)

// TestFence: a manager accepts only the log key's signature as a proof that it was replaced. From
// then on it refuses all requests.
func TestFence(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		later := queue.Record{OpID: queue.OpID{Epoch: 2, Seq: 1}, Kind: queue.KindEpoch}
		sig := l.Signer.SignHead(later.Position())
		proof := func(r queue.Record, sig []byte) *cluster.TailRequest {
			return &cluster.TailRequest{Page: cluster.WirePage([]queue.Record{r}), Sig: sig}
		}
		forged := later
		forged.Epoch = 3
		for name, req := range map[string]*cluster.TailRequest{
			"nothing":             {},
			"a signature of less": proof(forged, sig),
			"no signature":        proof(later, nil),
			"an epoch of its own": proof(queue.Record{OpID: queue.OpID{Epoch: 1, Seq: 1}}, sig),
		} {
			if err := l.Fence(t.Context(), s.id, req); err == nil || l.Successor() != nil {
				t.Errorf("%s was believed: %v", name, err)
			}
		}
		must(t, l.Fence(t.Context(), s.id, proof(later, sig)))
		want := "this manager was replaced: its queue is in epoch 1, but node web1 follows a restored manager in epoch 2"
		if f := l.Successor(); f == nil || f.String() != want {
			t.Errorf("fence: %v", f)
		}
		_, err := l.Hello(t.Context(), s.id)
		refused(t, err, cluster.RefusedFenced, want, "run this on the old manager: iwx-standby rejoin")

		// A restore on this server ends that, with an epoch above both.
		epoch, err := l.store.RaiseEpoch(t.Context(), 1, "restored", 0)
		must(t, err)
		must(t, l.Refresh(t.Context()))
		if epoch != 3 || l.Successor() != nil {
			t.Errorf("epoch %d, successor %v", epoch, l.Successor())
		}
	})
}

// TestLateProof: when an unreachable node proves later that it has followed a newer epoch, the
// others go on.
func TestLateProof(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		web1, web2, parent := l.joined("web1"), l.joined("web2"), l.head()
		l.restore()
		l.refresh()
		poll := func() {
			_, err := l.pollAt(t.Context(), web1, l.head(), 0)
			must(t, err)
		}
		poll()
		must(t, l.store.Accept(t.Context(), []string{web2.id}, 1, "root"))
		l.add(queue.Members(), 1)
		l.refresh()
		began := queue.Epoch{Parent: parent}
		record := queue.Next(parent, 3, queue.KindEpoch, queue.Targets{Scope: queue.ScopeBaseline}, began.Encode())
		must(t, l.Fence(t.Context(), web2.id, &cluster.TailRequest{Page: cluster.WirePage([]queue.Record{record}), Sig: l.Signer.SignHead(record.Position())}))
		poll()
		must(t, l.store.MayAppend(t.Context()))
	})
}

// TestRestoredAgain: if a manager is restored from a backup older than an earlier restore, it
// continues with an epoch above the one that its nodes have followed since. If that epoch began
// after the restore, the manager was replaced.
func TestRestoredAgain(t *testing.T) {
	for name, tt := range map[string]struct {
		began  int64 // the node's epoch; the restore is at 2
		fenced bool
		epoch  uint64
	}{"earlier": {1, false, 4}, "later": {3, true, 2}} {
		t.Run(name, func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) {
				s, parent := l.joined("web1"), l.head()
				_, err := l.store.RaiseEpoch(t.Context(), 0, "restored", 2)
				must(t, err)
				l.refresh()
				began := queue.Epoch{Parent: parent, At: tt.began}
				record := queue.Next(parent, 3, queue.KindEpoch, queue.Targets{Scope: queue.ScopeBaseline}, began.Encode())
				must(t, l.Fence(t.Context(), s.id, &cluster.TailRequest{Page: cluster.WirePage([]queue.Record{record}), Sig: l.Signer.SignHead(record.Position())}))
				epoch, err := l.store.Epoch(t.Context())
				if err != nil || epoch != tt.epoch || (l.Successor() != nil) != tt.fenced {
					t.Errorf("epoch %d, successor %v, %v", epoch, l.Successor(), err)
				}
			})
		})
	}
}

// TestMeet checks which other managers make one in epoch 2 stand down.
func TestMeet(t *testing.T) {
	for name, tt := range map[string]struct {
		claim         *cluster.Claim
		forged, later bool
		want          uint64 // the successor's epoch
	}{
		"predecessor":          {claim: &cluster.Claim{Epoch: 1, Began: 99}, later: true},
		"itself":               {claim: &cluster.Claim{Epoch: 2, Began: 10}, later: true},
		"earlier restore":      {claim: &cluster.Claim{Epoch: 2, Began: 9}},
		"later restore":        {claim: &cluster.Claim{Epoch: 2, Began: 11}, want: 3},
		"successor":            {claim: &cluster.Claim{Epoch: 5, Began: 1}, want: 5},
		"forged":               {claim: &cluster.Claim{Epoch: 1}, forged: true, later: true},
		"released predecessor": {},
		"released successor":   {later: true, want: 3},
	} {
		t.Run(name, func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) {
				_, err := l.store.RaiseEpoch(t.Context(), 0, "promoted", 10)
				must(t, err)
				l.refresh()
				if c := tt.claim; c != nil { // other versions verify exactly these bytes
					c.Signature = l.Signer.SignAnswer("", []byte(`["`+cluster.PathCA+`",""]`), fmt.Appendf(nil, "%d %d", c.Epoch, c.Began))
				}
				if tt.forged {
					tt.claim.Epoch = 9
				}
				must(t, l.Meet(t.Context(), cluster.Rival{Claim: tt.claim, Later: tt.later}))
				if got := cmp.Or(l.Successor(), &cluster.Successor{}).Epoch; got != tt.want {
					t.Errorf("replaced by epoch %d, want %d", got, tt.want)
				}
			})
		})
	}
}
