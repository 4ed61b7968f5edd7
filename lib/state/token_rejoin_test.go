package state_test

import (
	"net/netip"
	"slices"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/state"
)

// rejoin admits what decide makes of node a, with a new token.
func rejoin(t *testing.T, s *state.Store, token string, decide func(a cluster.Node) cluster.Node) error {
	t.Helper()
	must(t, s.AddToken(t.Context(), &cluster.Token{ID: token, Name: "a", Hash: []byte{1}, Rejoin: "a", CreatedAt: at(30), ExpiresAt: at(40)}))
	return s.Admit(t.Context(), token, func(_ *cluster.Token, nodes []cluster.Node, _ uint64) (*cluster.Admitted, error) {
		i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.ID == "a" })
		return &cluster.Admitted{Node: decide(nodes[i])}, nil
	})
}

// withTail returns a restored manager. Nodes a and b have sent the lost entry 4, and a had gone
// back to an older state before.
func withTail(t *testing.T) *state.Store {
	t.Helper()
	s := withNodes(t, "a", "b")
	_, err := s.SaveSyncState(t.Context(), "a", cluster.SyncState{Seen: at(12), Received: 2})
	must(t, err)
	must(t, s.SaveFetched(t.Context(), map[string]uint64{"a": 3}))
	head, err := s.Head(t.Context())
	must(t, err)
	_, err = s.RaiseEpoch(t.Context(), 0, "restored", 15)
	must(t, err)
	lost := queue.Next(head, 1, queue.KindCommand, queue.Members(), []byte("lost"))
	for _, id := range []string{"a", "b"} {
		_, err = s.SaveSyncState(t.Context(), id, cluster.SyncState{Seen: at(20), Received: 4, Trouble: cluster.TroubleDiverged, MaybeLostFrom: 4})
		must(t, err)
		must(t, s.SaveTail(t.Context(), id, cluster.Tail{First: 4, Last: cluster.WirePosition(lost.Position())}, []queue.Record{lost}))
	}
	return s
}

// TestRejoinKeeps: when a node joins again with its state, the manager keeps all of its data that
// is not about its server.
func TestRejoinKeeps(t *testing.T) {
	t.Parallel()
	s := withTail(t)
	must(t, s.Accept(t.Context(), []string{"a", "b"}, 25, "root"))
	before, err := s.Registrations(t.Context())
	must(t, err)
	n := nodeOf(t, s, "a")
	if n.WentBack == nil || n.Tail.First != 4 || n.Fetched != 3 {
		t.Fatalf("the test has nothing to lose: %+v", n)
	}
	address := netip.MustParseAddr("192.0.2.7")
	must(t, rejoin(t, s, "again", func(a cluster.Node) cluster.Node { a.Address = address; return a }))
	n.Address = address
	equal(t, "standing", nodeOf(t, s, "a"), n)
	after, err := s.Registrations(t.Context())
	must(t, err)
	i := slices.IndexFunc(before, func(r cluster.Registration) bool { return r.ID == "a" })
	before[i].Address = address
	equal(t, "registrations", after, before)
}

// TestRejoinStandby: a server that was the standby, and joins again without its state, is the standby.
func TestRejoinStandby(t *testing.T) {
	t.Parallel()
	s := withNodes(t, "a", "b")
	must(t, s.SetStandby(t.Context(), "a"))
	must(t, s.SetStandbyKey(t.Context(), "a", "age1lost"))
	must(t, s.AddToken(t.Context(), &cluster.Token{ID: "again", Name: "a", Hash: []byte{1}, Rejoin: "a", CreatedAt: at(30), ExpiresAt: at(40)}))
	must(t, s.Admit(t.Context(), "again", func(token *cluster.Token, nodes []cluster.Node, _ uint64) (*cluster.Admitted, error) {
		token.NodeID = "a"
		known := nodes[slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.ID == "a" })]
		return &cluster.Admitted{Node: known, Reinstalled: true}, nil
	}))
	is, err := s.Standby(t.Context())
	must(t, err)
	equal(t, "standby", is, state.Standby{Node: "a", Quorum: true})
}
