package cluster_test

import (
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// reportAt sends the report of a node whose log of epoch 1 ends at the position.
func (l *lab) reportAt(s *server, at queue.Position) {
	l.t.Helper()
	status := cluster.Status{State: cluster.TroubleDiverged, Epoch: 1, Done: at.Seq, Head: at.Seq}
	must(l.t, l.Report(l.t.Context(), s.id, s.remote, &cluster.Report{Instance: s.instance, Status: status}))
}

// onlyNode returns the cluster's one node, as a takeover reads it.
func (l *lab) onlyNode() *cluster.Node {
	l.t.Helper()
	nodes, err := l.store.Statuses(l.t.Context())
	must(l.t, err)
	return &nodes[0]
}

// mustWait fails unless the manager refuses new records.
func (l *lab) mustWait(when string) {
	l.t.Helper()
	if err := l.store.MayAppend(l.t.Context()); fault.CodeOf(err) != fault.Busy {
		l.t.Fatalf("%s, a new record could take the place of the missing ones: %v", when, err)
	}
}

// TestTailIsOwedUntilTheHead: the status in the backup is behind the first page of a tail, so it cannot say whether the
// node has sent everything.
func TestTailIsOwedUntilTheHead(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(3, 1)
		pages := l.lose(6, 2)
		at := lastOf(pages)
		l.restore()
		l.refresh()
		if !l.onlyNode().OwesRecords() {
			t.Fatal("nothing is owed before the node has connected")
		}
		l.orders(s, at)
		for i, page := range pages {
			if !l.onlyNode().OwesRecords() {
				t.Fatalf("nothing is owed after %d of %d pages", i, len(pages))
			}
			_, err := l.send(s, page)
			must(t, err)
		}
		if !l.onlyNode().OwesRecords() {
			t.Fatal("nothing is owed before the node has reported what it has done")
		}
		l.reportAt(s, at)
		if l.onlyNode().OwesRecords() {
			t.Errorf("still owed: %+v", l.onlyNode().Tail)
		}
	})
}

// TestRecoverBetweenPages: a recovery takes the first page of a tail, and the daemon receives the second before it has
// read the state again. The rest must continue the new log, and a second recovery must get it.
func TestRecoverBetweenPages(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(3, 1)
		pages := l.lose(6, 2)
		at := lastOf(pages)
		l.restore()
		l.refresh()
		l.orders(s, at)
		_, err := l.send(s, pages[0])
		must(t, err)

		_, err = l.store.Recover(t.Context(), 1, "root", false, nil)
		must(t, err)
		l.mustWait("after the first recovery")
		if n := l.onlyNode(); !n.HasUnrecovered() || n.MaybeLostFrom != 6 || n.Tail.Head != 9 {
			t.Errorf("missing: %d-%d", n.MaybeLostFrom, n.Tail.Head)
		}
		next, err := l.send(s, pages[1])
		if err != nil || next != 6 || l.seqs(s) != "" {
			t.Fatalf("with the outdated view: next %d, %v; has %q", next, err, l.seqs(s))
		}
		_, err = l.send(s, pages[1:]...)
		must(t, err)
		l.orders(s, at)
		l.mustWait("after the last page")

		_, err = l.store.Recover(t.Context(), 2, "root", false, nil)
		must(t, err)
		l.refresh()
		if l.at(9) != at || l.orders(s, at).Trouble != "" {
			t.Errorf("record 9 is %+v, and the orders are %+v", l.at(9), l.orders(s, at))
		}
		must(t, l.store.MayAppend(t.Context()))
	})
}

// TestAcceptBetweenPages: a page that arrives before the daemon has seen an accept does not undo that.
func TestAcceptBetweenPages(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(3, 1)
		pages := l.lose(6, 2)
		l.restore()
		l.refresh()
		l.orders(s, lastOf(pages))
		_, err := l.send(s, pages[0])
		must(t, err)
		must(t, l.store.Accept(t.Context(), []string{s.id}, 1, "root"))
		_, err = l.send(s, pages[1:]...)
		must(t, err)
		if o := l.orders(s, lastOf(pages)); o.Drop != 4 || l.seqs(s) != "" {
			t.Errorf("the orders are %+v; kept are the records %q", o, l.seqs(s))
		}
	})
}

// TestMergeAwaitsAbsentNode: a promotion recovers one node's records, and cancels a command that this node lacks. An absent
// node has more, and connects before the daemon has read the state again. Its records can still be recovered.
func TestMergeAwaitsAbsentNode(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		present, absent := l.joined("web1"), l.joined("web2")
		l.addMany(3, 1)
		pages := l.lose(4, 2)
		at := lastOf(pages)
		l.restore()
		l.refresh()
		pages[0].Page[1].Body = nil
		l.orders(present, lastOf(pages[:1]))
		_, err := l.send(present, pages[0])
		must(t, err)
		merged, err := l.store.Merge(t.Context(), 1, "root", false, nil)
		must(t, err)
		if len(merged.Lost) != 1 {
			t.Fatalf("cancelled: %v", merged.Lost)
		}
		cancellation := l.head()
		l.mustWait("after the promotion")

		if o := l.orders(absent, at); o.Tail != 6 {
			t.Errorf("asked for: %+v", o)
		}
		l.mustWait("after the node's first poll")
		_, err = l.send(absent, pages[1])
		must(t, err)
		_, err = l.store.Recover(t.Context(), 2, "root", false, nil)
		must(t, err)
		l.refresh()
		voids, err := l.store.Voids(t.Context(), 1, 100)
		must(t, err)
		if l.at(7) != at || len(voids) != 1 || voids[0].Seq != 5 {
			t.Errorf("record 7 is %+v, and the voids are %+v", l.at(7), voids)
		}
		if o := l.orders(present, cancellation); o.Drop != cancellation.Seq {
			t.Errorf("the node that has the first cancellation: %+v", o)
		}
		must(t, l.store.MayAppend(t.Context()))
	})
}
