package cluster_test

import (
	"slices"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/queue"
)

// TestRejoin: a member can join again with its state, or without it.
func TestRejoin(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.add(queue.Members(), 1)
		rejoin := func(k *cluster.Token) { k.Rejoin = s.id }
		whole := l.server()
		whole.req.NodeID, whole.req.Facts.MachineID = s.id, s.req.Facts.MachineID
		must(t, l.store.SaveSilence(t.Context(), map[string]time.Time{s.id: time.Now()}))
		l.mustJoin(whole, l.invite("web1", rejoin))
		if whole.id != s.id || whole.answer.Start != 1 {
			t.Errorf("with its state it is %s and starts at %d, want %s at 1", whole.id, whole.answer.Start, s.id)
		}
		if n := l.node(whole); !n.SilentSince.IsZero() || n.Address != whole.remote {
			t.Errorf("stored: %+v", n)
		}

		old, err := api.ParseCertificate(whole.answer.Certificate)
		must(t, err)
		bare := l.server() // a new machine under the old name
		l.mustJoin(bare, l.invite("web1", rejoin))
		if bare.id != s.id || bare.answer.Start != 2 {
			t.Errorf("without its state it is %s and starts at %d, want the same ID at 2", bare.id, bare.answer.Start)
		}
		if !slices.Equal(bare.answer.Missed, []uint64{1}) {
			t.Errorf("it is told that it misses entries %v, want 1", bare.answer.Missed)
		}
		if err := l.Authenticate(t.Context(), s.id, old); cluster.ReasonOf(err) != cluster.RefusedReplaced {
			t.Errorf("the machine that it has replaced gets %v, want a refusal", err)
		}
	})
}

// TestRejoinReplays: a new server can take the place of a member that it replays all entries of, also those
// for that member alone, and is not current before that.
func TestRejoinReplays(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		l.add(queue.Members(), 1) // before the member joined
		former := l.joined("web1")
		l.add(queue.Members(), 2)
		l.add(queue.Nodes(former.id), 3)
		l.add(queue.Nodes("another"), 4)
		l.refresh()
		current := &cluster.Report{Instance: former.instance, Status: cluster.Status{State: cluster.StateCurrent, Done: 4, Head: 4}}
		must(t, l.Report(t.Context(), former.id, former.remote, current))

		must(t, l.store.Stop(t.Context(), []string{former.id}, 2, "root"))

		s := l.server()
		l.mustJoin(s, l.invite("web1", func(k *cluster.Token) { k.Rejoin, k.From = former.id, cluster.FromMember }))
		nodes, err := l.store.Statuses(t.Context())
		must(t, err)
		if len(nodes) != 1 || nodes[0].StopSeq != 0 {
			t.Errorf("an entry stays stopped: %+v", nodes)
		}
		if s.id != former.id || s.answer.Start != 2 || s.answer.Missed != nil {
			t.Errorf("it joined as %+v, want the id %s", s.answer, former.id)
		}
		if n := l.node(s); n.Status.Done != 0 || n.QueueState() == cluster.StateCurrent {
			t.Errorf("it is %s, and done with %d", n.QueueState(), n.Status.Done)
		}
		answer, err := l.pollAt(t.Context(), s, queue.Position{}, 0)
		must(t, err)
		var sizes []int
		for _, r := range answer.Page {
			sizes = append(sizes, len(r.Body))
		}
		if !slices.Equal(sizes, []int{0, 2, 3, 0}) {
			t.Errorf("it gets texts of %v bytes", sizes)
		}
		if n := l.node(s); n.WentBack != nil {
			t.Errorf("it counts as restored to an older state: %+v", n.WentBack)
		}
	})
}
