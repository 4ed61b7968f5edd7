package cluster_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/state"
)

// lose returns n entries that the log lacks, in pages of the given size, as a node has received them before
// the manager lost them.
func (l *lab) lose(n, page int) []*cluster.PollAnswer {
	l.t.Helper()
	was := l.head()
	pages := l.branch(was, n, page)
	l.refresh()
	return pages
}

// goOn has the manager wait for no node.
func (l *lab) goOn() {
	l.t.Helper()
	nodes, err := l.store.Statuses(l.t.Context())
	must(l.t, err)
	for _, n := range nodes {
		must(l.t, l.store.Accept(l.t.Context(), []string{n.ID}, 1, "root"))
	}
}

// branch makes signed records that follow the position and that this manager's log does not have.
func (l *lab) branch(at queue.Position, n, size int) []*cluster.PollAnswer {
	l.t.Helper()
	var pages []*cluster.PollAnswer
	for left := n; left > 0; left -= size {
		var records []queue.Record
		for i := range min(size, left) {
			body, err := (&queue.Command{Argv: []string{"lost", fmt.Sprint(left - i)}}).Encode()
			must(l.t, err)
			r := queue.Next(at, max(at.Epoch, 1), queue.KindCommand, queue.Members(), body)
			records, at = append(records, r), r.Position()
		}
		pages = append(pages, &cluster.PollAnswer{Page: cluster.WirePage(records), Sig: l.Signer.SignHead(at)})
	}
	return pages
}

func lastOf(pages []*cluster.PollAnswer) queue.Position {
	records := pages[len(pages)-1].QueuePage().Records
	return records[len(records)-1].Position()
}

// send sends the pages, and returns the number that the manager asks for next.
func (l *lab) send(s *server, pages ...*cluster.PollAnswer) (uint64, error) {
	next := uint64(0)
	for _, p := range pages {
		a, err := l.Tail(l.t.Context(), s.id, s.remote, &cluster.TailRequest{Instance: s.instance, Page: p.Page, Sig: p.Sig})
		if err != nil {
			return 0, err
		}
		next = a.Next
	}
	return next, nil
}

// orders returns the orders for a node at the position.
func (l *lab) orders(s *server, at queue.Position) cluster.Orders {
	l.t.Helper()
	a, err := l.pollAt(l.t.Context(), s, at, 0)
	must(l.t, err)
	return a.Orders
}

// seqs returns the numbers of the records that the manager has got from a node's log.
func (l *lab) seqs(s *server) string {
	l.t.Helper()
	records, err := l.store.Tail(l.t.Context(), s.id)
	must(l.t, err)
	var list []string
	for _, r := range records {
		list = append(list, fmt.Sprint(r.Seq))
	}
	return strings.Join(list, " ")
}

// TestTail: the manager asks a node that is ahead of the restored log for its records, once.
func TestTail(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(3, 1)
		pages := l.lose(5, 2)
		l.restore()
		l.refresh()
		at := lastOf(pages)
		if o := l.orders(s, at); o.Trouble != "diverged" || o.Tail != 4 || o.Drop != 0 {
			t.Fatalf("asked for: %+v", o)
		}
		next, err := l.send(s, pages...)
		if err != nil || next != 9 || l.seqs(s) != "4 5 6 7 8" {
			t.Fatalf("next %d, %v; has %s", next, err, l.seqs(s))
		}
		if next, err = l.send(s, pages...); err != nil || l.seqs(s) != "4 5 6 7 8" {
			t.Errorf("sent again: next %d, %v; has %s", next, err, l.seqs(s))
		}
		if o := l.orders(s, at); o.Tail != 0 || o.Drop != 0 || o.Trouble != "diverged" {
			t.Errorf("asked again: %+v", o)
		}
		must(t, l.store.Accept(t.Context(), []string{s.id}, 1, "root"))
		l.refresh()
		if o := l.orders(s, at); o.Drop != 4 {
			t.Errorf("after giving up, the orders are %+v", o)
		}
		if l.seqs(s) != "" {
			t.Errorf("given up, and kept: %s", l.seqs(s))
		}
	})
}

