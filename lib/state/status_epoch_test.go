package state_test

import (
	"fmt"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/state"
)

// TestBaseline: a new node replays the entries of the baseline before its own first one, however they roll, without
// those that are withdrawn for it or erased, and no others.
func TestBaseline(t *testing.T) {
	s := newManager(t)
	admit(t, s, member("n1", "web1"))
	entry := func(targets queue.Targets) state.Draft {
		return state.Draft{Kind: queue.KindCommand, Targets: targets, Body: []byte("x")}
	}
	all := entry(queue.Targets{Scope: queue.ScopeBaseline})
	erased := all
	erased.Sensitive = true
	void := func(seq uint64, targets queue.Targets) state.Draft {
		return state.Draft{Kind: queue.KindVoid, Targets: targets, Body: (&queue.Void{Seq: seq, Disposition: queue.Skipped}).Encode()}
	}
	_, err := s.Append(t.Context(), erased, all, entry(queue.Targets{Scope: queue.ScopeBaseline, Rolling: 1}), entry(queue.Members()), entry(queue.Nodes("n1")),
		all, all, all, void(6, queue.Targets{Scope: queue.ScopeBaseline}), void(7, queue.Nodes("n1")), void(8, queue.Nodes("n2")), all)
	must(t, err)
	must(t, s.SaveReport(t.Context(), "n1", at(1), cluster.Status{Done: 2}, nil)) // erases the first
	is, err := s.Baselines(t.Context(), []*cluster.Node{
		{ID: "n1", Start: 12, Status: cluster.Status{Done: 2}},
		{ID: "n2", Start: 13, Status: cluster.Status{Done: 7}},
		{ID: "n3", Start: 4, Status: cluster.Status{Done: 12}},
	})
	must(t, err)
	equal(t, "progress", fmt.Sprint(is), "[{1 3} {3 4} {2 2}]")
}

// TestEpochBegan: restore, recover and accept begin an epoch, at their time.
func TestEpochBegan(t *testing.T) {
	began := func(s *state.Store, want time.Time) {
		t.Helper()
		is, err := s.EpochBegan(t.Context())
		must(t, err)
		equal(t, "began", is, want)
	}
	s := withNodes(t, "a")
	began(s, time.Time{})
	_, err := s.RaiseEpoch(t.Context(), 0, "restored", 15)
	must(t, err)
	began(s, at(15))
	must(t, s.Accept(t.Context(), []string{"a"}, 20, "root"))
	began(s, at(15)) // no node had a higher one
	_, err = s.Append(t.Context(), draft("and on"))
	must(t, err)
	began(s, at(15))
	s = withTail(t)
	_, err = s.Recover(t.Context(), 40, "root", false, nil)
	must(t, err)
	began(s, at(40))
}