// TestGivenUpUnseen: accept gives up unknown entries of an absent node for good. When the node is
// back, it drops them, and nobody waits for it.
func TestGivenUpUnseen(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(3, 1)
		pages := l.lose(5, 2)
		l.restore()
		l.goOn()
		l.refresh()
		at := lastOf(pages)
		for i := range pages {
			if o := l.orders(s, at); o.Tail == 0 || o.Drop != 0 {
				t.Fatalf("after %d pages, the orders are %+v", i, o)
			}
			must(t, l.store.MayAppend(t.Context()))
			_, err := l.send(s, pages[i])
			must(t, err)
		}
		if o := l.orders(s, at); o.Drop != 4 || l.seqs(s) != "" {
			t.Errorf("the orders are %+v; kept are the records %q", o, l.seqs(s))
		}
		// The node has dropped them. Entries that it gets after another restore are not given up.
		l.orders(s, l.head())
		if tail := l.Members()[0].Tail; tail.Accepted || tail.First != 0 {
			t.Errorf("back in the log, its tail is %+v", tail)
		}
	})
}

// TestTailGoesBack: if it is unclear where the logs differ, the manager asks the node for earlier
// records until it knows.
func TestTailGoesBack(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(2, 1)
		fork := l.head()
		pages := l.branch(fork, 700, 50)
		l.addMany(600, 1)
		l.refresh()
		at := lastOf(pages)
		o := l.orders(s, at)
		if o.Trouble != "rewound" || o.Tail != 603 {
			t.Fatalf("asked for: %+v", o)
		}
		// The node can begin with any record, and ends with a signed one.
		all := []queue.Record{}
		must(t, l.store.Entries(t.Context(), state.EntryFilter{Limit: 2}, func(r *queue.Record) error { all = append(all, *r); return nil }))
		for _, p := range pages {
			all = append(all, p.QueuePage().Records...)
		}
		asked := []uint64{}
		for next := o.Tail; next <= uint64(len(all)); {
			asked = append(asked, next)
			end := min((int(next)-3+50)/50*50+2, len(all))
			if next <= 2 {
				end = 52
			}
			sig := l.Signer.SignHead(all[end-1].Position())
			page := &cluster.PollAnswer{Page: cluster.WirePage(all[next-1 : end]), Sig: sig}
			var err error
			next, err = l.send(s, page)
			must(t, err)
			if len(asked) > 40 {
				t.Fatalf("asked for %v", asked)
			}
		}
		if !slices.Contains(asked, 347) || !slices.Contains(asked, 91) || !slices.Contains(asked, 1) {
			t.Errorf("asked for %v", asked)
		}
		if got := strings.Fields(l.seqs(s)); len(got) != 700 || got[0] != "3" {
			t.Errorf("has %d records: %.60s", len(got), l.seqs(s))
		}
	})
}

// TestTailRefused: the manager refuses records that the log key has not signed, that do not follow,
// or that belong to another cluster.
func TestTailRefused(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(3, 1)
		pages := l.lose(2, 2)
		l.restore()
		l.refresh()
		change := func(f func(a *cluster.PollAnswer)) *cluster.PollAnswer {
			a := *pages[0]
			a.Page = slices.Clone(a.Page)
			f(&a)
			return &a
		}
		foreign := l.branch(queue.Position{}, 2, 2)
		for what, page := range map[string]*cluster.PollAnswer{
			"unsigned":   change(func(a *cluster.PollAnswer) { a.Sig = nil }),
			"cut short":  change(func(a *cluster.PollAnswer) { a.Page = a.Page[:1] }),
			"no records": change(func(a *cluster.PollAnswer) { a.Page = nil }),
			"foreign": change(func(a *cluster.PollAnswer) {
				a.Page, a.Sig = foreign[0].Page, []byte("another cluster's")
			}),
		} {
			if _, err := l.send(s, page); err == nil || l.seqs(s) != "" {
				t.Errorf("%s: taken, %v: %s", what, err, l.seqs(s))
			}
		}
		forged := change(func(a *cluster.PollAnswer) { a.Page[0].Body = []byte("rm -rf /") })
		if next, err := l.send(s, forged); err != nil || next >= 4 || l.seqs(s) != "" {
			t.Errorf("another text: next %d, %v: %s", next, err, l.seqs(s))
		}
	})
}

// TestRecoverKeepsTheLog: after recover, nodes with and without the lost entries go on, and a node
// that had followed the restored log drops its first record.
func TestRecoverKeepsTheLog(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		ahead, behind := l.joined("web1"), l.joined("web2")
		l.addMany(3, 1)
		pages := l.lose(5, 2)
		parent := l.head()
		l.restore()
		l.refresh()
		withdrawn := l.head()
		if _, err := l.send(ahead, pages...); err != nil {
			t.Fatal(err)
		}
		planned, err := l.store.Recover(t.Context(), 1, "root", true, nil)
		must(t, err)
		if len(planned.Records) != 5 || l.head() != withdrawn {
			t.Fatalf("the dry run returned %+v, and the log ends at %+v", planned, l.head())
		}
		done, err := l.store.Recover(t.Context(), 1, "root", false, nil)
		must(t, err)
		l.refresh()
		if done.Epoch != 3 || len(done.Lost) > 0 || len(done.Others) > 0 || l.at(8) != lastOf(pages) {
			t.Errorf("recovered %+v; entry 8 is %+v", done, l.at(8))
		}
		if o := l.orders(ahead, lastOf(pages)); o.Trouble != "" {
			t.Errorf("the node with the lost entries: %+v", o)
		}
		a, err := l.pollAt(t.Context(), behind, parent, 0)
		must(t, err)
		if got := l.verify(parent, a); got != l.head() || got.Epoch != 3 {
			t.Errorf("the node without them: %+v", got)
		}
		if o := l.orders(behind, withdrawn); o.Drop != 4 {
			t.Errorf("the node that had followed the restored log: %+v", o)
		}
		if again, err := l.store.Recover(t.Context(), 1, "root", false, nil); again != nil || err != nil {
			t.Errorf("again: %+v, %v", again, err)
		}
	})
}

// TestRecoverRefused: recover fails if there are new entries already. Here the node followed the
// restored log first, as a node does whose disk is an earlier copy.
func TestRecoverRefused(t *testing.T) {
	for what, first := range map[string]struct {
		do   func(l *lab)
		want string
	}{
		"queued since": {func(l *lab) { l.add(queue.Members(), 1) }, "cannot recover: records were added after the restore: 1"},
		"joined since": {func(l *lab) { l.joined("web9") }, "node web9 joined after the restore"},
	} {
		t.Run(what, func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) {
				s := l.joined("web1")
				l.addMany(3, 1)
				pages := l.lose(5, 2)
				l.restore()
				l.refresh()
				l.orders(s, l.head())
				first.do(l)
				l.refresh()
				if _, err := l.send(s, pages...); err != nil {
					t.Fatal(err)
				}
				before := l.head()
				plan, err := l.store.Recover(t.Context(), 1, "root", false, nil)
				if err == nil || !strings.Contains(err.Error(), first.want) || plan == nil || len(plan.Records) != 5 || l.head() != before {
					t.Errorf("%v; %+v; the log ends at %+v", err, plan, l.head())
				}
			})
		})
	}
}

// TestBeyondIsNotDone: entries of a lost log that a node has done do not count for new entries with
// the same numbers.
func TestBeyondIsNotDone(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		l.addMany(3, 1)
		l.restore()
		l.goOn()
		l.addMany(10, 1)
		l.refresh()
		status := cluster.Status{State: "current", Epoch: 1, Done: 9, Head: 9, Blocked: &cluster.Blocked{Seq: 9, Attempts: 1}}
		must(t, l.Report(t.Context(), s.id, s.remote, &cluster.Report{Instance: s.instance, Status: status}))
		if got := l.node(s).Status; got.Done != 3 || got.Beyond != 9 || got.Blocked != nil {
			t.Errorf("stored: %+v", got)
		}
	})
}
